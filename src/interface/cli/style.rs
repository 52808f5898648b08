//! Colours the output on a terminal, unless the user has disabled this.

use crate::terminal::Stream;

/// The meaning of a text, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paint {
    Plain,
    Bold,
    Good,
    Waiting,
    Bad,
    /// One of several items, which get different colours.
    Name(usize),
}

impl Paint {
    fn code(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Bold => "1",
            Self::Good => "32",
            Self::Waiting => "33",
            Self::Bad => "31",
            // Colours that are readable on light and on dark terminals. Red is only for errors.
            Self::Name(number) => ["36", "35", "32", "34", "33"][number % 5],
        }
    }

    /// The paint for a status word of a job, node, allocation, evaluation, deployment, task or server.
    pub fn for_status(status: &str) -> Self {
        match status {
            "running" | "ready" | "successful" | "alive" | "eligible" | "passing" | "valid" | "succeeded" | "synced" | "updated"
            | "healthy" => Self::Good,
            "pending" | "starting" | "blocked" | "initializing" | "paused" | "unknown" | "draining" | "leaving" | "suspect" | "warning"
            | "waiting" | "drifted" | "reverted" | "orphaned" | "missing" | "held" | "away" | "queued" | "waiting for data" => {
                Self::Waiting
            }
            "failed" | "restarting" | "unhealthy" | "unplaced" | "lost" | "down" | "disconnected" | "ineligible" | "critical"
            | "expired" | "unavailable" | "unreachable" | "suspended" | "failing" | "offline" => Self::Bad,
            _ => Self::Plain,
        }
    }
}

/// How standard output is shown.
#[derive(Debug, Clone, Copy, Default)]
pub struct Style {
    pub has_colour: bool,
    /// See [`Stream::width`].
    pub width: Option<usize>,
}

impl Style {
    /// Without colours, and with lines of any length.
    pub const PLAIN: Self = Self { has_colour: false, width: None };

    pub fn of_output() -> Self {
        Self { has_colour: Stream::Output.has_colour(), width: Stream::Output.width() }
    }

    pub fn paint(self, paint: Paint, text: &str) -> String {
        if self.has_colour && paint != Paint::Plain && !text.is_empty() {
            format!("\x1b[{}m{text}\x1b[0m", paint.code())
        } else {
            text.to_owned()
        }
    }

    pub fn bold(self, text: &str) -> String {
        self.paint(Paint::Bold, text)
    }
}

/// Replaces control characters, so that text from other sources cannot control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(printable("a\x1b[2Jb\nc"), "a [2Jb c");
    }
}
