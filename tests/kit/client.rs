//! A client that writes while a test causes faults. It records every acknowledged write and every failed request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::http::HttpResponse;
use crate::wait::{comes_true, observe};

/// The pause between two requests.
pub const PAUSE: Duration = Duration::from_millis(10);

/// It stops when it is dropped.
pub struct Client {
    is_stopped: Arc<AtomicBool>,
    record: Arc<Mutex<Record>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The requests that got a status of 2xx.
    pub acknowledged: Vec<Request>,
    /// All others. Their values may or may not have been written.
    pub failed: Vec<Request>,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub value: String,
    pub sent: Instant,
    pub response: HttpResponse,
}

impl Client {
    /// Calls `write` with the values `prefix-0`, `prefix-1` and so on, one after the other. It repeats no value.
    pub fn start(prefix: &str, mut write: impl FnMut(&str) -> HttpResponse + Send + 'static) -> Self {
        let mut client = Self { is_stopped: Arc::default(), record: Arc::default(), thread: None };
        let (is_stopped, record, prefix) = (Arc::clone(&client.is_stopped), Arc::clone(&client.record), prefix.to_owned());
        client.thread = Some(thread::spawn(move || {
            for number in (0_u64..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                let (value, sent) = (format!("{prefix}-{number}"), Instant::now());
                let response = write(&value);
                record.lock().expect("not poisoned").add(Request { value, sent, response });
                observe(PAUSE);
            }
        }));
        client
    }

    /// The requests that have ended so far.
    pub fn record(&self) -> Record {
        self.record.lock().expect("not poisoned").clone()
    }

    /// Waits until `count` writes that are sent from now on are acknowledged.
    pub fn wait_acknowledged(&self, count: usize) {
        let now = Instant::now();
        let has_enough = || self.record().acknowledged.iter().filter(|request| request.sent > now).count() >= count;
        assert!(comes_true(has_enough), "writes are not acknowledged: {:?}", self.record().failed.last());
    }

    /// Waits for the request that is under way.
    pub fn stop(mut self) -> Record {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.take().expect("it runs").join().expect("the client has not panicked");
        self.record()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Record {
    fn add(&mut self, request: Request) {
        let list = if (200..300).contains(&request.response.status) { &mut self.acknowledged } else { &mut self.failed };
        list.push(request);
    }

    /// The acknowledged values that are not among the lines of `stored`.
    pub fn lost(&self, stored: &str) -> Vec<&str> {
        let stored: std::collections::HashSet<&str> = stored.lines().collect();
        self.acknowledged.iter().map(|request| request.value.as_str()).filter(|value| !stored.contains(value)).collect()
    }
}
