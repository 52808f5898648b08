//! Reduces the memory of an idle shim or agent. Its start touches megabytes of code that are not needed to wait, and every page fault also
//! maps the surrounding pages. An idle process unmaps them. They stay in the page cache until the kernel needs the memory.
#![allow(unsafe_code)] // nix offers madvise only with an extra feature, and also as an unsafe function.

use std::fs;
use std::ops::Range;

use nix::libc;

/// Unmaps the pages of the program's code and constants, which the kernel maps again on demand. Errors are ignored.
pub fn release() {
    let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    for range in unchanged_ranges(&maps, release as *const () as usize) {
        // SAFETY: the range maps the program's file and was never written to. A dropped page is read from the file again when it is next
        // used, including the pages of this function.
        unsafe { libc::madvise(range.start as *mut libc::c_void, range.len(), libc::MADV_DONTNEED) };
    }
}

/// A line of `/proc/self/maps`.
struct Mapping<'a> {
    range: Range<usize>,
    permissions: &'a str,
    /// Device and inode.
    file: (&'a str, &'a str),
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        Some(Self { range, permissions: fields.next()?, file: (fields.nth(1)?, fields.next()?) })
    }
}

/// The code mapping that contains an address, and the constants before it. Read-only mappings after the code contain relocated data, which
/// differs from the file.
fn unchanged_ranges(maps: &str, address: usize) -> Vec<Range<usize>> {
    let mut before = maps.lines().rev().filter_map(Mapping::parse).skip_while(|mapping| !mapping.range.contains(&address));
    let Some(code) = before.next().filter(|code| code.permissions == "r-xp" && code.file.1 != "0") else { return Vec::new() };
    let constants = before.next().filter(|mapping| mapping.permissions == "r--p" && mapping.file == code.file);
    constants.into_iter().chain([code]).map(|mapping| mapping.range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_and_constants_of_the_program_are_released() {
        let maps = "2000-8000 r--p 0 00:1f 9 /p\n8000-a000 r-xp 6000 00:1f 9 /p\na000-b000 r--p 8000 00:1f 9 /p\nb000-c000 r-xp 0 00:1f 7 /lib\n\
                    c000-d000 r-xp 0 00:00 0\n";
        let ranges = |maps, address| unchanged_ranges(maps, address).into_iter().map(|range| (range.start, range.end)).collect::<Vec<_>>();
        assert_eq!(ranges(maps, 0x8001), [(0x2000, 0x8000), (0x8000, 0xa000)]);
        assert_eq!(ranges(maps, 0xb000), [(0xb000, 0xc000)], "the mapping before it is of another file");
        for not_code_of_a_file in [1, 0x2001, 0xa000, 0xc000] {
            assert_eq!(ranges(maps, not_code_of_a_file), []);
        }
        assert_eq!(ranges("nonsense\n\n1-2", 1), []);
    }

    #[test]
    fn the_program_runs_on() {
        release();
        assert_eq!("1 2".split(' ').count(), 2);
    }
}
