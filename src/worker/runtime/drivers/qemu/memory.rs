//! Checks the node's huge pages.

use std::fs;

use crate::driver::StartError;

/// Fails if the node has less than `wanted` MiB of free huge pages.
pub fn check(wanted: u64) -> Result<(), StartError> {
    enough(&fs::read_to_string("/proc/meminfo").unwrap_or_default(), wanted)
}

fn enough(meminfo: &str, wanted: u64) -> Result<(), StartError> {
    let number = |key: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
        line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    let size = number("Hugepagesize").max(1);
    let pages = (wanted * 1024).div_ceil(size);
    let problem = |pages: u64, what: &str| {
        format!(
            "config.hugepages: the guest needs {wanted} MiB, and of the node's huge pages {} MiB are {what}; `sysctl vm.nr_hugepages=N` makes more, of {size} KiB each",
            pages * size / 1024
        )
    };
    match (number("HugePages_Total"), number("HugePages_Free")) {
        (total, _) if total < pages => Err(StartError::Permanent(problem(total, "there"))),
        (_, free) if free < pages => Err(StartError::Transient(problem(free, "free"))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_needs_as_many_pages_as_its_memory() {
        let found = |total: u64, free: u64| {
            let text = format!("MemTotal: 1 kB\nHugePages_Total: {total}\nHugePages_Free:  {free}\nHugepagesize:    2048 kB\n");
            enough(&text, 129).map_err(|error| (matches!(error, StartError::Permanent(_)), error.to_string()))
        };
        assert_eq!(found(65, 65), Ok(()));
        let (is_permanent, problem) = found(64, 64).unwrap_err();
        assert!(is_permanent && problem.contains("128 MiB are there"), "{problem}");
        let (is_permanent, problem) = found(65, 1).unwrap_err();
        assert!(!is_permanent && problem.contains("2 MiB are free"), "{problem}");
        assert!(enough("", 1).is_err());
    }
}
