//! Changes the path of a request as the tags of Traefik and fabio ask.

use regex::Regex;

use crate::parse::path;
use crate::table::Tagged;
use pannier_util::go_regex;

/// A replacement can repeat each byte of the path many times.
const MAX_PATH: usize = 4096;

pub struct Rewrite {
    strip: Vec<String>,
    replace: Option<(Regex, String)>,
}

impl Rewrite {
    /// `None` if the route leaves paths as they are.
    pub fn new(tagged: &Tagged) -> Result<Option<Self>, String> {
        let replace = match &tagged.replace {
            Some((expression, replacement)) => Some((go_regex::compile(expression)?, replacement.clone())),
            None => None,
        };
        Ok((replace.is_some() || !tagged.strip.is_empty()).then(|| Self { strip: tagged.strip.clone(), replace }))
    }

    /// The new path, and the prefix that was removed. `None` if the new path leads out of its directory, as `/api../x` without `/api` does.
    pub fn apply(&self, original: &str) -> Option<(String, Option<&str>)> {
        let with_slash = |path: &str| if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let prefix = self.strip.iter().map(String::as_str).find(|prefix| original.starts_with(*prefix));
        let mut path = with_slash(&original[prefix.map_or(0, str::len)..]);
        if let Some((expression, replacement)) = &self.replace {
            if path.len() > MAX_PATH {
                return None;
            }
            path = with_slash(&expression.replace_all(&path, replacement.as_str()));
        }
        let is_normal = path::normalize(&path).as_deref() == Some(path.as_str());
        let first = path[1..].split(['/', ';', '\\', '%']).next();
        (is_normal && first != Some("..")).then_some((path, prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_prefix_is_removed_before_the_replacement() {
        let replace = Some(("^/old/(.*)".to_owned(), "/new/$1".to_owned()));
        let rewrite = Rewrite::new(&Tagged { strip: vec!["/api".to_owned()], replace, ..Tagged::default() }).unwrap().unwrap();
        for (path, expected) in [("/api", "/"), ("/apix", "/x"), ("/api/old/a", "/new/a")] {
            assert_eq!(rewrite.apply(path), Some((expected.to_owned(), Some("/api"))));
        }
        assert_eq!(rewrite.apply("/other"), Some(("/other".to_owned(), None)));
        assert_eq!((rewrite.apply("/api../x"), rewrite.apply("/api..%2Fx")), (None, None));
    }
}
