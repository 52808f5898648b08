//! Patterns of paths, as in `.dockerignore`.

use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobSet};

/// The last pattern that matches a path or one of its parents decides. One with `!` makes an exception.
#[derive(Clone, Default)]
pub struct Patterns(Vec<Pattern>);

#[derive(Clone)]
struct Pattern {
    base: PathBuf,
    glob: GlobSet,
    is_exception: bool,
}

impl Patterns {
    /// Adds patterns that are relative to `base`.
    pub fn add(&mut self, base: &Path, lines: &mut dyn Iterator<Item = &str>) -> Result<(), globset::Error> {
        for line in lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let parts: Vec<&str> = line.trim_start_matches('!').split('/').filter(|part| !matches!(*part, "" | ".")).collect();
            // `.` stands for all of the base.
            let text = if parts.is_empty() { "**".to_owned() } else { without_alternatives(&parts.join("/")) };
            // The removal of a directory must not be passed on if all of its files are ignored.
            let text = text.strip_suffix("/**").unwrap_or(&text);
            let glob = GlobBuilder::new(text).literal_separator(true).allow_unclosed_class(true).build()?;
            self.0.push(Pattern { base: base.to_owned(), glob: GlobSet::new([glob])?, is_exception: line.starts_with('!') });
        }
        Ok(())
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
            // The base itself has no name that `*` could match.
            below.ancestors().any(|part| !part.as_os_str().is_empty() && pattern.glob.is_match(part))
        })
    }
}

/// Escapes the braces, which have no meaning in Docker's patterns.
fn without_alternatives(pattern: &str) -> String {
    let unescaped = pattern.replace("\\{", "{").replace("\\}", "}");
    unescaped.replace('{', "\\{").replace('}', "\\}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_dockerignore() {
        let mut patterns = Patterns::default();
        let text = "# comment\r\n*.md\n!README.md\n./node_modules/\n**/*.py[c-d]\ntemp?\n{a,b}\n\\{c\nbuild/**\n";
        patterns.add(Path::new("/p"), &mut text.lines()).unwrap();
        for path in ["a.md", "node_modules/x/y", "a/b/c.pyc", "c.pyd", "temp1/x", "{a,b}", "{c", "build", "build/x"] {
            assert!(patterns.matches(&Path::new("/p").join(path)), "{path}");
        }
        for path in ["README.md", "docs/a.md", "a/node_modules", "c.py", "temp", "a", "/q/a.md"] {
            assert!(!patterns.matches(&Path::new("/p").join(path)), "{path}");
        }
        assert!(patterns.matches_all_below(Path::new("/p/node_modules")) && !patterns.matches_all_below(Path::new("/p/a.md")));
    }
}
