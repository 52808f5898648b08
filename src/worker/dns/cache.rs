//! Caches encoded answers. Programs query the same names thousands of times before anything changes.

use pannier_util::sync::lock;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Limit of cached answers.
const MAX_ANSWERS: usize = 1_000;

/// Lifetime of a cached answer. After this time the catalogue is asked again, because it only keeps following data that is requested.
const TTL: Duration = Duration::from_secs(1);

/// Size of an A record whose name is a pointer to the name in the question.
const RECORD: usize = 16;
const BEGINNING: [u8; 6] = [0xC0, 12, 0, 1, 0, 1];

/// Size of an OPT record without options.
const OPT: usize = 11;

/// The key is the query without its id.
#[derive(Default)]
pub(crate) struct AnswerCache(Mutex<HashMap<Box<[u8]>, CachedAnswer>>);

struct CachedAnswer {
    /// The catalogue's version when the answer was written.
    version: u64,
    since: Instant,
    answer: Vec<u8>,
    /// The offset of the records, which are all addresses.
    records: usize,
    count: usize,
}

impl AnswerCache {
    /// Returns a cached answer for this query. `turn` determines which address comes first.
    pub(crate) fn get(&self, query: &[u8], version: u64, turn: u64) -> Option<Vec<u8>> {
        let (id, question) = query.split_at_checked(2)?;
        let answers = lock(&self.0);
        let CachedAnswer { answer, records, count, .. } =
            answers.get(question).filter(|cached| cached.version == version && cached.since.elapsed() < TTL)?;
        let mut turned = answer.clone();
        turned[..2].copy_from_slice(id);
        let (before, after) = answer[*records..records + count * RECORD].split_at((turn % *count as u64) as usize * RECORD);
        turned[*records..][..after.len()].copy_from_slice(after);
        turned[records + after.len()..][..before.len()].copy_from_slice(before);
        Some(turned)
    }

    /// Caches an answer if it is complete and contains only IPv4 addresses.
    pub(crate) fn keep(&self, query: &[u8], answer: &[u8], version: u64) {
        let (Some((_, question)), Some(&[_, _, flags, _, _, _, high, low, ..])) = (query.split_at_checked(2), answer.first_chunk::<12>())
        else {
            return;
        };
        let count = usize::from(u16::from_be_bytes([high, low]));
        let has_opt = query.get(11) == Some(&1);
        let records = query.len() - if has_opt { OPT.min(query.len()) } else { 0 };
        let is_cut = flags & 2 != 0;
        let is_plain =
            answer.len() == query.len() + count * RECORD && answer.get(records..).is_some_and(|rest| rest.starts_with(&BEGINNING));
        if count == 0 || is_cut || !is_plain {
            return;
        }
        let cached = CachedAnswer { version, since: Instant::now(), answer: answer.to_vec(), records, count };
        let mut answers = lock(&self.0);
        if answers.len() >= MAX_ANSWERS {
            answers.clear();
        }
        answers.insert(question.into(), cached);
    }
}
