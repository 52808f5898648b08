//! Patterns of paths, as in `.dockerignore`.

use std::path::{Path, PathBuf};

/// The last pattern that matches a path or one of its parents decides. One with `!` makes an exception.
#[derive(Clone, Default)]
pub struct Patterns(Vec<Pattern>);

#[derive(Clone)]
struct Pattern {
    base: PathBuf,
    parts: Vec<Vec<char>>,
    is_exception: bool,
}

impl Patterns {
    /// Adds patterns that are relative to `base`.
    pub fn add(&mut self, base: &Path, lines: &mut dyn Iterator<Item = &str>) {
        for line in lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let parts = line.trim_start_matches('!').split('/').filter(|part| !matches!(*part, "" | "."));
            let parts = parts.map(|part| part.chars().collect()).collect();
            self.0.push(Pattern { base: base.to_owned(), parts, is_exception: line.starts_with('!') });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, path: &Path) -> bool {
        self.last_match(path).is_some_and(|position| !self.0[position].is_exception)
    }

    /// Whether a directory matches with all that it could contain.
    pub fn matches_all_below(&self, directory: &Path) -> bool {
        self.last_match(directory).is_some_and(|position| self.0[position..].iter().all(|pattern| !pattern.is_exception))
    }

    fn last_match(&self, path: &Path) -> Option<usize> {
        self.0.iter().rposition(|pattern| {
            let Ok(below) = path.strip_prefix(&pattern.base) else { return false };
            let names: Vec<Vec<char>> = below.iter().map(|name| name.to_string_lossy().chars().collect()).collect();
            begins_with(&names, &pattern.parts)
        })
    }
}

fn begins_with(names: &[Vec<char>], parts: &[Vec<char>]) -> bool {
    match parts.split_first() {
        None => true,
        Some((part, rest)) if *part == ['*', '*'] => (0..=names.len()).any(|skipped| begins_with(&names[skipped..], rest)),
        Some((part, rest)) => names.split_first().is_some_and(|(name, others)| is_match(name, part) && begins_with(others, rest)),
    }
}

fn is_match(name: &[char], pattern: &[char]) -> bool {
    match (pattern, name) {
        (['*', rest @ ..], _) => (0..=name.len()).any(|skipped| is_match(&name[skipped..], rest)),
        ([], _) | (_, []) => pattern.is_empty() && name.is_empty(),
        (['[', rest @ ..], [first, others @ ..]) if rest.contains(&']') => {
            let end = rest.iter().position(|c| *c == ']').unwrap_or_default();
            is_in_class(*first, &rest[..end]) && is_match(others, &rest[end + 1..])
        }
        (['?', rest @ ..], [_, others @ ..]) => is_match(others, rest),
        (['\\', wanted, rest @ ..] | [wanted, rest @ ..], [first, others @ ..]) => wanted == first && is_match(others, rest),
    }
}

fn is_in_class(c: char, class: &[char]) -> bool {
    match class {
        [] => false,
        ['^', rest @ ..] => !is_in_class(c, rest),
        [low, '-', high, rest @ ..] => (*low..=*high).contains(&c) || is_in_class(c, rest),
        [one, rest @ ..] => *one == c || is_in_class(c, rest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_dockerignore() {
        let mut patterns = Patterns::default();
        let text = "# comment\r\n*.md\n!README.md\n./node_modules/\n**/*.py[c-d]\ntemp?\n";
        patterns.add(Path::new("/p"), &mut text.lines());
        for path in ["a.md", "node_modules/x/y", "a/b/c.pyc", "c.pyd", "temp1/x"] {
            assert!(patterns.matches(&Path::new("/p").join(path)), "{path}");
        }
        for path in ["README.md", "docs/a.md", "a/node_modules", "c.py", "temp", "/q/a.md"] {
            assert!(!patterns.matches(&Path::new("/p").join(path)), "{path}");
        }
        assert!(patterns.matches_all_below(Path::new("/p/node_modules")) && !patterns.matches_all_below(Path::new("/p/a.md")));
    }
}
