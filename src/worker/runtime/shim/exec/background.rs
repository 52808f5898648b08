//! Marks a command whose background processes outlive its session, as in Docker.
//!
//! The mark is a variable named [`DETACHED`], so a node of an earlier release still runs the command.
//!
//! What `exec` or `post_start` leaves in the background runs until the container ends, and its output is discarded. Its parent in the
//! container is `(reaper)`, so the service's own process never sees its end.

use pannier_util::builtin::{Adjusted, DETACHED};

pub fn mark(argv: &mut Vec<String>) {
    let mut adjusted = Adjusted::parse(argv).unwrap_or_else(|| Adjusted { command: argv.clone(), ..Adjusted::default() });
    adjusted.env.insert(DETACHED.to_owned(), String::new());
    *argv = adjusted.to_command();
}

/// Returns whether the command had the mark.
pub(super) fn take_mark(argv: &mut Vec<String>) -> bool {
    let Some(mut adjusted) = Adjusted::parse(argv) else { return false };
    let is_marked = adjusted.env.remove(DETACHED).is_some();
    if is_marked {
        *argv = adjusted.to_command();
    }
    is_marked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_does_not_reach_the_command() {
        for user in [None, Some("app".to_owned())] {
            let original = Adjusted { user, command: vec!["id".to_owned()], ..Adjusted::default() }.to_command();
            let mut argv = original.clone();
            assert!(!take_mark(&mut argv));
            mark(&mut argv);
            assert!(take_mark(&mut argv));
            assert_eq!(argv, original);
        }
    }
}
