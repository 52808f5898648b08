//! The steps of an order for one host. Each step starts from the status that the CA reports, so it can be repeated after a crash.

use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, Error, Identifier, NewOrder, Order, OrderStatus, Problem};
use tokio::time::Instant;
use tracing::debug;

use crate::error::{failed_validation, refusal};
use crate::transport::with_retries;
use crate::{Account, AcmeError, chain, keys};
use pannier_model::certificate::{ChallengeResponse, ChallengeType};
use pannier_util::backoff::Backoff;

/// How long one attempt waits for the CA's validation, and for its signature.
const POLL_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 30 } else { 180 });

/// An order that the CA has accepted.
pub struct PlacedOrder {
    pub url: String,
    pub challenge: ChallengeType,
    /// `None` if the CA still has a proof for the host.
    pub response: Option<ChallengeResponse>,
}

impl Account {
    /// Places an order, and picks the first of `challenges` that the CA offers. `replaced` is the chain that this CA issued before.
    pub async fn place_order(
        &self,
        host: &str,
        challenges: &[ChallengeType],
        profile: Option<&str>,
        replaced: Option<&str>,
    ) -> Result<PlacedOrder, AcmeError> {
        // A CA without profiles would ignore the field.
        let offered: Vec<&str> = self.client.profiles().map(|profile| profile.name).collect();
        if profile.is_some_and(|profile| !offered.contains(&profile)) {
            return Err(AcmeError::Unexpected(format!("it has the profiles {offered:?}: correct `certificates.profile`")));
        }
        let identifiers = [host.parse().map_or_else(|_| Identifier::Dns(host.to_owned()), Identifier::Ip)];
        // Let's Encrypt exempts replacements from its rate limits.
        let mut replaces = replaced.and_then(chain::renewal_id);
        let mut order = loop {
            let mut new = NewOrder::new(&identifiers);
            if let Some(profile) = profile {
                new = new.profile(profile);
            }
            if let Some(id) = replaces.clone() {
                new = new.replaces(id);
            }
            match with_retries!(self.client.new_order(&new)) {
                // CAs refuse the field with many types of errors: after a failed order, or for a certificate of another account.
                Err(error @ (AcmeError::Refused { status: ..429 | 500, .. } | AcmeError::Unexpected(_))) if replaces.is_some() => {
                    debug!(host, %error, "the order cannot be a replacement");
                    replaces = None;
                }
                result => break result?,
            }
        };
        let (challenge, response) = with_retries!(pick(&mut order, challenges))?;
        Ok(PlacedOrder { url: order.url().to_owned(), challenge, response })
    }

    /// Whether the CA still waits for the response to a challenge.
    pub async fn needs_response(&self, url: &str) -> Result<bool, AcmeError> {
        Ok(self.order(url).await?.state().status == OrderStatus::Pending)
    }

    /// Tells the CA that the response is in place, and waits for its verdict.
    pub async fn validate(&self, url: &str, challenge: ChallengeType) -> Result<(), AcmeError> {
        let mut order = self.order(url).await?;
        with_retries!(request_validation(&mut order, challenge))?;
        self.poll(url, &[OrderStatus::Pending], challenge).await.map(drop)
    }

    /// Has the validated order signed for `key`. Returns the chain in PEM.
    pub async fn finalize(&self, url: &str, challenge: ChallengeType, host: &str, key: &str) -> Result<String, AcmeError> {
        let mut order = self.poll(url, &[OrderStatus::Pending], challenge).await?;
        if order.state().status == OrderStatus::Ready {
            let request = keys::signing_request(host, key)?;
            match with_retries!(order.finalize_csr(&request)) {
                // The former leader's request arrived meanwhile.
                Err(error) if error.is_of_kind("orderNotReady") => {}
                result => result?,
            }
        }
        // A replica of the CA may still report an earlier status.
        let mut order = self.poll(url, &[OrderStatus::Pending, OrderStatus::Ready, OrderStatus::Processing], challenge).await?;
        with_retries!(order.certificate())?.ok_or_else(|| AcmeError::Unexpected("the order has no certificate".to_owned()))
    }

    async fn order(&self, url: &str) -> Result<Order, AcmeError> {
        with_retries!(self.client.order(url.to_owned()))
    }

