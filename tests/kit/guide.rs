//! Reads the code blocks of a guide, in their order. With `PANNIER_BLESS`, it writes the output of their commands into the page.

use std::fs;

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/manual");
const FENCE: &str = "```";
const SECTION: &str = "\n## ";
const OUTPUT_FENCE: &str = "```output\n";

/// The longest line that a page may have.
const COLUMNS: usize = 120;

pub struct Guide {
    path: String,
    /// What has not been read yet.
    rest: String,
    /// Each text of the page that was replaced, with its value in the test.
    substitutions: Vec<(String, String)>,
    /// The lines that a reader has typed so far, without the Compose file.
    pub lines: usize,
}

impl Guide {
    pub fn open(page: &str) -> Self {
        let path = format!("{MANUAL}/{page}.md");
        let rest = fs::read_to_string(&path).expect("the page");
        Self { path, rest, substitutions: Vec::new(), lines: 0 }
    }

    /// Begins to read at the section with this heading.
    pub fn open_at(page: &str, heading: &str) -> Self {
        let mut guide = Self::open(page);
        let start = guide.rest.find(&format!("{SECTION}{heading}\n")).expect("the page has the section");
        guide.rest.drain(..start + SECTION.len());
        guide
    }

    /// Replaces a text in the rest of the page.
    pub fn substitute(&mut self, text: &str, value: &str) {
        assert!(self.rest.contains(text), "the page does not have {text:?}");
        self.rest = self.rest.replace(text, value);
        self.substitutions.push((text.to_owned(), value.to_owned()));
    }

    /// Reads on to the end of a sentence, which must come before the next block. A space in it also stands for a line break.
    pub fn says(&mut self, sentence: &str) {
        let prose = self.rest.split(FENCE).next().unwrap_or_default().replace('\n', " ");
        let start = prose.find(sentence);
        assert!(start.is_some(), "the page does not say {sentence:?} in:\n{prose}");
        self.rest.drain(..start.unwrap_or_default() + sentence.len());
    }

    /// The block that follows the sentence.
    pub fn file(&mut self, sentence: &str) -> String {
        self.says(sentence);
        let opened = self.rest.trim_start().strip_prefix(FENCE).and_then(|rest| rest.split_once('\n')).expect("a block follows");
        let (block, rest) = opened.1.split_once(FENCE).expect("the block ends");
        let (block, rest) = (block.to_owned(), rest.to_owned());
        self.rest = rest;
        block
    }

    /// Reads on to the end of the next block.
    pub fn skip_block(&mut self) {
        self.rest = self.rest.splitn(3, FENCE).nth(2).expect("a block follows").to_owned();
    }

    /// Like [`Self::file`], for lines that a reader types so many times.
    pub fn typed(&mut self, sentence: &str, times: usize) -> String {
        let block = self.file(sentence);
        assert!(!block.contains(['&', ';', '|', '`', '(']), "a line has several commands:\n{block}");
        // A backslash only wraps a line for the width of the page.
        self.lines += times * block.lines().filter(|line| !line.ends_with('\\')).count();
        block
    }

    /// Reads the next block, which shows the output of a command. The block and the real `output` must both contain `phrase`.
    ///
    /// Nothing else is compared, because ids, times and the order of lines differ between runs. With `PANNIER_BLESS`, `output` replaces
    /// the block in the page.
    pub fn shows(&mut self, output: &str, phrase: &str) {
        assert!(has_phrase(output, phrase), "the output lacks {phrase:?}:\n{output}");
        let start = self.rest.find(FENCE).expect("a block follows");
        let opened = self.rest[start..].strip_prefix(OUTPUT_FENCE).expect("the next block shows output");
        let (block, rest) = opened.split_once(FENCE).expect("the block ends");
        if std::env::var_os("PANNIER_BLESS").is_some() {
            self.record(output, rest.matches(OUTPUT_FENCE).count());
        } else {
            assert!(has_phrase(block, phrase), "{} does not show {phrase:?} (PANNIER_BLESS=1 writes the output):\n{block}", self.path);
        }
        self.rest = rest.to_owned();
    }

    /// Replaces a block of output in the file, with the page's names and addresses. `later_blocks` counts those that follow it.
    fn record(&self, output: &str, later_blocks: usize) {
        let mut text = output.to_owned();
        for (shown, value) in self.substitutions.iter().rev() {
            text = text.replace(value, shown);
        }
        let mut page = fs::read_to_string(&self.path).expect("the page");
        let (fence, _) = page.rmatch_indices(OUTPUT_FENCE).nth(later_blocks).expect("the page has the block");
        let start = fence + OUTPUT_FENCE.len();
        let end = start + page[start..].find(FENCE).expect("the block ends");
        page.replace_range(start..end, &wrap(&text));
        fs::write(&self.path, page).expect("the page is written");
    }

    pub fn has_more_blocks(&self) -> bool {
        self.rest.contains(FENCE)
    }

    pub fn section_has_more_blocks(&self) -> bool {
        self.rest.split(SECTION).next().is_some_and(|section| section.contains(FENCE))
    }
}

/// Compares words, because the widths of columns and the places of line breaks vary.
fn has_phrase(text: &str, phrase: &str) -> bool {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").contains(phrase)
}

/// Breaks each line that is too long for a page, at a space if it has one.
fn wrap(text: &str) -> String {
    let mut wrapped = String::new();
    for line in text.trim_matches('\n').lines() {
        let mut rest = line.trim_end();
        while let Some((limit, _)) = rest.char_indices().nth(COLUMNS) {
            let end = rest[..limit].rfind(' ').unwrap_or(limit);
            wrapped.push_str(rest[..end].trim_end());
            wrapped.push('\n');
            rest = rest[end..].trim_start();
        }
        wrapped.push_str(rest);
        wrapped.push('\n');
    }
    wrapped
}
