//! Regular expressions of a run. Each is compiled once, because most are used in a loop.

use regex::Regex;

use super::Run;
use crate::limits;
use pannier_util::go_regex;

/// Limit of repetitions of a part, multiplied by those of the groups around it. Go allows a tenth of that.
const MAX_REPETITIONS: usize = 10_000;

impl Run<'_> {
    /// Compiles an expression in Go's syntax that will be applied to `source`.
    pub fn regex(&mut self, pattern: &str, source: &str) -> Result<Regex, String> {
        // In the worst case, a search processes the whole expression for each character.
        let weight = 1 + pattern.len() / 16 + repetitions(pattern) / 4;
        self.spend(source.len().saturating_mul(weight))?;
        if let Some(regex) = self.regexes.get(pattern) {
            return Ok(regex.clone());
        }
        if nested_repetitions(pattern) > MAX_REPETITIONS {
            return Err(format!("not a regular expression: a part is repeated more than {MAX_REPETITIONS} times"));
        }
        self.spend(weight.saturating_mul(limits::STEP_BYTES * 2_000))?;
        let regex = go_regex::compile(pattern).map_err(|error| format!("not a regular expression: {error}"))?;
        self.regexes.insert(pattern.to_owned(), regex.clone());
        Ok(regex)
    }
}

/// Upper limit of the repetitions by `{n}` and `{n,m}`. All counts are multiplied because they may be nested.
fn repetitions(pattern: &str) -> usize {
    let counts = pattern.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    let largest = counts.filter_map(|(counts, _)| counts.rsplit(',').find_map(|count| count.parse::<usize>().ok()));
    largest.fold(1, |product, count| product.saturating_mul(count.max(1)))
}

/// The largest number of repetitions of any part, including those of the groups around it.
fn nested_repetitions(pattern: &str) -> usize {
    // The largest count in each open group.
    let mut groups = vec![1_usize];
    let mut last = 1;
    let mut rest = pattern;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        match next {
            '\\' => {
                rest = rest.strip_prefix(|_: char| true).unwrap_or(rest);
                last = 1;
            }
            '(' => groups.push(1),
            ')' if groups.len() > 1 => last = groups.pop().unwrap_or(1),
            '{' => {
                let count = rest.split_once('}').and_then(|(counts, _)| counts.rsplit(',').find_map(|count| count.parse::<usize>().ok()));
                last = last.saturating_mul(count.unwrap_or(1).max(1));
            }
            _ => last = 1,
        }
        if let Some(largest) = groups.last_mut() {
            *largest = (*largest).max(last);
        }
    }
    groups.into_iter().max().unwrap_or(1)
}
