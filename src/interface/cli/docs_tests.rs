//! Checks that the jobs and commands in the manual and the README are valid.

use clap::CommandFactory as _;
use clap::error::ErrorKind;

use super::*;
use crate::{Cli, argv};
use pannier_jobspec::VariableSources;
use pannier_jobspec::schema::reference;

const README: &str = include_str!("../../../README.md");
const CONTRIBUTING: &str = include_str!("../../CONTRIBUTING.md");

/// The texts that are checked, with their names.
fn texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    PAGES.iter().map(|page| (page.name, &*page.text().leak())).chain([("README", README), ("CONTRIBUTING", CONTRIBUTING)])
}

/// The code blocks of a language, each with the number of its first line.
fn blocks(text: &str, language: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let Some(opened) = line.trim_start().strip_prefix("```") else { continue };
        let block: Vec<&str> = lines.by_ref().map(|(line, _)| line).take_while(|line| !line.trim_start().starts_with("```")).collect();
        if opened == language {
            found.push((number + 1, block.join("\n")));
        }
    }
    found
}

/// The pannier commands in a shell script, each split into words.
fn commands(script: &str) -> Vec<Vec<String>> {
    let mut found: Vec<Vec<String>> = Vec::new();
    for line in script.replace("\\\n", " ").lines() {
        let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
        let mut end_command = |words: &mut Vec<String>| {
            let command: Vec<String> = words.drain(..).skip_while(|word| word == "sudo").collect();
            if command.first().is_some_and(|word| word == "pannier" || word == "./pannier") {
                found.push(command);
            }
        };
        for letter in line.chars().chain([' ']) {
            match (quote, letter) {
                (Some(open), _) if open == letter => quote = None,
                (None, '\'' | '"') => quote = Some(letter),
                (None, '#') if word.is_empty() => break,
                (None, ' ' | '|' | '&' | ';' | '<' | '>' | '(' | ')') => {
                    if !word.is_empty() {
                        words.push(std::mem::take(&mut word));
                    }
                    if letter != ' ' {
                        end_command(&mut words);
                    }
                }
                _ => word.push(letter),
            }
        }
        end_command(&mut words);
    }
    found
}

/// Building the tree of commands takes most of the time of a parse, so all parses share it.
fn parser() -> impl FnMut(&[String]) -> Result<(), clap::Error> {
    let definition = Cli::command();
    let mut command = definition.clone();
    move |words| {
        let argv = argv::normalize(&definition, words.iter().map(Into::into));
        command.try_get_matches_from_mut(argv).map(drop)
    }
}

#[test]
fn the_readme_is_short_and_shows_the_first_example() {
    assert!(README.lines().count() < 150);
    assert!(README.contains(include_str!("../../../jobspecs/hello.nomad.hcl")));
}

#[test]
fn jobs_in_the_manual_are_valid() {
    let mut count = 0;
    for (name, text) in texts() {
        for (line, source) in blocks(text, "hcl") {
            if !source.lines().any(|line| line.starts_with("job \"")) {
                continue;
            }
            count += 1;
            let at = format!("{name}.md:{line}");
            let parsed = pannier_jobspec::parse_hcl(&source, &at, &VariableSources::default());
            let parsed = parsed.unwrap_or_else(|problems| panic!("{}", problems[0].render(false)));
            let problems = [parsed.warnings.clone(), parsed.locate(&pannier_jobspec::validate(&parsed.job))].concat();
            assert!(problems.is_empty(), "{at}: {}", problems[0].render(false));
        }
    }
    assert!(count >= 5, "only {count} jobs were found");
}

#[test]
fn commands_in_the_manual_exist() {
    let mut parse = parser();
    let mut count = 0;
    for (name, text) in texts() {
        for (line, script) in blocks(text, "sh") {
            for words in commands(&script) {
                count += 1;
                parse(&words).unwrap_or_else(|error| panic!("{name}.md:{line}: {}: {error}", words.join(" ")));
            }
        }
        // Commands in inline code may omit arguments.
        for span in text.split('`').skip(1).step_by(2).filter(|span| span.starts_with("pannier ") && !span.contains('\n')) {
            let words = commands(span);
            let Err(error) = parse(&words[0]) else { continue };
            let incomplete = [
                ErrorKind::MissingRequiredArgument,
                ErrorKind::MissingSubcommand,
                ErrorKind::DisplayHelp,
                ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
            ];
            assert!(incomplete.contains(&error.kind()), "{name}.md: {span}: {error}");
        }
    }
    assert!(count >= 20, "only {count} commands were found");
}

#[test]
fn shell_lines_are_split_into_commands() {
    let script = "cat a | pannier job run -var 'a=b c' - > x # pannier no\nX=$(pannier var get a) && pannier \\\n  status\nsystemctl restart pannier";
    let expected = [vec!["pannier", "job", "run", "-var", "a=b c", "-"], vec!["pannier", "var", "get", "a"], vec!["pannier", "status"]];
    assert_eq!(commands(script), expected);
}

#[test]
fn the_contents_name_every_page() {
    let contents = contents();
    assert!(PAGES.iter().all(|page| contents.contains(&page.title())), "{contents}");
    for page in PAGES.iter().filter(|page| page.name != "commands") {
        assert!(README.contains(&format!("(src/manual/{}.md)", page.name)), "the README does not link to {}", page.name);
    }
}

#[test]
fn words_that_name_no_page_show_the_best_section() {
    assert!(look_up("jobs").unwrap().starts_with("# Jobs"));
    let result = look_up("stop a job").unwrap();
    assert!(result.contains("From `pannier docs jobs`") && result.contains("pannier job stop"), "{result}");
    assert!(result.contains("\n## More results\n\n- "), "{result}");
    assert!(look_up("jbos").unwrap_err().to_string().contains("similar pages:\n  jobs "));
}

#[test]
fn the_job_reference_is_up_to_date() {
    let (name, page) = (reference::NAME, reference::page());
    let path = format!("{}/../../manual/{name}.md", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("PANNIER_BLESS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "src/manual/{name}.md is out of date (PANNIER_BLESS=1 writes it)");
}
