//! The functions of the sprig library, with the prefix `sprig_`. In contrast to the other functions, most of them accept any type and
//! convert it.
//!
//! Reference: <https://masterminds.github.io/sprig/>.

mod convert;
mod lists;
mod maps;
mod numbers;
mod strings;
mod values;

use super::{Arity, Function, Outcome};

pub(super) const TABLES: &[&[Function]] = &[lists::FUNCTIONS, maps::FUNCTIONS, numbers::FUNCTIONS, strings::FUNCTIONS, values::FUNCTIONS];

const CHANGES: &str = "a text that differs in each run would restart the task each time";
const MAPS: &str = "maps do not change after they are made; assign the result of sprig_merge or sprig_omit, or use scratch.MapSet";
const TEXT: &str = "versions, dates and addresses are plain strings here; use regexMatch or regexReplaceAll";
const CRYPTO: &str = "keys and certificates come from a secret store; use secret or nomadVar";

/// Resolves aliases of functions. `mustX` differs from `x` only in how it fails.
pub(super) fn canonical(name: &str) -> Option<String> {
    let short = name.strip_prefix("sprig_")?;
    let same = match short {
        "biggest" => "max",
        "push" => "append",
        "trimall" => "trimAll",
        "tuple" => "list",
        _ => {
            let plain = short.strip_prefix("must")?;
            let first = plain.chars().next().filter(char::is_ascii_uppercase)?;
            return Some(format!("sprig_{}{}", first.to_ascii_lowercase(), &plain[1..]));
        }
    };
    Some(format!("sprig_{same}"))
}

pub(super) const REFUSED: &[(&str, &str)] = &[
    ("sprig_set", MAPS),
    ("sprig_unset", MAPS),
    ("sprig_env", "use env"),
    ("sprig_expandenv", "use env"),
    ("sprig_now", "use timestamp"),
    ("sprig_date", "use timestamp"),
    ("sprig_getHostByName", "templates do not use the network"),
    ("sprig_randAlpha", CHANGES),
    ("sprig_randAlphaNum", CHANGES),
    ("sprig_randAscii", CHANGES),
    ("sprig_randBytes", CHANGES),
    ("sprig_randInt", CHANGES),
    ("sprig_randNumeric", CHANGES),
    ("sprig_shuffle", CHANGES),
    ("sprig_uuidv4", CHANGES),
    ("sprig_bcrypt", CHANGES),
    ("sprig_htpasswd", CHANGES),
    ("sprig_encryptAES", CRYPTO),
    ("sprig_decryptAES", CRYPTO),
    ("sprig_derivePassword", CRYPTO),
    ("sprig_buildCustomCert", CRYPTO),
    ("sprig_genCA", CRYPTO),
    ("sprig_genCAWithKey", CRYPTO),
    ("sprig_genPrivateKey", CRYPTO),
    ("sprig_genSelfSignedCert", CRYPTO),
    ("sprig_genSelfSignedCertWithKey", CRYPTO),
    ("sprig_genSignedCert", CRYPTO),
    ("sprig_genSignedCertWithKey", CRYPTO),
    ("sprig_semver", TEXT),
    ("sprig_semverCompare", TEXT),
    ("sprig_toDate", TEXT),
    ("sprig_duration", TEXT),
    ("sprig_urlParse", TEXT),
    ("sprig_urlJoin", TEXT),
];
