//! What to use instead of the verbs and flags of `docker compose` that pannier does not have.

use std::ffi::OsString;

/// The error for a normalized command line that the parser has refused.
pub fn explain(argv: &[OsString]) -> Option<String> {
    let [_, noun, verb, rest @ ..] = argv else { return None };
    let verb = verb.to_str().filter(|_| noun == "compose")?;
    let advice = match verb {
        "stop" => "`pannier compose down` stops the project, and keeps its volumes",
        "start" => "`pannier compose up -d` starts the project",
        "pull" => "the node pulls images during `pannier compose up`. To get another version, change the tag in the file",
        "run" => "`pannier compose exec SERVICE COMMAND` runs a command in a running container",
        "cp" => "`pannier alloc cp` copies files, and `pannier compose ps` shows the allocations",
        "kill" => "`pannier compose down` stops the project, and `pannier alloc signal` sends a signal to one allocation",
        "top" => "`pannier compose exec SERVICE ps` lists processes, and `pannier top` shows the use of resources",
        "up" if rest.iter().any(|word| word == "--force-recreate") => {
            return Some("`up` has no --force-recreate; `pannier compose down` and then `up` make new containers".to_owned());
        }
        _ => return None,
    };
    Some(format!("there is no `compose {verb}`; {advice}"))
}