    /// Reads the order until its status is none of `waiting`. A failed order is an error.
    async fn poll(&self, url: &str, waiting: &[OrderStatus], challenge: ChallengeType) -> Result<Order, AcmeError> {
        let deadline = Instant::now() + POLL_TIMEOUT;
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
        loop {
            let mut order = self.order(url).await?;
            let current = order.state().status;
            // Some CAs name a whole day while they are still working.
            let delay = backoff.next_delay().max(self.transport.retry_after().min(POLL_TIMEOUT / 3));
            if current == OrderStatus::Invalid || (waiting.contains(&current) && delay > deadline.saturating_duration_since(Instant::now()))
            {
                return Err(failure(&mut order, challenge).await);
            }
            if !waiting.contains(&current) {
                return Ok(order);
            }
            tokio::time::sleep(delay).await;
        }
    }
}

/// An order for one host has one authorization, or none if the CA trusts the account.
async fn pick(order: &mut Order, challenges: &[ChallengeType]) -> Result<(ChallengeType, Option<ChallengeResponse>), AcmeError> {
    for &wanted in challenges {
        let mut authorizations = order.authorizations();
        let pending = authorizations.next().await.transpose()?.filter(|found| found.status == AuthorizationStatus::Pending);
        let Some(mut authorization) = pending else { return Ok((wanted, None)) };
        if let Some(challenge) = authorization.challenge(protocol_type(wanted)) {
            let key_authorization = challenge.key_authorization().as_str().into();
            return Ok((wanted, Some(ChallengeResponse { token: challenge.token.as_str().into(), key_authorization })));
        }
    }
    Err(AcmeError::NoChallenge)
}

async fn request_validation(order: &mut Order, wanted: ChallengeType) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    let pending = authorizations.next().await.transpose()?.filter(|found| found.status == AuthorizationStatus::Pending);
    let Some(mut authorization) = pending else { return Ok(()) };
    let Some(mut challenge) = authorization.challenge(protocol_type(wanted)) else { return Ok(()) };
    let status = challenge.status;
    if !matches!(status, ChallengeStatus::Pending | ChallengeStatus::Processing) {
        return Ok(());
    }
    let Err(error) = challenge.set_ready().await else { return Ok(()) };
    // A failed validation is read from the order afterwards.
    let is_verdict = matches!(error, Error::Api(_));
    match AcmeError::from(error) {
        error if error.is_of_kind("badNonce") || error.is_busy() => Err(error),
        // A repeated request asks for another validation (RFC 8555, 8.2). CAs that validate only once may refuse it.
        error @ AcmeError::Refused { .. } if is_verdict || status == ChallengeStatus::Processing => {
            debug!(%error, "the request for a validation had no success");
            Ok(())
        }
        error => Err(error),
    }
}

/// Why an order has failed or does not finish. Let's Encrypt gives the reason only in the challenge, and a CA that repeats validations
/// leaves the order pending after a failed one (RFC 8555, 8.2).
async fn failure(order: &mut Order, challenge: ChallengeType) -> AcmeError {
    if let Ok(Some(problem)) = with_retries!(problem_of(order, challenge)) {
        return failed_validation(&problem, challenge);
    }
    match order.state() {
        state if state.status != OrderStatus::Invalid => AcmeError::Slow,
        state => match &state.error {
            Some(problem) => refusal(problem, 400, None),
            None => AcmeError::Unexpected("the order has expired or failed".to_owned()),
        },
    }
}

/// The error of the challenge, unless a later validation has succeeded.
async fn problem_of(order: &mut Order, wanted: ChallengeType) -> Result<Option<Problem>, Error> {
    let mut authorizations = order.authorizations();
    let Some(authorization) = authorizations.next().await.transpose()? else { return Ok(None) };
    let tried = authorization.challenges.iter().find(|challenge| challenge.r#type == protocol_type(wanted));
    Ok(tried.filter(|tried| tried.status != ChallengeStatus::Valid).and_then(|tried| tried.error.clone()))
}

fn protocol_type(challenge: ChallengeType) -> instant_acme::ChallengeType {
    match challenge {
        ChallengeType::Http => instant_acme::ChallengeType::Http01,
        ChallengeType::TlsAlpn => instant_acme::ChallengeType::TlsAlpn01,
        ChallengeType::Dns => instant_acme::ChallengeType::Dns01,
    }
}
