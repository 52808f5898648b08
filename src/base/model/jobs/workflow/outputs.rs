//! Outputs: variables that a task writes to the file `$PANNIER_OUTPUT`, for later steps.

use std::collections::BTreeMap;

use crate::Text;
use crate::copy_on_write::CopyOnWrite;

pub type Variables = CopyOnWrite<BTreeMap<Text, Text>>;

/// Size limit of the outputs of one instance, in bytes.
pub const MAX_OUTPUTS: usize = 16 * 1024;

/// Size limit of the outputs that one step gets from all steps before it, in bytes.
pub const MAX_INPUTS: usize = 64 * 1024;

/// Why the outputs of an instance are refused. The messages quote nothing, because outputs may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputError {
    TooLarge,
    Unreadable,
    /// With the number of the line, from 1.
    BadLine(usize),
    ReservedName(usize),
}

impl OutputError {
    pub fn message(self) -> String {
        match self {
            Self::TooLarge => "$PANNIER_OUTPUT has more than 16 KiB; pass large data through a volume".to_owned(),
            Self::Unreadable => "$PANNIER_OUTPUT must be a regular file with UTF-8 text".to_owned(),
            Self::BadLine(line) => {
                format!("Line {line} of $PANNIER_OUTPUT must be KEY=value, with a key of letters, digits and underscores")
            }
            Self::ReservedName(line) => format!("The key in line {line} of $PANNIER_OUTPUT must not begin with NOMAD_ or PANNIER_"),
        }
    }
}

/// Reads `KEY=value` lines. The value is the rest of the line as it is. Empty lines and comments are skipped, and a later line wins.
pub fn parse(text: &str) -> Result<Variables, OutputError> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#')) {
        let (key, value) = line.split_once('=').ok_or(OutputError::BadLine(number))?;
        let is_name = key.starts_with(|c: char| !c.is_ascii_digit()) && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || value.contains('\0') {
            return Err(OutputError::BadLine(number));
        }
        if key.starts_with("NOMAD_") || key.starts_with("PANNIER_") {
            return Err(OutputError::ReservedName(number));
        }
        variables.insert(Text::from(key), Text::from(value));
    }
    Ok(variables.into())
}

/// Adds `newer` to `variables`. Variables that are too large already stay as they are, which bounds their size.
pub fn merge(variables: &mut Variables, newer: &Variables) {
    if variables.is_empty() {
        *variables = newer.clone();
    } else if !newer.is_empty() && !newer.is_shared_with(variables) && !is_too_large(variables) {
        variables.extend(newer.iter().map(|(key, value)| (key.clone(), value.clone())));
    }
}

/// Whether they exceed [`MAX_INPUTS`].
pub fn is_too_large(variables: &Variables) -> bool {
    variables.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_INPUTS
}

#[cfg(test)]
mod tests {
    use crate::workflow::outputs::*;

    #[test]
    fn reads_lines_and_refuses_others() {
        let read = parse("A=1\n\n# note\nB_2= x=\"y\" \r\nA=\n").unwrap();
        assert_eq!(read.iter().map(|(key, value)| (&**key, &**value)).collect::<Vec<_>>(), [("A", ""), ("B_2", " x=\"y\" ")]);
        for bad in ["A", "=1", "1A=1", "A B=1", "A=\0"] {
            assert_eq!(parse(bad), Err(OutputError::BadLine(1)), "{bad:?}");
        }
        assert_eq!(parse("\nNOMAD_TOKEN=x"), Err(OutputError::ReservedName(2)));
    }
}
