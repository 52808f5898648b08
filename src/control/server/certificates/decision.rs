//! The next step for the certificate of one host.

use std::time::Duration;

use crate::ingress::WantedCertificate;
use pannier_acme::{Settings, names};
use pannier_model::certificate::{Certificate, CertificateFailure, CertificateSource, ChallengeType};
use pannier_model::ingress::TlsMode;
use pannier_model::variable::{SealedItems, VariableKey};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// How long a certificate is kept without a route. Let's Encrypt issues only five for a name in a week.
const UNUSED_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long an order can go on after its route has gone.
const ORDER_RETENTION: Duration = Duration::from_secs(3600);

pub(super) struct Context<'a> {
    pub(super) state: &'a State,
    pub(super) settings: &'a Settings,
    pub(super) has_ingress: bool,
    /// False for a key that came with the snapshot of another cluster.
    pub(super) can_decrypt: &'a (dyn Fn(&SealedItems) -> bool + Sync),
    pub(super) now: Timestamp,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    Store(Box<Certificate>),
    Delete,
    /// A new certificate from the row's source is due.
    Obtain,
    /// The certificate is good until this time of renewal.
    Keep(Option<Timestamp>),
    /// Nothing can be done until this time, or until the state changes.
    Wait(Option<Timestamp>),
}

/// The step for a host with a route.
pub(super) fn for_wanted(wanted: &WantedCertificate, row: Option<&Certificate>, context: &Context<'_>) -> Step {
    let source = source_of(wanted, context);
    let mut next = row.cloned().unwrap_or_else(|| Certificate::new(wanted.host.clone(), source.clone()));
    if next.source != source {
        (next.source, next.order, next.failure) = (source, None, None);
    }
    // A private certificate was kept only for its own kind of route. Visitors of another one would not trust it.
    let was_unused = next.unused_since.take().is_some();
    next.issued.take_if(|issued| was_unused && issued.source == CertificateSource::Private && next.source != CertificateSource::Private);
    // A namespace that takes over a host does not get the own certificate of the former one.
    let is_foreign =
        |from: &CertificateSource| matches!(from, CertificateSource::Variable { key, .. } if key.namespace != wanted.job.namespace);
    next.issued.take_if(|issued| is_foreign(&issued.source) || !(context.can_decrypt)(&issued.key));
    next.order.take_if(|order| !(context.can_decrypt)(&order.key));

    let step = progress(&mut next, context);
    if row == Some(&next) { step } else { Step::Store(Box::new(next)) }
}

/// The step for a host whose last route has gone.
pub(super) fn for_unused(row: &Certificate, now: Timestamp) -> Step {
    let since = row.unused_since.unwrap_or(now);
    let mut next = Certificate { unused_since: Some(since), ..row.clone() };
    // The key of an own certificate must not outlive its variable. The next route reads it from there again.
    next.issued.take_if(|issued| matches!(issued.source, CertificateSource::Variable { .. }));
    let for_certificate = next.issued.as_ref().map(|issued| issued.not_after.min(since + UNUSED_RETENTION));
    // Stopping and starting a job must not shorten the back-off.
    let uses_ca = matches!(row.source, CertificateSource::Acme(_));
    let for_back_off = row.failure.as_ref().filter(|failure| failure.count > 0 || uses_ca).and_then(|failure| failure.retry_at);
    match for_certificate.max(for_back_off).max(row.order.as_ref().map(|_| since + ORDER_RETENTION)).filter(|end| *end > now) {
        None => Step::Delete,
        Some(end) if next == *row => Step::Wait(Some(end)),
        Some(_) => Step::Store(Box::new(next)),
    }
}

/// The challenges that can succeed now, in their order.
pub(super) fn possible_challenges(host: &str, settings: &Settings, state: &State, has_ingress: bool) -> Vec<ChallengeType> {
    let has_zone = state.zone_of(host).is_some_and(|zone| !zone.is_paused);
    settings.challenges_with(host, has_zone).into_iter().filter(|challenge| has_ingress || *challenge == ChallengeType::Dns).collect()
}

fn source_of(wanted: &WantedCertificate, context: &Context<'_>) -> CertificateSource {
    match &wanted.tls {
        TlsMode::Variable(path) => CertificateSource::Variable {
            key: VariableKey { namespace: wanted.job.namespace.clone(), path: path.clone() },
            modify_index: context.state.variable(&wanted.job.namespace, path).map_or(0, |variable| variable.modify_index),
        },
        TlsMode::Auto if !names::is_private(&wanted.host) => CertificateSource::Acme(context.settings.directory.as_str().into()),
        TlsMode::Auto | TlsMode::Private | TlsMode::Off => CertificateSource::Private,
    }
}

