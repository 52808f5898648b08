//! Parses the `WWW-Authenticate` header, in which a registry describes the required authentication.

use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Challenge {
    Basic,
    /// Requires a token, issued by `realm` for `service`.
    Bearer {
        realm: String,
        service: Option<String>,
        /// Scopes, separated by spaces.
        scope: Option<String>,
    },
}

impl Challenge {
    /// Parses challenges that are separated by commas (RFC 9110, section 11.6.1). Prefers a token, which needs no credentials for public
    /// images. `None`: there are only other schemes.
    pub fn parse(header: &str) -> Option<Self> {
        let challenges = parse_all(header);
        let has_basic = challenges.iter().any(|(scheme, _)| scheme == "basic");
        let bearer = challenges.into_iter().filter(|(scheme, _)| scheme == "bearer").find_map(|(_, mut parameters)| {
            let mut take = |name: &str| parameters.remove(name).filter(|value| !value.is_empty());
            Some(Self::Bearer { realm: take("realm")?, service: take("service"), scope: take("scope") })
        });
        bearer.or(has_basic.then_some(Self::Basic))
    }
}

/// Schemes with their parameters. Names are in lower case.
fn parse_all(mut text: &str) -> Vec<(String, BTreeMap<String, String>)> {
    let mut challenges: Vec<(String, BTreeMap<String, String>)> = Vec::new();
    loop {
        text = text.trim_start_matches([' ', '\t', ',']);
        if text.is_empty() {
            return challenges;
        }
        let (name, rest) = text.split_at(text.find([' ', '\t', ',', '=']).unwrap_or(text.len()));
        let Some(rest) = rest.trim_start().strip_prefix('=') else {
            challenges.push((name.to_ascii_lowercase(), BTreeMap::new()));
            text = rest;
            continue;
        };
        let (value, rest) = parse_value(rest.trim_start());
        if let Some((_, parameters)) = challenges.last_mut() {
            parameters.insert(name.to_ascii_lowercase(), value);
        }
        text = rest;
    }
}

/// Returns a value and the text after it. Quoted values may contain commas and escaped characters.
fn parse_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(',').unwrap_or((text, ""));
        return (value.trim_end().to_owned(), rest);
    };
    let mut value = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => value.extend(characters.next()),
            character => value.push(character),
        }
    }
    (value, characters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_of_known_registries_are_understood() {
        let bearer = |realm: &str, service: Option<&str>, scope: Option<&str>| {
            Some(Challenge::Bearer { realm: realm.to_owned(), service: service.map(str::to_owned), scope: scope.map(str::to_owned) })
        };
        for (header, expected) in [
            (
                r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:a/b:pull,push""#,
                bearer("https://auth.docker.io/token", Some("registry.docker.io"), Some("repository:a/b:pull,push")),
            ),
            ("bearer realm=http://a/t, service=s", bearer("http://a/t", Some("s"), None)),
            (r#"Bearer realm="r",service="s",scope=repository:a:pull"#, bearer("r", Some("s"), Some("repository:a:pull"))),
            (r#"Basic realm="b", Bearer error="a \"b\", realm=c", Realm = "r""#, bearer("r", None, None)),
            (r#"Bearer realm="r", Basic realm="b""#, bearer("r", None, None)),
            (r#"Negotiate abc==, BASIC realm="Sonatype Nexus Repository Manager""#, Some(Challenge::Basic)),
            ("Bearer", None),
            ("Negotiate", None),
            ("=\"", None),
        ] {
            assert_eq!(Challenge::parse(header), expected, "{header}");
        }
    }
}
