//! Checks that the manual and the help describe the present version. What differs from earlier ones belongs in `changelog.md`.

use clap::CommandFactory as _;

use crate::Cli;
use pannier_manual::PAGES;

/// These pages name versions as the origin of an upgrade or of a measurement.
const PAGES_WITH_VERSIONS: [&str; 3] = ["changelog", "upgrades", "measurements"];

/// A number such as 0.17 is a version after these words, unless a unit follows.
const WORDS_BEFORE_VERSIONS: [&str; 11] = ["pannier", "version", "release", "before", "since", "until", "than", "from", "of", "in", "to"];

const UNITS: [&str; 12] = ["s", "ms", "seconds", "%", "kb", "mb", "gb", "mib", "gib", "cpu", "cpus", "cores"];

fn is_version(word: &str) -> bool {
    matches!(word, "0.1" | "0.3" | "0.8" | "0.16" | "0.17" | "0.18")
}

/// The passages of a text that refer to a certain version of pannier, or to earlier ones.
fn references_to_versions(text: &str) -> Vec<String> {
    let lower_case = text.to_lowercase();
    let mut words: Vec<&str> = lower_case.split_whitespace().map(|word| word.trim_matches(['.', ',', ';', ':', '(', ')', '*'])).collect();
    // The last word needs a successor.
    words.push("");
    let refers_to_version = |passage: &&[&str]| match **passage {
        ["earlier" | "older", "pannier", _] | ["versions", "of", "pannier"] => true,
        [before, word, after] => WORDS_BEFORE_VERSIONS.contains(&before) && is_version(word) && !UNITS.contains(&after),
        _ => false,
    };
    words.windows(3).filter(refers_to_version).map(|passage| passage.join(" ")).collect()
}

fn assert_describes_present(name: &str, text: &str) {
    let passages = references_to_versions(text);
    assert!(passages.is_empty(), "{name} refers to a version of pannier, which only the changelog should do: {passages:?}");
}

fn check_help(path: &str, command: &clap::Command) {
    let descriptions = [command.get_about(), command.get_long_about(), command.get_after_help(), command.get_after_long_help()];
    let flags = command.get_arguments().flat_map(|flag| [flag.get_help(), flag.get_long_help()]);
    for text in descriptions.into_iter().chain(flags).flatten() {
        assert_describes_present(path, &text.to_string());
    }
    for subcommand in command.get_subcommands() {
        check_help(&format!("{path} {}", subcommand.get_name()), subcommand);
    }
}

#[test]
fn no_other_page_tells_what_an_earlier_version_did() {
    for page in PAGES.iter().filter(|page| !PAGES_WITH_VERSIONS.contains(&page.name)) {
        assert_describes_present(page.name, &page.text());
    }
}

#[test]
fn no_help_tells_what_an_earlier_version_did() {
    check_help("pannier", &Cli::command());
}

#[test]
fn versions_are_told_from_other_numbers() {
    assert_eq!(references_to_versions("A node of\n0.16 ignores it."), ["of 0.16 ignores"]);
    assert_eq!(references_to_versions("It was open before 0.18.").len(), 1);
    assert_eq!(references_to_versions("Earlier versions of pannier kept it.").len(), 1);
    assert!(references_to_versions("It starts in 0.3 s, with a share of 0.25, from an earlier version of the job.").is_empty());
}
