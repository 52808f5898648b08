//! Converts an image's `HEALTHCHECK` to a plan, with the defaults of `docker run`.

use std::time::Duration;

use crate::launch::HealthPlan;
use pannier_images::HealthCheck;

const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: u32 = 3;

/// `None`: the health check has no command.
pub fn plan(check: &HealthCheck) -> Option<HealthPlan> {
    let (kind, rest) = check.test.split_first()?;
    let argv = match kind.as_str() {
        "CMD-SHELL" => ["/bin/sh", "-c"].map(str::to_owned).into_iter().chain(rest.iter().cloned()).collect(),
        _ => rest.to_vec(),
    };
    (!rest.is_empty()).then(|| HealthPlan {
        argv,
        interval: check.interval.unwrap_or(INTERVAL),
        timeout: check.timeout.unwrap_or(TIMEOUT),
        start_period: check.start_period.unwrap_or_default(),
        retries: check.retries.unwrap_or(RETRIES),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_understood() {
        let check = |test: &[&str]| {
            let test = test.iter().map(|text| (*text).to_owned()).collect();
            plan(&HealthCheck { test, interval: None, timeout: None, start_period: None, retries: Some(5) })
        };
        let shell = check(&["CMD-SHELL", "curl -f localhost || exit 1"]).unwrap();
        assert_eq!(shell.argv, ["/bin/sh", "-c", "curl -f localhost || exit 1"]);
        assert_eq!((shell.interval, shell.retries), (INTERVAL, 5));
        assert_eq!(check(&["CMD", "/healthy", "-q"]).unwrap().argv, ["/healthy", "-q"]);
        assert_eq!(check(&["CMD"]), None);
    }
}
