//! Finds the sections of the manual that answer a few words. The ranking is Okapi BM25, in which a heading counts more than the text.

use crate::{COMMANDS, PAGES, Page};

const MAX_RESULTS: usize = 10;
/// A section is left out if its score is below this share of the best one.
const MIN_SHARE_OF_BEST: f64 = 0.5;
/// A word in the heading counts like a word that the text repeats very often.
const HEADING_WEIGHT: f64 = 1.0;
/// A longer word may be another form of the term, or another word: "logging" or "login" for "log".
const PREFIX_WEIGHT: f64 = 0.3;
/// A reference has many short sections, but a guide has the example.
const REFERENCE_WEIGHT: f64 = 0.7;
/// How quickly repetitions of a word stop to count. BM25 calls this k1, and the value is the usual one.
const SATURATION: f64 = 1.2;
/// How much a long section is penalised. BM25 calls this b, and the value is the usual one.
const LENGTH_PENALTY: f64 = 0.75;
/// Each word is compared with the whole manual, so the rest of a longer query is not used.
const MAX_TERMS: usize = 20;
/// Questions have these words, but their answers do not.
const STOP_WORDS: [&str; 16] = ["a", "an", "the", "to", "of", "in", "on", "is", "it", "i", "my", "do", "does", "can", "how", "what"];

/// A heading, and the text up to the next one.
#[derive(Debug, PartialEq, Eq)]
pub struct Section {
    pub page: &'static Page,
    pub heading: String,
    /// Markdown, without the heading.
    pub text: String,
}

/// The sections that fit the query best, the best one first. A word also matches longer words that begin with it.
pub fn search(query: &str) -> Vec<Section> {
    rank(PAGES.iter().flat_map(|page| split(page, &page.text())).collect(), query)
}

fn split(page: &'static Page, markdown: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut is_code = false;
    for line in markdown.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if line.starts_with('#') && !is_code {
            sections.push(Section { page, heading: line.trim_start_matches('#').trim().to_owned(), text: String::new() });
        } else if let Some(section) = sections.last_mut() {
            section.text.push_str(line);
            section.text.push('\n');
        }
    }
    sections.retain(|section| !section.text.trim().is_empty());
    sections
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty() && !STOP_WORDS.contains(word))
}

/// How often a text has each term of the query.
struct Counts {
    of_terms: Vec<f64>,
    words: f64,
}

impl Counts {
    fn of(text: &str, terms: &[&str]) -> Self {
        let mut counts = Self { of_terms: vec![0.0; terms.len()], words: 0.0 };
        for word in words(&text.to_lowercase()) {
            counts.words += 1.0;
            for (count, term) in counts.of_terms.iter_mut().zip(terms) {
                if singular(word) == *term {
                    *count += 1.0;
                } else if word.starts_with(term) {
                    *count += PREFIX_WEIGHT;
                }
            }
        }
        counts
    }
}

fn singular(word: &str) -> &str {
    word.strip_suffix('s').filter(|stem| stem.len() >= 3).unwrap_or(word)
}

fn rank(sections: Vec<Section>, query: &str) -> Vec<Section> {
    let query = query.to_lowercase();
    let terms: Vec<&str> = words(&query).map(singular).take(MAX_TERMS).collect();
    let headings: Vec<Counts> = sections.iter().map(|section| Counts::of(&section.heading, &terms)).collect();
    let texts: Vec<Counts> = sections.iter().map(|section| Counts::of(&section.text, &terms)).collect();
    let mut ranked: Vec<(f64, Section)> = scores(&headings, &texts, terms.len()).into_iter().zip(sections).collect();
    for (score, _) in ranked.iter_mut().filter(|(_, section)| section.page.topic == COMMANDS.topic) {
        *score *= REFERENCE_WEIGHT;
    }
    ranked.sort_by(|first, second| second.0.total_cmp(&first.0));
    let best = ranked.first().map_or(0.0, |(score, _)| *score);
    ranked.retain(|(score, _)| *score > best * MIN_SHARE_OF_BEST);
    ranked.into_iter().take(MAX_RESULTS).map(|(_, section)| section).collect()
}

fn scores(headings: &[Counts], texts: &[Counts], terms: usize) -> Vec<f64> {
    let sections = texts.len() as f64;
    let average_words = texts.iter().map(|text| text.words).sum::<f64>() / sections;
    let mut scores = vec![0.0; texts.len()];
    for term in 0..terms {
        let with_term = texts.iter().filter(|text| text.of_terms[term] > 0.0).count() as f64;
        let rarity = ((sections - with_term + 0.5) / (with_term + 0.5)).ln_1p();
        for (score, (heading, text)) in scores.iter_mut().zip(headings.iter().zip(texts)) {
            let length = 1.0 - LENGTH_PENALTY + LENGTH_PENALTY * text.words / average_words;
            let in_text = text.of_terms[term] / (text.of_terms[term] + SATURATION * length);
            // A heading that has few other words is more likely about the query.
            let in_heading = (heading.of_terms[term].min(1.0) / heading.words.max(1.0)).sqrt();
            *score += rarity * (in_text + HEADING_WEIGHT * in_heading);
        }
    }
    // One rare word must not outweigh all the others, so a score counts with the share of the terms that the section has.
    for (score, (heading, text)) in scores.iter_mut().zip(headings.iter().zip(texts)) {
        let present = (0..terms).filter(|term| heading.of_terms[*term] + text.of_terms[*term] > 0.0).count();
        *score *= present as f64 / terms.max(1) as f64;
    }
    scores
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Jobs\n\nA job has groups. Each job runs until you stop it.\n\n\
        ## Stop a job\n\n```sh\n# the same as a purge\npannier job stop\n```\n\n\
        ## Without text\n\n## Volumes\n\nA volume outlives its job.\n";

    fn headings(query: &str) -> Vec<String> {
        rank(split(&PAGES[0], PAGE), query).into_iter().map(|section| section.heading).collect()
    }

    #[test]
    fn a_comment_in_an_example_is_no_heading() {
        let sections = split(&PAGES[0], PAGE);
        assert_eq!(sections.iter().map(|section| &section.heading).collect::<Vec<_>>(), ["Jobs", "Stop a job", "Volumes"]);
        assert!(sections[1].text.contains("# the same as a purge\npannier job stop\n"));
    }

    #[test]
    fn the_best_section_is_first_and_poor_ones_are_left_out() {
        assert_eq!(headings("How do I stop my jobs?")[0], "Stop a job");
        assert_eq!(headings("job VOLUME"), ["Volumes"]);
        assert_eq!(headings("outliv"), ["Volumes"]);
    }

    #[test]
    fn unknown_and_empty_queries_find_nothing() {
        for query in ["xyzzy", "", "how do I", "#"] {
            assert_eq!(headings(query), [""; 0], "{query}");
        }
    }

    #[test]
    fn everyday_words_lead_to_the_page_of_their_topic() {
        for (query, page) in [
            ("stop a job", "jobs"),
            ("roll back", "releases"),
            ("restore a volume", "backup"),
            ("drain a node", "cluster"),
            ("single sign-on", "access"),
            ("how do I see logs", "logs"),
            ("quotas", "namespaces"),
            ("vault", "variables"),
            ("glossary", "concepts"),
        ] {
            let found = search(query);
            assert_eq!(found[0].page.name, page, "{query}: {:?}", found.iter().map(|section| &section.heading).collect::<Vec<_>>());
        }
    }
}
