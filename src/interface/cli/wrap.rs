//! Wraps sentences to the width of a terminal. A command stays on one line, so that it can be copied.

use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter, WrapAlgorithm};

/// The words with which a line of a shell begins.
const COMMANDS: [&str; 6] = ["pannier ", "sudo ", "export ", "curl ", "docker ", "./"];

/// Wraps the sentences and list items among the lines of `text`. Commands, quoted output and rows of tables stay as they are.
pub fn sentences(text: &str, width: Option<usize>) -> String {
    let Some(width) = width else { return text.to_owned() };
    let wrapped = |line: &str| {
        let content = line.trim_start();
        let is_item = content.starts_with("* ") || content.starts_with("- ");
        let is_aligned = if is_item { content } else { line }.contains("  ") || line.contains(" | ");
        if display_width(line) <= width || is_aligned || COMMANDS.iter().any(|command| content.starts_with(command)) {
            return line.to_owned();
        }
        let (marker, rest) = line.split_at(if is_item { line.len() - content.len() + 2 } else { 0 });
        after(marker, rest, Some(width))
    };
    text.split('\n').map(wrapped).collect::<Vec<_>>().join("\n")
}

/// `prefix` and `text`. Further lines begin below the beginning of `text`.
pub fn after(prefix: &str, text: &str, width: Option<usize>) -> String {
    let indent = display_width(prefix);
    let Some(width) = width else { return format!("{prefix}{text}") };
    let separator = format!("\n{:indent$}", "");
    format!("{prefix}{}", lines(text, width.saturating_sub(indent)).join(&separator))
}

/// A line is longer than `width` only if it has a single word or command.
pub fn lines(text: &str, width: usize) -> Vec<String> {
    let options = Options::new(width)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit)
        .word_separator(WordSeparator::Custom(words));
    textwrap::wrap(text, options).into_iter().map(Into::into).collect()
}

/// A text in backticks counts as one word, and so does a command after a colon.
fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let command = line.find(": pannier ").map_or(line.len(), |colon| colon + 2);
    let mut words = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (position, character) in line[..command].char_indices() {
        let next = position + character.len_utf8();
        if character == '`' {
            is_quoted = !is_quoted && line[next..].contains('`');
        } else if character == ' ' && !is_quoted && !line[next..].starts_with(' ') {
            words.push(Word::from(&line[start..next]));
            start = next;
        }
    }
    if start < line.len() {
        words.push(Word::from(&line[start..]));
    }
    Box::new(words.into_iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_wrap_and_commands_stay_whole() {
        for (text, expected) in [
            ("one two three four five", "one two three\nfour five"),
            ("  - one two three four", "  - one two\n    three four"),
            ("Run `pannier job stop web` now", "Run\n`pannier job stop web`\nnow"),
            ("See this list: pannier job status web", "See this list:\npannier job status web"),
            ("one ` two three four five", "one ` two\nthree four\nfive"),
            ("\x1b[31mone two three four\x1b[0m", "\x1b[31mone two three\nfour\x1b[0m"),
        ] {
            assert_eq!(sentences(text, Some(14)), expected);
            assert_eq!(sentences(text, None), text);
        }
        for kept in ["  indented output of a task", "sudo pannier install -join a", "12 | count = one two three", "ID  Name of a column\n"]
        {
            assert_eq!(sentences(kept, Some(14)), kept);
        }
    }
}