/// Brings the row's failure up to date, and returns the step that follows.
fn progress(row: &mut Certificate, context: &Context<'_>) -> Step {
    let now = context.now;
    // A clock that was ahead leaves failures that it has caused, and private certificates that are not valid yet.
    row.failure.take_if(|failure| failure.at.is_ahead_of(now));
    let is_private = row.source == CertificateSource::Private;
    let current = row.issued.as_ref().filter(|issued| issued.source == row.source && !(is_private && issued.not_before > now));
    if let Some(renew_at) = current.map(|issued| issued.renew_at).filter(|renew_at| renew_at.is_none_or(|at| at > now)) {
        (row.order, row.failure) = (None, None);
        return Step::Keep(renew_at);
    }
    let is_own = matches!(row.source, CertificateSource::Variable { .. });
    match row.failure.as_ref().map(|failure| failure.retry_at) {
        Some(Some(retry_at)) if retry_at > now => return Step::Wait(Some(retry_at)),
        // This version of the variable was refused.
        Some(None) if is_own => return Step::Wait(None),
        _ => {}
    }
    let Some(message) = obstacle(row, context) else {
        row.failure.take_if(|failure| failure.retry_at.is_none());
        return Step::Obtain;
    };
    if row.failure.as_ref().is_none_or(|failure| *failure.message != *message) {
        row.failure = Some(CertificateFailure::new(message.into(), now, 0, None));
    }
    Step::Wait(None)
}

