//! Reads the lines of a file from the last to the first, with little memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

const BLOCK: u64 = 64 << 10;

/// A longer line is no record. It is returned in parts.
const MAX_LINE: usize = 256 << 10;

pub struct ReverseLines {
    file: File,
    /// The bytes before this position have not been read.
    position: u64,
    buffer: Vec<u8>,
}

impl ReverseLines {
    pub fn new(file: File) -> io::Result<Self> {
        Ok(Self { position: file.metadata()?.len(), file, buffer: Vec::new() })
    }

    /// `None` after the first line of the file. Lines may be empty.
    pub fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end_of_previous) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                let line = self.buffer.split_off(end_of_previous + 1);
                self.buffer.pop();
                return Ok(Some(line));
            }
            if self.position == 0 || self.buffer.len() > MAX_LINE {
                return Ok(Some(std::mem::take(&mut self.buffer)).filter(|line| !line.is_empty()));
            }
            let size = self.position.min(BLOCK);
            self.position -= size;
            let mut block = vec![0; size as usize];
            self.file.read_exact_at(&mut block, self.position)?;
            block.append(&mut self.buffer);
            self.buffer = block;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn lines_come_last_first_across_blocks() {
        let lines: Vec<String> = (0..3000).map(|number| format!("{number:099}")).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(lines.join("\n").as_bytes()).unwrap();
        let mut reader = ReverseLines::new(file).unwrap();
        let read = std::iter::from_fn(|| reader.next_line().unwrap()).map(|line| String::from_utf8(line).unwrap());
        assert!(read.eq(lines.into_iter().rev()));
    }
}
