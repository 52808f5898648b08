//! Commands that a node runs inside a task without any program of the task's image. They are started like other commands of `alloc exec`,
//! under a reserved path, and have exactly the task's user, files, network and limits.

use std::net::IpAddr;

/// The directory of the reserved paths. Earlier releases report that the program does not exist.
pub const DIRECTORY: &str = "/.pannier/";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Builtin {
    /// Connects standard input and output with a TCP port: on loopback, or else at `address`.
    Connect { port: u16, address: Option<IpAddr> },
    /// Prints a file or directory as a `file_stream`.
    Get { source: String },
    /// Reads a `file_stream` into `file_stream::place`, and prints the number of changes.
    Put { destination: String, name: String },
}

impl Builtin {
    pub fn to_command(&self) -> Vec<String> {
        let (verb, arguments) = match self {
            Self::Connect { port, address } => ("connect", vec![port.to_string(), address.map(|ip| ip.to_string()).unwrap_or_default()]),
            Self::Get { source } => ("get", vec![source.clone()]),
            Self::Put { destination, name } => ("put", vec![destination.clone(), name.clone()]),
        };
        std::iter::once(format!("{DIRECTORY}{verb}")).chain(arguments).collect()
    }

    /// `None` for every other command.
    pub fn parse(command: &[String]) -> Option<Self> {
        let (program, arguments) = command.split_first()?;
        match (program.strip_prefix(DIRECTORY)?, arguments) {
            ("connect", [port, address]) => Some(Self::Connect { port: port.parse().ok()?, address: address.parse().ok() }),
            ("get", [source]) => Some(Self::Get { source: source.clone() }),
            ("put", [destination, name]) => Some(Self::Put { destination: destination.clone(), name: name.clone() }),
            _ => None,
        }
    }
}