/// Why no attempt can succeed, with the way out.
fn obstacle(row: &Certificate, context: &Context<'_>) -> Option<String> {
    let (host, settings) = (&*row.host, context.settings);
    let text = match &row.source {
        CertificateSource::Private if !names::may_sign_privately(host, &settings.private_names) => format!(
            "the private root may not sign this name: use one that ends in .internal, or add `certificates {{ private_names = [\"{}\"] }}` to \
             the configuration of all servers and restart them",
            names::base(host)
        ),
        CertificateSource::Private | CertificateSource::Variable { .. } => return None,
        CertificateSource::Acme(directory) if !settings.accept_terms => format!(
            "no certificate is ordered until the operator accepts the terms of the CA at {directory}: add `certificates {{ accept_terms = \
             true }}` to the configuration of all servers and restart them, or run `pannier install -server -accept-terms` on them"
        ),
        CertificateSource::Acme(_) if !possible_challenges(host, settings, context.state, context.has_ingress).is_empty() => return None,
        CertificateSource::Acme(_) if !settings.challenges_for(host).is_empty() => {
            "no node can answer the CA's challenge: add `ingress { enabled = true }` to the configuration of a node".to_owned()
        }
        CertificateSource::Acme(_) if host.starts_with("*.") => {
            "a wildcard needs the challenge dns-01: add its zone with `pannier ingress dns add`, or set `program` or `update_server` in \
             `certificates { dns { ... } }` on all servers, and do not exclude it in `challenges`; see `pannier docs certificates`"
                .to_owned()
        }
        CertificateSource::Acme(_) => {
            "no challenge in `certificates.challenges` is possible: dns-01 needs `program` or `update_server` in `certificates { dns { ... \
             } }`, and cannot prove an IP address"
                .to_owned()
        }
    };
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::JobKey;
    use pannier_model::certificate::IssuedCertificate;
    use pannier_model::signing_key::KeyId;

    const HOST: &str = "shop.example.org";

    fn day(day: i64) -> Timestamp {
        Timestamp(day * 24 * 3600 * 1_000_000_000)
    }

    fn accepted() -> Settings {
        Settings { accept_terms: true, directory: "https://ca.example".to_owned(), ..Settings::default() }
    }

    /// A row with a certificate from `source`, to be renewed on day 60.
    fn with_certificate(source: CertificateSource) -> Certificate {
        let issued = IssuedCertificate {
            source: source.clone(),
            chain: "".into(),
            key: SealedItems { key: KeyId(1), bytes: Vec::new() },
            issuer: "".into(),
            not_before: day(0),
            not_after: day(90),
            stored_at: day(0),
            renew_at: Some(day(60)),
        };
        Certificate { issued: Some(issued), ..Certificate::new(HOST.into(), source) }
    }

    fn from_ca() -> Certificate {
        with_certificate(CertificateSource::Acme("https://ca.example".into()))
    }

    fn from_variable(namespace: &str) -> Certificate {
        with_certificate(CertificateSource::Variable {
            key: VariableKey { namespace: namespace.into(), path: "tls".into() },
            modify_index: 3,
        })
    }

    /// Takes the steps that only store the row. Returns the row and the next step.
    fn settle(mut row: Certificate, tls: TlsMode, settings: &Settings, has_ingress: bool, now: Timestamp) -> (Certificate, Step) {
        let wanted = WantedCertificate { host: row.host.clone(), tls, job: JobKey::new("default", "shop") };
        let context = Context { state: &State::default(), settings, has_ingress, can_decrypt: &|sealed| sealed.key == KeyId(1), now };
        if let Step::Store(next) = for_wanted(&wanted, Some(&row), &context) {
            row = *next;
        }
        let step = for_wanted(&wanted, Some(&row), &context);
        (row, step)
    }

    #[test]
    fn a_certificate_is_renewed_at_its_time_and_after_the_back_off() {
        let step = |row, now| settle(row, TlsMode::Auto, &accepted(), true, now).1;
        assert_eq!(step(from_ca(), day(59)), Step::Keep(Some(day(60))));
        assert_eq!(step(from_ca(), day(60)), Step::Obtain);
        let failure = Some(CertificateFailure::new("no".into(), day(60), 4, Some(day(61))));
        let failed = Certificate { failure, ..from_ca() };
        assert_eq!(step(failed.clone(), day(60)), Step::Wait(Some(day(61))));
        assert_eq!(settle(failed.clone(), TlsMode::Auto, &accepted(), true, day(61)), (failed, Step::Obtain), "the count stays");
    }

    #[test]
    fn obstacles_say_what_to_change_and_go_away_with_their_cause() {
        for (host, tls, settings, has_ingress, expected) in [
            (HOST, TlsMode::Auto, Settings::default(), true, "`certificates { accept_terms = true }`"),
            (HOST, TlsMode::Auto, accepted(), false, "`ingress { enabled = true }`"),
            ("*.example.org", TlsMode::Auto, accepted(), true, "a wildcard needs"),
            (HOST, TlsMode::Private, accepted(), true, "private_names = [\"shop.example.org\"]"),
        ] {
            let (row, step) = settle(Certificate::new(host.into(), CertificateSource::Private), tls, &settings, has_ingress, day(1));
            assert_eq!(step, Step::Wait(None));
            assert!(row.failure.as_ref().unwrap().message.contains(expected), "{row:?}");
            if host == HOST {
                let (row, step) = settle(row, TlsMode::Auto, &accepted(), true, day(1));
                assert_eq!((row.failure, step), (None, Step::Obtain));
            }
        }
    }

    #[test]
    fn the_old_certificate_stays_until_another_source_has_delivered() {
        let other_ca = Settings { directory: "https://other.example".to_owned(), ..accepted() };
        let mut undecryptable = from_ca();
        undecryptable.issued.as_mut().unwrap().key.key = KeyId(2);
        for (row, stays) in [(from_ca(), true), (from_variable("default"), true), (from_variable("other"), false), (undecryptable, false)] {
            let (row, step) = settle(row, TlsMode::Auto, &other_ca, true, day(1));
            assert_eq!((row.issued.is_some(), step), (stays, Step::Obtain), "{row:?}");
        }
    }

    #[test]
    fn certificates_outlive_their_routes_unless_they_come_from_a_variable() {
        assert_eq!(for_unused(&from_variable("default"), day(1)), Step::Delete);
        let private = Certificate { unused_since: Some(day(1)), ..with_certificate(CertificateSource::Private) };
        assert_eq!(for_unused(&private, day(30)), Step::Wait(Some(day(31))));
        assert_eq!(for_unused(&private, day(31)), Step::Delete);
        assert_eq!(settle(private, TlsMode::Auto, &accepted(), true, day(2)).0.issued, None, "a public route does not get it");
        let unused = |since| Certificate { unused_since: Some(day(since)), ..from_ca() };
        assert_eq!(for_unused(&from_ca(), day(1)), Step::Store(Box::new(unused(1))));
        assert_eq!(for_unused(&unused(1), day(30)), Step::Wait(Some(day(31))));
        assert_eq!(for_unused(&unused(1), day(31)), Step::Delete);
        assert_eq!(for_unused(&unused(80), day(81)), Step::Wait(Some(day(90))));
        assert_eq!(settle(unused(1), TlsMode::Auto, &accepted(), true, day(2)), (from_ca(), Step::Keep(Some(day(60)))));
    }

    #[test]
    fn a_clock_that_was_ahead_leaves_no_back_off_and_no_invalid_private_certificate() {
        let failure = Some(CertificateFailure::new("no".into(), day(700), 4, Some(day(701))));
        assert_eq!(settle(Certificate { failure, ..from_ca() }, TlsMode::Auto, &accepted(), true, day(60)).1, Step::Obtain);
        let private = Certificate { host: "shop.internal".into(), ..with_certificate(CertificateSource::Private) };
        assert_eq!(settle(private, TlsMode::Private, &accepted(), true, day(-700)).1, Step::Obtain);
        assert_eq!(settle(from_ca(), TlsMode::Auto, &accepted(), true, day(-700)).1, Step::Keep(Some(day(60))), "the CA's clock is right");
    }
}
