use super::*;

fn commands<'a>(command: &'a clap::Command, path: &str, found: &mut Vec<(String, &'a clap::Command)>) {
    let path = format!("{path} {}", command.get_name());
    command.get_subcommands().for_each(|subcommand| commands(subcommand, &path, found));
    found.push((path, command));
}

#[test]
fn the_command_tree_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn every_command_shows_how_to_use_it() {
    let root = Cli::command();
    let mut found = Vec::new();
    commands(&root, "", &mut found);
    for (path, command) in found {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.contains("Examples:\n  pannier "), "{path} has no examples");
        assert!(command.get_about().is_some(), "{path} does not say what it does");
    }
}

fn parse(line: &str) -> Result<Command, clap::Error> {
    let words: Vec<_> = line.split(' ').map(std::ffi::OsString::from).collect();
    let parser = compatibility::ExtraFlags::of(&Cli::command(), &words).add_to(Cli::command());
    let argv = argv::normalize(&parser, words);
    Cli::from_arg_matches(&parser.try_get_matches_from(argv)?).map(|cli| cli.command)
}

#[test]
fn no_help_names_a_version_of_pannier() {
    let root = Cli::command();
    let mut found = Vec::new();
    commands(&root, "", &mut found);
    for (path, command) in found {
        let of_flags = command.get_arguments().flat_map(|flag| [flag.get_help(), flag.get_long_help()]);
        let texts = [command.get_about(), command.get_long_about(), command.get_after_help()].into_iter().chain(of_flags);
        for text in texts.flatten().map(ToString::to_string) {
            let names_version = ["pannier 0.", "version 0.", "before 0."].into_iter().any(|words| text.contains(words));
            assert!(!names_version, "{path}: {text}");
        }
    }
}

#[test]
fn help_shows_one_of_two_flags_for_the_same_thing_and_both_work() {
    for (line, shown, hidden) in
        [("agent", "--join=a", "--retry-join=a"), ("server members", "--verbose", "--detailed"), ("compose ls", "--json", "--format=json")]
    {
        let help = parse(&format!("pannier {line} --help")).err().unwrap().to_string();
        for (flag, is_shown) in [(shown, true), (hidden, false)] {
            assert!(parse(&format!("pannier {line} {flag}")).is_ok(), "{line} {flag}");
            let name = flag.split('=').next().unwrap();
            assert_eq!(help.contains(name), is_shown, "{name} in {help}");
        }
    }
}

#[test]
fn the_parser_for_compose_equals_that_of_all_commands() {
    let mut parsers = [compose_parser(), Cli::command()];
    for line in ["", "--help", "--version", "help", "upp", "up --help", "up --wiat", "-p shop up -d -d web", "ps -t x", "env", "env list"] {
        let [own, whole] = parsers.each_mut().map(|parser| {
            let words = ["pannier", "compose"].into_iter().chain(line.split_whitespace());
            let argv = argv::normalize(parser, words.map(std::ffi::OsString::from));
            match parser.try_get_matches_from_mut(argv) {
                Ok(matches) => {
                    assert!(Cli::from_arg_matches(&matches).is_ok(), "{line}");
                    Ok(matches.subcommand_matches("compose").cloned())
                }
                Err(error) => Err(error.to_string()),
            }
        });
        assert_eq!(own, whole, "{line}");
    }
}

