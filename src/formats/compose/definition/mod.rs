//! The Compose files as a release keeps them: as they are written, but without secret values.
//!
//! The search is in each file by itself, so it also covers inactive services, overridden values and unused anchors.

mod literals;
mod positions;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use pannier_model::project::is_distinctive;
use pannier_model::project_release::SourceFile;

use self::literals::Literals;
use self::secrets::Scalar;
use crate::sources::{Place, Sources};
use crate::yaml::{self, Node, Value};

/// What a stored file has in the place of a secret. It is valid in every style of a YAML scalar.
pub const HIDDEN: &str = "<masked-secret>";

/// The lengths of the secrets whose repetitions are hidden. The upper limit keeps the search linear.
const SEARCHED_LENGTHS: Range<usize> = 4..257;

struct File {
    text: String,
    scalars: Vec<Scalar>,
    /// The offset of each scalar in `text`.
    starts: BTreeMap<Place, usize>,
    /// For each byte of `text`.
    is_comment: Vec<bool>,
    comments: Literals,
}

impl File {
    fn read(text: &str) -> Option<Self> {
        let text = yaml::without_tabs(text).unwrap_or_else(|| text.to_owned());
        let scalars = secrets::scalars(&yaml::as_written(&text)?);
        let starts = positions::offsets(&text, &scalars.iter().map(|scalar| scalar.place).collect());
        let mut is_value = vec![false; text.len()];
        for scalar in scalars.iter().filter(|scalar| scalar.value.contains('#')) {
            let spans = positions::spans(&text, *starts.get(&scalar.place)?, &scalar.value)?;
            spans.into_iter().for_each(|span| is_value[span].fill(true));
        }
        let is_comment = positions::comments(&text, &is_value);
        let mut comments = Literals::default();
        if is_comment.contains(&true) {
            let blanked = text.bytes().zip(&is_comment).map(|(byte, is_kept)| if *is_kept || byte == b'\n' { byte } else { b' ' });
            comments = Literals::of(&String::from_utf8(blanked.collect()).ok()?);
            secrets::find_in_comments(&mut comments);
        }
        Some(Self { text, scalars, starts, is_comment, comments })
    }

    fn without_secrets(mut self, of_values: &AhoCorasick, of_comments: &AhoCorasick) -> Option<String> {
        let mut is_hidden = vec![false; self.text.len()];
        secrets::find_repetitions(&mut self.comments, of_comments, false);
        for range in self.comments.written_secrets() {
            is_hidden[range.clone()].copy_from_slice(&self.is_comment[range]);
        }
        for scalar in &mut self.scalars {
            secrets::find_repetitions(&mut scalar.literals, of_values, scalar.follows_short_flag);
            let ranges = scalar.literals.written_secrets();
            if ranges.is_empty() {
                continue;
            }
            let spans = positions::spans(&self.text, *self.starts.get(&scalar.place)?, &scalar.value)?;
            for range in ranges {
                is_hidden[spans[range.start].start..spans[range.end - 1].end].fill(true);
            }
        }
        let mut shown = String::new();
        for (at, letter) in self.text.char_indices() {
            if !is_hidden[at] {
                shown.push(letter);
            } else if at == 0 || !is_hidden[at - 1] {
                shown.push_str(HIDDEN);
            }
        }
        Some(shown)
    }
}

/// `written` has names and texts, and `passwords` are those that the conversion has found. If a secret would remain, all texts are empty.
pub fn files(written: &[(String, String)], passwords: BTreeSet<String>) -> Vec<SourceFile> {
    let mut texts = texts(written, passwords).unwrap_or_default().into_iter();
    written.iter().map(|(name, _)| SourceFile { name: name.as_str().into(), text: texts.next().unwrap_or_default().into() }).collect()
}

fn texts(written: &[(String, String)], mut known: BTreeSet<String>) -> Option<Vec<String>> {
    let files = written.iter().map(|(_, text)| File::read(text)).collect::<Option<Vec<_>>>()?;
    known.extend(files.iter().flat_map(|file| &file.scalars).flat_map(|scalar| scalar.literals.secret_values()));
    let distinctive = searcher(known.iter().filter(|value| is_distinctive(value)), MatchKind::Standard)?;
    let is_searched = |value: &&String| SEARCHED_LENGTHS.contains(&value.len());
    let of_values = searcher(known.iter().filter(is_searched), MatchKind::LeftmostLongest)?;
    // What looks like a secret in a comment may be prose, so it has no effect on values.
    known.extend(files.iter().flat_map(|file| file.comments.secret_values()));
    let of_comments = searcher(known.iter().filter(is_searched), MatchKind::LeftmostLongest)?;
    let is_clean = |text: &String| !text.split(HIDDEN).any(|part| distinctive.is_match(part));
    files.into_iter().map(|file| file.without_secrets(&of_values, &of_comments).filter(is_clean)).collect()
}

fn searcher<'a>(values: impl Iterator<Item = &'a String>, kind: MatchKind) -> Option<AhoCorasick> {
    AhoCorasick::builder().kind(Some(AhoCorasickKind::NoncontiguousNFA)).match_kind(kind).build(values).ok()
}

/// Reports the values of the merged files that were copied from a release without their secrets. Unused anchors do not count.
pub fn refuse_hidden(root: &Node, sources: &Sources) {
    let used = root.entries().iter().filter(|entry| entry.key == "x-pannier" || !entry.key.starts_with("x-"));
    let mut open: Vec<&Node> = used.map(|entry| &entry.node).collect();
    while let Some(node) = open.pop() {
        match &node.value {
            Value::Text(text) if text.value.contains(HIDDEN) => {
                let help = "write `${NAME}` in its place, and store the value with `pannier compose env set`";
                sources.error(node.place, format!("{HIDDEN} stands for a secret that was not stored with the file"), help);
            }
            Value::Null | Value::Text(_) => {}
            Value::List(items) => open.extend(items),
            Value::Map(entries) => open.extend(entries.iter().map(|entry| &entry.node)),
        }
    }
}
