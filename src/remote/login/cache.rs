//! A fetched value that callers without a token may ask to fetch again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::LoginError;
use pannier_util::sync::lock;

/// The age at which a value is fetched again. A key that the provider has withdrawn is accepted for this long.
const FRESH: Duration = Duration::from_secs(300);

/// How long a value is used while it cannot be fetched. It is only in the leader's memory.
const USABLE: Duration = Duration::from_secs(3600);

/// The least time between two fetches.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) type Fetch<'a, T> = BoxFuture<'a, Result<T, LoginError>>;

pub(crate) struct Cache<T> {
    value: Mutex<Option<(Instant, Arc<T>)>>,
    /// Locked during a fetch.
    attempt: tokio::sync::Mutex<Option<Attempt<T>>>,
}

struct Attempt<T> {
    /// Its end; its beginning if it was cancelled.
    at: Instant,
    result: Option<Result<Arc<T>, LoginError>>,
}

impl<T> Cache<T> {
    pub(crate) fn new() -> Self {
        Self { value: Mutex::new(None), attempt: tokio::sync::Mutex::new(None) }
    }

    /// Runs `fetch` only if the value is old. Also returns whether the value is from before the call.
    pub(crate) async fn get(&self, fetch: Fetch<'_, T>) -> Result<(Arc<T>, bool), LoginError> {
        if let Some(value) = self.younger_than(FRESH) {
            return Ok((value, true));
        }
        let value = self.refresh(fetch).await.or_else(|error| self.younger_than(USABLE).ok_or(error))?;
        Ok((value, false))
    }

    /// Waits for the next fetch. Concurrent callers share one.
    pub(crate) async fn refresh(&self, fetch: Fetch<'_, T>) -> Result<Arc<T>, LoginError> {
        let asked = Instant::now();
        let mut attempt = self.attempt.lock().await;
        match &*attempt {
            Some(Attempt { at, result: Some(result) }) if *at > asked => return result.clone(),
            Some(Attempt { at, .. }) => tokio::time::sleep_until(*at + INTERVAL).await,
            None => {}
        }
        *attempt = Some(Attempt { at: Instant::now(), result: None });
        let result = fetch.await.map(Arc::new);
        if let Ok(value) = &result {
            *lock(&self.value) = Some((Instant::now(), Arc::clone(value)));
        }
        *attempt = Some(Attempt { at: Instant::now(), result: Some(result.clone()) });
        result
    }

    fn younger_than(&self, age: Duration) -> Option<Arc<T>> {
        let value = lock(&self.value);
        value.as_ref().filter(|(fetched, _)| fetched.elapsed() < age).map(|(_, value)| Arc::clone(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(number: u32) -> Fetch<'static, u32> {
        Box::pin(async move { Ok(number) })
    }

    fn failure() -> Fetch<'static, u32> {
        Box::pin(async { Err(LoginError::Provider("down".to_owned())) })
    }

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_fetch_after_the_interval() {
        let (cache, start) = (Cache::new(), Instant::now());
        assert_eq!(cache.get(value(1)).await, Ok((Arc::new(1), false)));
        assert_eq!(cache.get(value(2)).await, Ok((Arc::new(1), true)));
        assert_eq!(tokio::join!(cache.refresh(value(3)), cache.refresh(value(4))), (Ok(Arc::new(3)), Ok(Arc::new(3))));
        assert!(start.elapsed() >= INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_value_is_used_for_a_while_if_the_fetch_fails() {
        let cache = Cache::new();
        cache.get(value(1)).await.unwrap();
        tokio::time::advance(FRESH).await;
        assert_eq!(cache.get(failure()).await, Ok((Arc::new(1), false)));
        tokio::time::advance(USABLE).await;
        assert!(cache.get(failure()).await.is_err());
    }
}