#[test]
fn everyday_lines_are_understood() {
    for line in [
        "nomad job run -detach -check-index 0 -var a=b -address=http://x:1 f.hcl",
        "nomad job run -output -json -",
        "nomad plan -diff=false -json-output f.hcl",
        "nomad job status -json",
        "nomad job stop -purge -detach=true a b",
        "nomad job scale web 3",
        "nomad job scale web front 3",
        "nomad job history -p -full -version 3 web",
        "nomad job scale -check-index 7 web 3",
        "nomad job scaling-events web",
        "nomad job status -token -znh-JeyS web",
        "nomad job restart -group a -batch-size 2 -batch-wait 10s -yes web",
        "nomad stop -yes web",
        "pannier compose -f a.yaml -p up -address http://x:1 logs -f --tail 5 web",
        "pannier compose up -d -f a.yaml -wait",
        "pannier compose -p shop exec -T db ls -la",
        "nomad start web",
        "pannier batch run -image alpine -env A=b -secret T=p:k -volume v:/v:ro -max-running 2 -json -- sh -c true",
        "pannier batch run -job encode -input dir -detach",
        "pannier batch results -follow -json -download out batch-0a",
        "nomad alloc logs -stderr -f -tail -n 10 abc web",
        "nomad logs -job web",
        "nomad alloc checks -verbose -json abc",
        "nomad alloc exec -i=false -t=false -task web abc ls -la",
        "nomad alloc exec -it -e ! -job web sh -c exit",
        "nomad exec abc -- ls -la",
        "nomad alloc fs -stat abc alloc/logs",
        "nomad alloc signal -s HUP abc",
        "nomad alloc-status -stats abc",
        "nomad node-status -allocs -filter x",
        "nomad server-members",
        "nomad agent-info -json",
        "nomad node status -self -verbose",
        "nomad node drain -enable -deadline 10m -ignore-system -yes abc",
        "nomad node drain -enable -force -detach -self",
        "nomad node drain -disable -keep-ineligible abc",
        "nomad node drain -monitor abc",
        "nomad node eligibility -disable -self",
        "nomad node pool apply -json -",
        "nomad node pool init -json",
        "nomad node pool list -filter a -per-page 2 -page-token b",
        "nomad node pool nodes -verbose gpu",
        "nomad node pool jobs -namespace=* gpu",
        "nomad job dispatch -meta a=b -meta c=d -detach job -",
        "nomad job periodic force -detach job",
        "nomad eval list -json -filter x -per-page 5 -page-token 7.a",
        "nomad operator scheduler get-config",
        "nomad operator scheduler set-config -scheduler-algorithm spread -memory-oversubscription -preempt-service-scheduler=false",
        "nomad server members -detailed",
        "nomad operator autopilot health -json",
        "nomad operator raft remove-peer -peer-address=10.0.0.1:4647",
        "nomad operator raft transfer-leadership -peer-id 7",
        "nomad operator snapshot save -stale backup.snap",
        "nomad operator api -X PUT -d {} -H A:b -v /v1/jobs",
        "nomad monitor -log-level=DEBUG",
        "nomad status",
        "nomad system gc -namespace=*",
        "nomad agent -dev",
        "nomad fmt -check -recursive -list=false a b",
        "nomad job schema -completion",
        "nomad job promote -group web web",
        "nomad job revert web 3",
        "nomad job deployments -latest web",
        "nomad deployment list -json -filter x",
        "nomad deployment status -monitor 0a1b",
        "nomad deployment promote -group a -group=b -detach 0a1b",
        "nomad deployment fail 0a1b",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
    for line in ["nomad node eligibility abc", "nomad node drain -enable -disable abc", "nomad node drain -enable"] {
        assert!(parse(line).is_err(), "{line}");
    }
    for line in ["nomad job run", "nomad bogus", "nomad job run -bogus f", "nomad logs -stdout -stderr a"] {
        assert!(parse(line).is_err(), "{line}");
    }
    let Err(error) = parse("nomad job run -bogus f") else { panic!("an unknown flag was accepted") };
    assert!(error.to_string().contains("'--bogus'"), "{error}");
}

/// In `fmt`, `-diff` is a switch, so `-diff=false` is removed. In `plan`, it has a value and must be kept.
#[test]
fn flags_with_the_same_name_are_parsed_per_command() {
    let argv = argv::normalize(&Cli::command(), "nomad plan -diff=false f.hcl".split(' ').map(Into::into));
    let matches = Cli::command().try_get_matches_from(argv).unwrap();
    assert!(!matches.subcommand_matches("plan").unwrap().get_flag("diff"));
}

/// These flags occur in unit files and images written for Nomad.
#[test]
fn flags_of_nomads_agent_are_understood() {
    let line =
        "nomad agent -dev-connect -acl-enabled -network-interface=eth0 -alloc-dir /a -state-dir=/b -rejoin=true -vault-enabled=false";
    let Ok(Command::Agent(args)) = parse(line) else { panic!("{line}") };
    assert!(args.dev && args.acl_enabled && args.ignored_switches);
    assert_eq!((args.network_interface.as_deref(), args.ignored.len()), (Some("eth0"), 2));
}

#[test]
fn agent_arguments_are_gathered() {
    let line = "pannier agent -server -client -config a.hcl -config=b -http-port 5646 -servers=x:1,y:2 -bootstrap-expect=1 -dc dc2";
    let Ok(Command::Agent(args)) = parse(line) else { panic!("{line}") };
    let expected = AgentArgs {
        server: true,
        client: true,
        config: vec!["a.hcl".into(), "b".into()],
        http_port: Some(5646),
        servers: vec!["x:1".into(), "y:2".into()],
        bootstrap_expect: Some(1),
        dc: Some("dc2".into()),
        ..Default::default()
    };
    assert_eq!(*args, expected);
}
