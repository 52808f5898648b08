//! The newest values of one metric at one resolution, in at most two bytes each.
//!
//! A word is either a value, as a float with 6 bits of exponent and 9 of mantissa (an error of at most 0.1 %), or the number of further
//! slots with the value before it. So reservations and gaps take almost no space.

/// Marks a word that counts repetitions.
const REPEAT: u16 = 0x8000;
/// The value of a slot without samples.
const MISSING: u16 = 0x7fff;
/// The bits of an `f32` that a word lacks.
const DROPPED_BITS: u32 = 14;
/// The word 0 stands for 2^-12, which is read as zero. The largest value is almost 2^52.
const OFFSET: u32 = (127 - 12) << 9;
/// The number of words by which a ring grows. Doubling would waste up to half of the memory.
const GROWTH: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ring {
    words: Vec<u16>,
    /// The number of slots.
    length: u16,
}

impl Ring {
    /// `None` if the words are no ring of at most `limit` slots.
    pub fn from_words(words: Vec<u16>, limit: u16) -> Option<Self> {
        let (mut length, mut is_after_value) = (0_u16, false);
        for word in &words {
            let is_value = word & REPEAT == 0;
            if !is_value && (!is_after_value || *word == REPEAT) {
                return None;
            }
            length = length.checked_add(if is_value { 1 } else { word & !REPEAT })?;
            is_after_value = is_value;
        }
        (length <= limit).then_some(Self { words, length })
    }

    pub fn words(&self) -> &[u16] {
        &self.words
    }

    #[cfg(test)]
    pub fn heap_size(&self) -> usize {
        self.words.capacity() * size_of::<u16>()
    }

    /// Appends a slot, and drops the oldest one if there are `limit`. NaN means that the slot has no samples.
    pub fn push(&mut self, value: f32, limit: u16) {
        let word = encode(value);
        if self.length >= limit {
            self.drop_oldest();
        }
        self.length += 1;
        let added = match &mut self.words[..] {
            [.., last, count] if *count & REPEAT != 0 && *last == word => {
                *count += 1;
                return;
            }
            [.., last] if *last == word => REPEAT | 1,
            _ => word,
        };
        if self.words.len() == self.words.capacity() {
            self.words.reserve_exact(GROWTH);
        }
        self.words.push(added);
    }

    fn drop_oldest(&mut self) {
        match self.words[..] {
            [] => return,
            [_, count, ..] if count == REPEAT | 1 => _ = self.words.remove(1),
            [_, count, ..] if count & REPEAT != 0 => self.words[1] -= 1,
            _ => _ = self.words.remove(0),
        }
        self.length -= 1;
        if self.words.capacity() - self.words.len() > 2 * GROWTH {
            self.words.shrink_to_fit();
        }
    }

    /// Oldest first.
    pub fn values(&self) -> Vec<f32> {
        let mut values = Vec::with_capacity(usize::from(self.length) + 1);
        for word in &self.words {
            match values.last().copied() {
                Some(last) if word & REPEAT != 0 => values.resize(values.len() + usize::from(word & !REPEAT), last),
                _ => values.push(decode(*word)),
            }
        }
        values
    }
}

fn encode(value: f32) -> u16 {
    if value.is_nan() {
        return MISSING;
    }
    let bits = if value > 0.0 { value.to_bits() } else { 0 };
    let rounded = (bits + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS;
    rounded.saturating_sub(OFFSET).min(u32::from(MISSING) - 1) as u16
}

fn decode(word: u16) -> f32 {
    match word {
        0 => 0.0,
        MISSING => f32::NAN,
        _ => f32::from_bits((u32::from(word) + OFFSET) << DROPPED_BITS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_three_digits_and_small_counts_are_exact() {
        for value in [0.001, 0.37, 2499.0, 1.234e9, 9.9e14] {
            assert!((decode(encode(value)) / value - 1.0).abs() < 0.001, "{value}");
        }
        assert!((0..=1024_u16).map(f32::from).all(|count| decode(encode(count)) == count));
        assert_eq!([-5.0, -0.0, 1e-9].map(|value| decode(encode(value))), [0.0; 3]);
        assert!(decode(encode(f32::INFINITY)) > 4e15 && decode(encode(f32::NAN)).is_nan());
    }

    #[test]
    fn a_ring_equals_the_end_of_a_plain_list() {
        let (mut ring, mut all, mut random) = (Ring::default(), Vec::new(), 7_u32);
        while all.len() < 2000 {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            for _ in 0..[1, 1, 2, 3, 30][(random >> 8) as usize % 5] {
                all.push((random >> 30) as f32);
                ring.push((random >> 30) as f32, 16);
                assert_eq!(ring.values(), all[all.len().saturating_sub(16)..]);
                assert_eq!(Ring::from_words(ring.words.clone(), 16).as_ref(), Some(&ring));
                assert!(ring.words.capacity() <= 16);
            }
        }
    }

    #[test]
    fn malformed_words_are_refused() {
        for words in [vec![REPEAT | 1], vec![1, REPEAT], vec![1, REPEAT | 1, REPEAT | 1], vec![1, REPEAT | 16]] {
            assert_eq!(Ring::from_words(words, 16), None);
        }
    }
}
