//! Lists of processor cores in the kernel's format, such as `0-2,5`.

use std::collections::BTreeSet;

/// Formats cores in ascending order.
pub fn format(cores: &[u16]) -> String {
    let sorted: BTreeSet<u16> = cores.iter().copied().collect();
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for core in sorted {
        match ranges.last_mut() {
            Some((_, last)) if u32::from(*last) + 1 == u32::from(core) => *last = core,
            _ => ranges.push((core, core)),
        }
    }
    let texts: Vec<String> =
        ranges.into_iter().map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") }).collect();
    texts.join(",")
}

/// Skips parts that are not numbers.
pub fn parse(list: &str) -> Vec<u16> {
    let mut cores = Vec::new();
    for part in list.trim().split(',') {
        let (start, end) = part.split_once('-').unwrap_or((part, part));
        if let (Ok(start), Ok(end)) = (start.parse::<u16>(), end.parse::<u16>()) {
            cores.extend(start..=end);
        }
    }
    cores
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_become_ranges_and_ranges_cores() {
        for (cores, list) in [(&[3, 1, 0, 7, 2, 7][..], "0-3,7"), (&[u16::MAX, 0], "0,65535"), (&[], "")] {
            assert_eq!(format(cores), list);
        }
        assert_eq!(parse("0-2,5,x\n"), [0, 1, 2, 5]);
        assert_eq!(parse(""), [0u16; 0]);
    }
}
