//! The rules of Traefik's routers, as far as they select hosts and paths.

use pannier_model::route_tags::ANY_HOST;

pub const MAX_LENGTH: usize = 4096;
const MAX_DEPTH: usize = 16;
pub const MAX_TERMS: usize = 100;

/// One alternative of a rule. The default matches every request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Term {
    /// In lower case.
    pub host: Option<String>,
    /// A plain prefix, unless `is_exact`.
    pub path: String,
    pub is_exact: bool,
}

impl Term {
    pub fn prefix(path: &str) -> Self {
        Self { path: if path == "/" { String::new() } else { path.to_owned() }, ..Self::default() }
    }

    /// Includes all that the term may match if it has patterns of Traefik's version 2, such as `/users/{id}`.
    pub fn without_patterns(&self) -> Self {
        let host = self.host.clone().filter(|host| !host.contains('{'));
        match self.path.split_once('{') {
            Some((start, _)) => Self { host, ..Self::prefix(start) },
            None => Self { host, ..self.clone() },
        }
    }

    /// The term for the requests that match both. `None` if there are none.
    pub fn and(&self, other: &Self) -> Option<Self> {
        let covers = |wide: &str, host: &str| wide == host || wide.strip_prefix("*.") == Some(host.split_once('.').unwrap_or_default().1);
        let host = match (&self.host, &other.host) {
            (Some(one), Some(two)) if covers(one, two) => Some(two),
            (Some(one), Some(two)) if !covers(two, one) => return None,
            (one, two) => one.as_ref().or(two.as_ref()),
        };
        let includes = |wide: &Self, narrow: &Self| {
            if wide.is_exact { narrow.is_exact && narrow.path == wide.path } else { narrow.path.starts_with(&wide.path) }
        };
        let narrow = if includes(self, other) { other } else { includes(other, self).then_some(self)? };
        Some(Self { host: host.cloned(), ..narrow.clone() })
    }
}

/// Returns the alternatives of a rule; there is at least one. `is_tcp`: the rule has `HostSNI` instead of the matchers for HTTP.
///
/// # Errors
/// What is malformed or not supported.
pub fn parse(rule: &str, is_tcp: bool) -> Result<Vec<Term>, String> {
    if rule.len() > MAX_LENGTH {
        return Err(format!("the rule is longer than {MAX_LENGTH} bytes"));
    }
    let mut parser = Parser { rest: rule, is_tcp };
    let mut terms = Vec::new();
    for term in parser.alternatives(0)? {
        if !terms.contains(&term) {
            terms.push(term);
        }
    }
    if !parser.rest.trim().is_empty() {
        return Err(parser.expected("`&&` or `||`"));
    }
    if terms.is_empty() { Err("no request can match the rule".to_owned()) } else { Ok(terms) }
}

struct Parser<'a> {
    rest: &'a str,
    is_tcp: bool,
}

impl<'a> Parser<'a> {
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn require(&mut self, token: &str) -> Result<(), String> {
        if self.take(token) { Ok(()) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    fn expected(&self, what: &str) -> String {
        format!("the rule needs {what} before {:?}", self.rest.chars().take(20).collect::<String>())
    }

    fn alternatives(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        let mut terms = self.conjunction(depth)?;
        while self.take("||") {
            terms.extend(self.conjunction(depth)?);
            terms = limited(terms)?;
        }
        Ok(terms)
    }

    fn conjunction(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        let mut terms = self.operand(depth)?;
        while self.take("&&") {
            let others = self.operand(depth)?;
            let both = terms.iter().flat_map(|term| others.iter().filter_map(move |other| term.and(other)));
            terms = limited(both.take(MAX_TERMS + 1).collect())?;
        }
        Ok(terms)
    }

    fn operand(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        if self.take("!") {
            return Err("`!` in a rule is not supported: give the excluded requests a router of their own".to_owned());
        }
        if !self.take("(") {
            return self.matcher();
        }
        if depth == MAX_DEPTH {
            return Err(format!("the rule has more than {MAX_DEPTH} levels of brackets"));
        }
        let terms = self.alternatives(depth + 1)?;
        self.require(")")?;
        Ok(terms)
    }

    /// Version 2 of Traefik allows several values.
    fn matcher(&mut self) -> Result<Vec<Term>, String> {
        let (name, rest) = self.rest.split_at(self.rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(self.rest.len()));
        if name.is_empty() {
            return Err(self.expected("a matcher such as Host(`example.org`)"));
        }
        self.rest = rest;
        self.require("(")?;
        let mut terms = Vec::new();
        loop {
            let value = self.quoted()?;
            terms.push(match (name.to_ascii_lowercase().as_str(), self.is_tcp) {
                ("hostsni", true) if value == ANY_HOST => Term::default(),
                ("host", false) if value == ANY_HOST => return Err("Host needs a name: leave it out to match every host".to_owned()),
                ("host", false) | ("hostsni", true) => {
                    Term { host: Some(value.trim_end_matches('.').to_ascii_lowercase()), ..Term::default() }
                }
                ("hostregexp", false) => host_pattern(value).ok_or(
                    "HostRegexp works for every host (`.+`) and for any first label (`.+\\.example\\.org`): list other names in Host",
                )?,
                ("path" | "pathprefix", false) if !value.starts_with('/') => return Err(format!("the path {value:?} must begin with `/`")),
                ("path", false) => Term { host: None, path: value.to_owned(), is_exact: true },
                ("pathprefix", false) => Term::prefix(value),
                (_, true) => return Err(format!("the matcher {name} is not supported: use HostSNI")),
                (_, false) => return Err(format!("the matcher {name} is not supported: use Host, Path and PathPrefix")),
            });
            if !self.take(",") {
                self.require(")")?;
                return limited(terms);
            }
        }
    }

    fn quoted(&mut self) -> Result<&'a str, String> {
        let quote = ["`", "\""].into_iter().find(|quote| self.take(quote));
        let parts = quote.and_then(|quote| self.rest.split_once(quote));
        let (value, rest) = parts.ok_or_else(|| self.expected("a value between backticks"))?;
        self.rest = rest;
        Ok(value)
    }
}

/// Reads the patterns of Traefik's versions 2 and 3 for every host, and for any first label.
fn host_pattern(pattern: &str) -> Option<Term> {
    let (label, domain) = match pattern.strip_prefix('{') {
        Some(rest) => {
            let (variable, domain) = rest.split_once('}')?;
            (variable.split_once(':').map_or("[^.]+", |(_, label)| label), domain.to_owned())
        }
        None => {
            let whole = pattern.trim_start_matches('^').trim_end_matches('$');
            let (label, domain) = whole.split_at(whole.find(['+', '*'])? + 1);
            (label, domain.replace("\\.", "."))
        }
    };
    let is_anything = [".+", ".*"].contains(&label);
    if domain.is_empty() {
        return is_anything.then(Term::default);
    }
    let class = label.strip_prefix('[').and_then(|rest| rest.strip_suffix("]+"));
    let is_label = is_anything || class.is_some_and(|class| class == "^." || (class.contains("a-z") && !class.contains(['^', ']'])));
    let is_domain = domain.starts_with('.') && domain.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    (is_label && is_domain).then(|| Term { host: Some(format!("*{}", domain.to_ascii_lowercase())), ..Term::default() })
}

fn limited(terms: Vec<Term>) -> Result<Vec<Term>, String> {
    if terms.len() > MAX_TERMS { Err(format!("the rule has more than {MAX_TERMS} combinations of host and path")) } else { Ok(terms) }
}
