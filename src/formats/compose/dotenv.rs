//! Reads `.env` and the files of `env_file`. Problems name a line, but never show it.

use std::path::Path;

use pannier_util::text_file;

use crate::interpolation::{self, Interpolation, Variables};
use crate::sources::{Place, Scope, Sources, join};
use crate::text::Text;
use crate::{Diagnostic, Options, Problems, ProjectVariables};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Compose,
    /// Values are taken as they are, with quotes and dollar signs.
    Raw,
    /// Like `Compose`, where there is no shell from which a name without a value could take one.
    Typed,
}

impl ProjectVariables {
    /// The entries of an env file that differ from these values, and its warnings. A reference in it may mean the shell or these values.
    ///
    /// # Errors
    /// When the file cannot be read, or has a malformed line.
    pub fn changes_in(&self, file: &Path, options: &Options) -> Result<(Self, Vec<Diagnostic>), Problems> {
        let sources = Sources::new(&options.working_directory, options.confinement.clone());
        let path = join(&options.working_directory, file);
        let mut entries = interpolation::secrets(&self.0);
        if let Some(bytes) = sources.read(&path, Place::default()) {
            read(&path, &bytes, Format::Compose, &interpolation::secrets(&options.environment), &mut entries, &sources);
        }
        if sources.has_errors() {
            return Err(sources.into_problems());
        }
        let values = entries.into_iter().map(|(name, text)| (name, text.value));
        let changes = values.filter(|(name, value)| self.0.get(name) != Some(value)).collect();
        Ok((Self(changes), sources.into_problems()))
    }

    /// The entries of a text in the format of env files. A reference in it can only mean an earlier entry.
    ///
    /// # Errors
    /// When it has a malformed line, or a reference to anything else: the value would silently lose that part.
    pub fn parse(text: &str) -> Result<Self, Problems> {
        let sources = Sources::new(Path::new("/"), None);
        let mut entries = Variables::default();
        read(Path::new("/variables"), text.as_bytes(), Format::Typed, &Variables::default(), &mut entries, &sources);
        let problems = sources.into_problems();
        if !problems.is_empty() {
            return Err(problems);
        }
        Ok(Self(entries.into_iter().map(|(name, text)| (name, text.value)).collect()))
    }
}

/// Adds the entries of a file to `read`. A reference in it means a variable of `outer`, or else an earlier entry.
pub fn read(path: &Path, bytes: &[u8], format: Format, outer: &Variables, read: &mut Variables, sources: &Sources) {
    let file = sources.add(path, "", Scope::default());
    let text = match text_file::source(bytes) {
        Ok(text) => text,
        Err(error) => return sources.error(file, error.to_string(), ""),
    };
    let (mut rest, mut next_line) = (text.as_str(), 1);
    while !rest.is_empty() {
        let place = Place { line: next_line, column: 1, ..file };
        let line = rest.split('\n').next().unwrap_or_default();
        let mut length = line.len();
        let statement = line.trim_start();
        let statement = statement.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(statement);
        let (name, written) = statement.split_once(['=', ':']).map_or((statement, None), |(name, value)| (name, Some(value)));
        let name = name.trim();
        let is_name = !name.is_empty() && name.chars().all(|letter| letter.is_alphanumeric() || "_.-[]".contains(letter));
        let value = match written {
            _ if statement.trim().is_empty() || statement.starts_with('#') => None,
            _ if !is_name => {
                sources.error(place, "this line does not begin with the name of a variable", "write `NAME=value`, or `#` before a comment");
                None
            }
            None if format == Format::Typed => {
                sources.error(place, "this line has no value", "write `NAME=value`");
                None
            }
            None => {
                sources.note_use(name);
                outer.get(name).map(|text| text.value.clone())
            }
            Some(written) if format == Format::Raw => Some(written.to_owned()),
            Some(written) => {
                let start = line.len() - written.trim_start().len();
                let known: &Variables = read;
                let interpolation = Interpolation { lookup: &|name| outer.get(name).or_else(|| known.get(name)), sources, place };
                let Some((value, end)) = value(&rest[start..], &interpolation) else {
                    return sources.error(place, format!("the quote in the value of {name} is not closed"), "close it");
                };
                length = start + end;
                Some(value)
            }
        };
        read.extend(value.map(|value| (name.to_owned(), Text::marked(&value, name, true))));
        length += usize::from(rest[length..].starts_with('\n'));
        next_line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }
}

/// The value at the beginning of `text`, and its length there. A quoted value may have several lines.
fn value(text: &str, interpolation: &Interpolation<'_>) -> Option<(String, usize)> {
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let line = text.split('\n').next().unwrap_or_default();
        return Some((interpolation.text(line.split(" #").next().unwrap_or_default().trim_end()).value, line.len()));
    };
    let mut value = String::new();
    let mut letters = text.char_indices().skip(1);
    loop {
        match letters.next()? {
            (at, letter) if letter == quote => {
                return Some((if quote == '"' { interpolation.text(&value).value } else { value }, at + 1));
            }
            (_, '\\') => match (letters.next()?.1, quote) {
                (next, _) if next == quote => value.push(quote),
                ('n', '"') => value.push('\n'),
                ('r', '"') => value.push('\r'),
                ('t', '"') => value.push('\t'),
                ('\\', '"') => value.push('\\'),
                ('$', '"') => value.push_str("$$"),
                (next, _) => value.extend(['\\', next]),
            },
            (_, letter) => value.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_variables_are_read_like_a_file_and_lose_no_part_silently() {
        let ProjectVariables(values) = ProjectVariables::parse("export A=hi # note\nB='pa$word'\nC=${A}!").unwrap();
        assert_eq!(values.values().collect::<Vec<_>>(), ["hi", "pa$word", "hi!"]);
        for text in ["B=pa$word", "only_a_secret"] {
            assert!(ProjectVariables::parse(text).is_err(), "{text}");
        }
    }
}
