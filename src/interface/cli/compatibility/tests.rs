use clap::CommandFactory as _;

use super::*;
use crate::Cli;

fn words(line: &str) -> Vec<OsString> {
    format!("nomad {line}").split(' ').map(OsString::from).collect()
}

fn apply(line: &str) -> anyhow::Result<Option<PageRequest>> {
    let extra = ExtraFlags::of(&Cli::command(), &words(line));
    let parser = extra.add_to(Cli::command());
    let argv = argv::normalize(&parser, words(line));
    extra.apply(&parser.try_get_matches_from(argv)?)
}

#[test]
fn flags_of_the_table_belong_to_verbs_that_lack_them() {
    let root = Cli::command();
    for (verbs, names, _) in table::FLAGS {
        for verb in verbs.split(',') {
            let command = verb.split(' ').try_fold(&root, |command, word| command.find_subcommand(word));
            let command = command.unwrap_or_else(|| panic!("there is no `{verb}`"));
            for name in names.split(' ') {
                assert!(command.get_arguments().all(|flag| flag.get_long() != Some(name.trim_end_matches('='))), "{verb} has -{name}");
            }
        }
    }
}

#[test]
fn verbs_of_the_table_hide_no_command() {
    let root = Cli::command();
    let exists = |verb: &str| verb.split(' ').try_fold(&root, |command, word| command.find_subcommand(word)).is_some();
    for (names, verb) in table::VERBS {
        assert!(!names.split(',').any(exists), "{names}");
        if let Verb::Alias(other) = verb {
            assert!(exists(other), "{other}");
        }
    }
}

#[test]
fn an_alias_keeps_its_arguments() {
    let mut argv = words("action -job web action");
    assert!(handle_verb(&mut argv).is_none());
    assert_eq!(argv, words("job action -job web action"));
    for line in ["job status tls", "monitor", "volume status snapshot"] {
        let mut argv = words(line);
        assert!(handle_verb(&mut argv).is_none() && argv == words(line), "{line}");
    }
}

#[test]
fn a_flag_counts_only_where_it_is_turned_on() {
    assert!(apply("operator snapshot save -redact a.snap").is_err_and(|error| error.to_string().starts_with("-redact is not supported")));
    assert!(apply("operator snapshot save -redact=false a.snap").is_ok());
    assert!(apply("operator snapshot save -- -redact").is_ok());
    assert!(apply("job stop -redact web").is_err_and(|error| error.to_string().contains("unexpected argument")));
    assert!(apply("job run -vault-token x -consul-token=y a.hcl").is_ok() && apply("job run -hcl1 a.hcl").is_err());
    assert!(apply("job status -token -ui web").unwrap().is_none());
    assert_eq!(apply("alloc-status -ui 0a1b").unwrap().unwrap().argument, "0a1b");
    assert_eq!(apply("deployment status -wait 2s -ui 0a1b").unwrap().unwrap().argument, "0a1b");
}
