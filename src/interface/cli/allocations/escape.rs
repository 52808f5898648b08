//! Ends an interactive session, in which all keys go to a task, when the user types `~.` at the beginning of a line.

/// The effect of typed bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Typed {
    /// Send these bytes to the task.
    pub bytes: Vec<u8>,
    /// End the session.
    pub ends_session: bool,
}

/// Searches the input for the escape character. The character is sent if it is typed twice, or if no dot follows.
pub struct Escape {
    character: Option<u8>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    LineBegins,
    Within,
    /// The escape character was typed, but has not been sent.
    Escaped,
}

impl Escape {
    /// `None` disables the escape character.
    pub fn new(character: Option<u8>) -> Self {
        Self { character, state: State::LineBegins }
    }

    pub fn take(&mut self, typed: &[u8]) -> Typed {
        let mut bytes = Vec::with_capacity(typed.len() + 1);
        for byte in typed {
            let is_escape = Some(*byte) == self.character;
            match self.state {
                State::LineBegins if is_escape => {
                    self.state = State::Escaped;
                    continue;
                }
                State::Escaped if *byte == b'.' => return Typed { bytes, ends_session: true },
                State::Escaped if !is_escape => bytes.extend(self.character),
                _ => {}
            }
            bytes.push(*byte);
            self.state = if matches!(byte, b'\r' | b'\n') { State::LineBegins } else { State::Within };
        }
        Typed { bytes, ends_session: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(typed: &str) -> (String, bool) {
        let mut escape = Escape::new(Some(b'~'));
        let mut all = Vec::new();
        for byte in typed.bytes() {
            let Typed { bytes, ends_session } = escape.take(&[byte]);
            all.extend(bytes);
            if ends_session {
                return (String::from_utf8(all).unwrap(), true);
            }
        }
        assert_eq!(Escape::new(Some(b'~')).take(typed.as_bytes()).bytes, all);
        (String::from_utf8(all).unwrap(), false)
    }

    #[test]
    fn escape_and_dot_at_line_start_end_the_session() {
        for (typed, expected, ends_session) in [
            ("~.", "", true),
            ("ls\r~.x", "ls\r", true),
            ("cd ~.\r", "cd ~.\r", false),
            ("~/bin\r", "~/bin\r", false),
            ("~~.\r", "~.\r", false),
        ] {
            assert_eq!(sent(typed), (expected.to_owned(), ends_session), "{typed:?}");
        }
        assert_eq!(Escape::new(None).take(b"~."), Typed { bytes: b"~.".to_vec(), ends_session: false });
    }
}
