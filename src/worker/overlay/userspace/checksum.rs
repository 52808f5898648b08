//! The checksum of IP, ICMP, TCP and UDP (RFC 1071).

/// The sum in ones' complement, in the byte order of this machine. Only the last part may have an odd length.
pub fn sum(parts: &[&[u8]]) -> u16 {
    let mut total = 0u64;
    for part in parts {
        let (words, rest) = part.as_chunks::<4>();
        total += words.iter().map(|word| u64::from(u32::from_ne_bytes(*word))).sum::<u64>();
        let mut last = [0; 4];
        last[..rest.len()].copy_from_slice(rest);
        total += u64::from(u32::from_ne_bytes(last));
    }
    while total > 0xffff {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_rfc_has_its_sum() {
        assert_eq!(sum(&[&[0x00, 0x01], &[0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]]).to_ne_bytes(), [0xdd, 0xf2]);
        assert_eq!(sum(&[&[1, 2, 3]]).to_ne_bytes(), [4, 2]);
    }
}
