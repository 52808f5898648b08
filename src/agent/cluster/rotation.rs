//! Replaces the certificate authority in three steps: the new authority is trusted, it issues certificates, the old one is no longer
//! trusted. Every member must know of a step before the next one. Members ask for the list of authorities twice a minute, and renew their
//! certificates when it changed.

use std::time::Duration;

use pannier_model::security::{Authority, ClusterSecurity, Digest, SecurityChange};
use pannier_tls::seal::SealKey;
use pannier_tls::{CLOCK_SKEW, CertificateAuthority, TlsError, fingerprint, is_issued_by, valid_from};
use pannier_util::clock::Timestamp;

/// Minimum time between two steps. Reachable members ask for the list of authorities several times in it.
const MIN_STEP_INTERVAL: Duration = Duration::from_secs(120);

/// Why the next step of a rotation is not taken.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// The step is allowed after this time.
    #[error("members are still being told of the last step: go on in {} s, or force it", .0.as_secs().max(1))]
    TooEarly(Duration),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The next step of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Trust,
    Issue(Digest),
    Drop,
}

/// The next step as a change to the state, and its name for the operator. `own` is the leader's certificate. With `force`, the step does
/// not wait, and members that have not heard of the previous one need a join token.
pub fn next(
    security: &ClusterSecurity,
    seal_key: &SealKey,
    own: &[u8],
    now: Timestamp,
    force: bool,
) -> Result<(SecurityChange, &'static str), RotationError> {
    // Certificates are valid from [`CLOCK_SKEW`] before they are issued.
    let made = |certificate: &[u8]| valid_from(certificate).map(|from| from + CLOCK_SKEW);
    let dated = |authority: &Authority| Ok((fingerprint(&authority.certificate), made(&authority.certificate)?));
    let authorities: Vec<(Digest, Timestamp)> = security.authorities.iter().map(dated).collect::<Result<_, TlsError>>()?;
    // The leader learns of a step at least as early as the other members.
    let issuing = security.authorities.first().filter(|authority| is_issued_by(own, &authority.certificate));
    let issuing_since = issuing.map(|_| made(own)).transpose()?;
    let step = step(&authorities, issuing_since, now, force).map_err(RotationError::TooEarly)?;
    Ok(match step {
        Step::Trust => {
            let authority = CertificateAuthority::create(now)?;
            let sealed_key = seal_key.seal(&authority.key())?;
            (SecurityChange::TrustAuthority(Authority { certificate: authority.certificate().to_vec(), sealed_key }), "trusted")
        }
        Step::Issue(authority) => (SecurityChange::IssueWith(authority), "issuing"),
        Step::Drop => (SecurityChange::DropOldAuthorities, "finished"),
    })
}

/// Decides the next step; `Err` is the time to wait. `authorities` have their creation times, the issuing one first. `issuing_since` is
/// when it began to issue, if that is known.
fn step(authorities: &[(Digest, Timestamp)], issuing_since: Option<Timestamp>, now: Timestamp, force: bool) -> Result<Step, Duration> {
    let [issuing, .., newest] = authorities else { return Ok(Step::Trust) };
    let is_trusted_only = newest.1 > issuing.1;
    let (next, since, settled) = if is_trusted_only {
        (Step::Issue(newest.0), newest.1, MIN_STEP_INTERVAL)
    } else {
        (Step::Drop, issuing_since.unwrap_or(now), MIN_STEP_INTERVAL)
    };
    let passed = now.since(since);
    if force || passed >= settled { Ok(next) } else { Err(settled - passed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_waits_until_everybody_had_the_time_to_hear_of_the_one_before() {
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let (old, new) = (([1; 32], at(0)), ([2; 32], at(1_000)));
        let since = Some(at(0));
        assert_eq!(step(&[old], since, at(9), false), Ok(Step::Trust));
        assert_eq!(step(&[old, new], since, at(1_010), false), Err(Duration::from_secs(110)));
        assert_eq!(step(&[old, new], since, at(1_010), true), Ok(Step::Issue([2; 32])));
        assert_eq!(step(&[old, new], since, at(1_120), false), Ok(Step::Issue([2; 32])));
        // The new authority was created long ago, but it has not issued the leader's certificate yet.
        assert_eq!(step(&[new, old], None, at(5_000), false), Err(MIN_STEP_INTERVAL));
        assert_eq!(step(&[new, old], Some(at(5_010)), at(5_030), false), Err(Duration::from_secs(100)));
        assert_eq!(step(&[new, old], Some(at(5_010)), at(5_130), false), Ok(Step::Drop));
    }
}
