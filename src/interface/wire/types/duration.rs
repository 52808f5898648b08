//! Reads the durations of requests. Nomad's clients send each of them as nanoseconds or as text such as `"24h"`, depending on the client
//! and its version, and send `""` or `null` for one that is not set.

use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use pannier_util::go_duration;

/// For a field in nanoseconds. It may be negative, and is 0 if it is not set.
pub fn nanoseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let text = text(deserializer)?;
    if text.is_empty() {
        return Ok(0);
    }
    let (sign, magnitude) = text.strip_prefix('-').map_or((1, text.as_str()), |magnitude| (-1, magnitude));
    let duration = go_duration::parse(magnitude).map_err(D::Error::custom)?;
    Ok(sign * i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// For a field in text, which the route parses. It is empty if it is not set.
pub fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    as_text(Value::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Like [`text`], for a field in which the number 0 means that it is not set.
pub fn nonzero_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = Value::deserialize(deserializer)?;
    if value.as_f64() == Some(0.0) { Ok(String::new()) } else { as_text(value).map_err(D::Error::custom) }
}

fn as_text(value: Value) -> Result<String, &'static str> {
    const EXPECTED: &str = "must be a duration in whole nanoseconds, or as text such as \"30s\"";
    let nanoseconds = match value {
        Value::Null => return Ok(String::new()),
        Value::String(text) => return Ok(text),
        // JavaScript writes large integers as floats.
        Value::Number(number) => number.as_i64().or(number.as_f64().filter(|float| float.fract() == 0.0).map(|float| float as i64)),
        _ => None,
    };
    let nanoseconds = nanoseconds.ok_or(EXPECTED)?;
    let sign = if nanoseconds < 0 { "-" } else { "" };
    Ok(format!("{sign}{}", go_duration::format(Duration::from_nanos(nanoseconds.saturating_abs().unsigned_abs()))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::types::acl::AclToken;
    use crate::types::node::{DrainSpec, NodePool};
    use crate::types::operator::JoinTokenRequest;
    use crate::types::variable::VariableLock;
    use pannier_config::reading::read;

    #[test]
    fn every_request_takes_every_form() {
        const DAY: i64 = 86_400_000_000_000;
        for (form, nanoseconds, text) in [
            (json!(DAY), DAY, "24h0m0s"),
            (json!(8.64e13), DAY, "24h0m0s"),
            (json!("24h"), DAY, "24h"),
            (json!(""), 0, ""),
            (json!(null), 0, ""),
        ] {
            let body = json!({"NodeIdentityTTL": form, "Deadline": form, "TTL": form, "LockDelay": form, "ExpirationTTL": form});
            assert_eq!(read::<NodePool>(&body).unwrap().node_identity_ttl, nanoseconds, "{form}");
            assert_eq!(read::<DrainSpec>(&body).unwrap().deadline, nanoseconds, "{form}");
            let lock: VariableLock = read(&body).unwrap();
            assert_eq!([lock.ttl, lock.lock_delay], [text, text]);
            assert_eq!(read::<AclToken>(&body).unwrap().expiration_ttl, text);
            assert_eq!(read::<JoinTokenRequest>(&body).unwrap().ttl, text);
        }
    }

    #[test]
    fn a_forced_drain_has_a_negative_deadline() {
        for form in [json!(-1_000_000_000), json!("-1s")] {
            assert_eq!(read::<DrainSpec>(&json!({"Deadline": form})).unwrap().deadline, -1_000_000_000);
        }
    }

    #[test]
    fn other_values_are_errors_that_name_the_field() {
        for form in [json!("1d"), json!(1.5), json!(true)] {
            let problem = read::<NodePool>(&json!({"NodeIdentityTTL": form})).unwrap_err().to_string();
            assert!(problem.starts_with("NodeIdentityTTL: ") && problem.contains("30s"), "{problem}");
        }
    }
}
