//! Task files and source files in memory, and between the leader and a worker.
//!
//! A file with a bundle of certificates has hundreds of kilobytes, and a merge has a thousand such
//! files. So each is sent once and then referred to by a number. The range that it shares with an
//! earlier file, its base, is not sent at all.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
    ops::{Deref, Range},
    sync::Arc,
};

use crate::pb::SharedText;

/// A smaller file is always sent completely.
const MIN_BASE_BYTES: usize = 4 << 10;
/// How many different bundles may alternate without being sent again.
const MAX_BASES: usize = 16;
/// So many bytes from the middle of a file are searched in each base.
const SAMPLE_BYTES: usize = 256;
/// How far the sample may be from the same offset in the base. The files differ in their ids,
/// logins and perhaps their client certificates.
const MAX_SHIFT: usize = 8 << 10;
/// Ranges are compared in blocks of this size first, because that is done by `memcmp`.
const BLOCK_BYTES: usize = 512;

/// The text of a file. It is cheap to clone, and to compare with its clones. It may contain
/// passwords, so `Debug` shows only its length.
#[derive(Clone, Default)]
pub struct Text(Arc<str>);

/// A message refers to something that was not sent, or has a text that is not UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// The files that the other end of a stream has.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// By the address of the text. The entry keeps the text, so no other one gets that address.
    texts: BTreeMap<usize, (u32, Text)>,
    /// The addresses of the texts that were asked for since the last `drop_unused`.
    used: BTreeSet<usize>,
    /// The newest file with each bundle, the most recently used one last.
    bases: Vec<(u32, Text)>,
    last_number: u32,
}

/// The files that have arrived on a stream.
#[derive(Debug, Default)]
pub(crate) struct Received {
    texts: BTreeMap<u32, Text>,
    /// Those of the previous stream. An equal file that arrives again shares their memory.
    former: BTreeSet<Text>,
}

/// The files of a single message.
pub fn pack(texts: &[Text]) -> Vec<SharedText> {
    let mut sent = Sent::default();
    texts.iter().map(|text| sent.add(text)).collect()
}

/// The reverse of [`pack`].
///
/// # Errors
/// `packed` is no result of [`pack`].
pub fn unpack(packed: &[SharedText]) -> Result<Vec<Text>, Malformed> {
    let mut received = Received::default();
    packed.iter().map(|shared| received.add(shared)).collect()
}

impl Text {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }
}

impl Sent {
    /// The number of `text`, counted from 1. A file that the other end lacks is added to `new`.
    pub(crate) fn number(&mut self, text: &Text, new: &mut Vec<SharedText>) -> u32 {
        self.used.insert(text.address());
        if let Some((number, _)) = self.texts.get(&text.address()) {
            return *number;
        }

        new.push(self.add(text));
        self.last_number
    }

    /// Forgets the files that were not asked for since the last call, and returns their numbers.
    pub(crate) fn drop_unused(&mut self) -> Vec<u32> {
        let used = mem::take(&mut self.used);
        self.bases.retain(|(_, text)| used.contains(&text.address()));

        let unused = self.texts.iter().filter(|(address, _)| !used.contains(address));
        let numbers = unused.map(|(_, (number, _))| *number).collect();
        self.texts.retain(|address, _| used.contains(address));

        numbers
    }

    fn add(&mut self, text: &Text) -> SharedText {
        self.last_number += 1;
        let number = self.last_number;
        self.texts.insert(text.address(), (number, text.clone()));

        let bytes = text.as_bytes();
        let whole = || SharedText { number, head: bytes.to_vec().into(), ..SharedText::default() };
        if bytes.len() < MIN_BASE_BYTES {
            return whole();
        }

        let mut bases = self.bases.iter().enumerate().rev();
        let found = bases.find_map(|(idx, (_, base))| Some((idx, common(bytes, base.as_bytes())?)));
        let shared = match found {
            Some((idx, (range, base_start))) => SharedText {
                number,
                head: bytes[..range.start].to_vec().into(),
                base: self.bases.remove(idx).0,
                base_start: base_start as u64,
                base_length: range.len() as u64,
                tail: bytes[range.end..].to_vec().into(),
            },
            None => whole(),
        };

        self.bases.push((number, text.clone()));
        if self.bases.len() > MAX_BASES {
            self.bases.remove(0);
        }

        shared
    }
}

impl Received {
    pub(crate) fn add(&mut self, shared: &SharedText) -> Result<Text, Malformed> {
        let base = if shared.base == 0 { Text::default() } else { self.get(shared.base)? };
        let rest = base.as_bytes().get(shared.base_start as usize..).ok_or(Malformed)?;
        let middle = rest.get(..shared.base_length as usize).ok_or(Malformed)?;

        let bytes = [&shared.head[..], middle, &shared.tail[..]].concat();
        let text = Text::from(String::from_utf8(bytes).map_err(|_| Malformed)?);
        let text = self.former.get(&text).cloned().unwrap_or(text);
        self.texts.insert(shared.number, text.clone());

        Ok(text)
    }

    pub(crate) fn get(&self, number: u32) -> Result<Text, Malformed> {
        self.texts.get(&number).cloned().ok_or(Malformed)
    }

    /// Forgets these files, and those of the previous stream.
    pub(crate) fn drop_unused(&mut self, numbers: &[u32]) {
        self.former.clear();
        for number in numbers {
            self.texts.remove(number);
        }
    }

    /// A new stream begins, whose numbers mean other files.
    pub(crate) fn restart(&mut self) {
        self.former.extend(mem::take(&mut self.texts).into_values());
    }
}

/// The range around the middle of `bytes` that `base` has too, and its offset in `base`. `None` if
/// it is less than a quarter of `bytes`.
fn common(bytes: &[u8], base: &[u8]) -> Option<(Range<usize>, usize)> {
    let middle = bytes.len() / 2;
    let sample = bytes.get(middle..middle + SAMPLE_BYTES)?;
    let mut nearest = (0..MAX_SHIFT).flat_map(|it| [middle + it, middle.saturating_sub(it)]);
    let found = nearest.find(|offset| base.get(*offset..*offset + SAMPLE_BYTES) == Some(sample))?;

    let n_before = common_suffix(&bytes[..middle], &base[..found]);
    let n_after = common_prefix(&bytes[middle..], &base[found..]);
    let range = middle - n_before..middle + n_after;

    (range.len() >= bytes.len() / 4).then_some((range, found - n_before))
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let blocks = left.as_chunks::<BLOCK_BYTES>().0.iter().zip(right.as_chunks::<BLOCK_BYTES>().0);
    let n_bytes = blocks.take_while(|(a, b)| a == b).count() * BLOCK_BYTES;
    let rest = left[n_bytes..].iter().zip(&right[n_bytes..]);
    n_bytes + rest.take_while(|(a, b)| a == b).count()
}

fn common_suffix(left: &[u8], right: &[u8]) -> usize {
    let blocks = left.rchunks_exact(BLOCK_BYTES).zip(right.rchunks_exact(BLOCK_BYTES));
    let n_bytes = blocks.take_while(|(a, b)| a == b).count() * BLOCK_BYTES;
    let [left, right] = [left, right].map(|it| it[..it.len() - n_bytes].iter().rev());
    n_bytes + left.zip(right).take_while(|(a, b)| a == b).count()
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<Arc<str>> for Text {
    fn from(text: Arc<str>) -> Self {
        Self(text)
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<Text> for Arc<str> {
    fn from(text: Text) -> Self {
        text.0
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.cmp(other).is_eq()
    }
}

impl Eq for Text {}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Text({} bytes)", self.0.len())
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a configuration file in the leader's message is missing or damaged")
    }
}

impl std::error::Error for Malformed {}

#[cfg(test)]
pub(crate) mod tests {
    use prost::Message;

    use super::*;

    /// Letters without a period, like Base64.
    pub(crate) fn bundle(seed: u64, n_bytes: usize) -> String {
        let mut state = seed;
        let letter = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'a' + ((state >> 33) % 26) as u8)
        };
        (0..n_bytes).map(letter).collect()
    }

    #[test]
    fn alternating_bundles_are_sent_once_wherever_the_files_differ() {
        let bundles = [1, 2, 3].map(|seed| bundle(seed, 50_000));
        let file = |idx: usize| {
            // The first and the last differing byte are inside a character.
            let mark = ['ä', 'ö', 'Ĥ'][idx / 3 % 3];
            let padding = " ".repeat(idx * 7 % 50);
            Text::from(format!("{idx}{padding}{mark}{}{mark}{idx}", bundles[idx % 3]))
        };
        let mut files: Vec<_> = (0..60).map(file).collect();
        files.extend(["".into(), "small".into(), file(5), bundle(4, 9_000).into()]);

        let packed = pack(&files);
        let n_bytes: usize = packed.iter().map(Message::encoded_len).sum();
        assert!(n_bytes < 3 * 50_000 + 9_000 + 100 * files.len(), "{n_bytes} bytes");
        assert_eq!(unpack(&packed), Ok(files));
    }

    #[test]
    fn a_missing_base_or_range_is_an_error() {
        let first = SharedText { number: 1, head: "abc".into(), ..SharedText::default() };
        for (base, base_start, base_length) in [(7, 0, 1), (1, 4, 0), (1, 1, 3), (0, 0, 1)] {
            let second = SharedText { number: 2, base, base_start, base_length, ..first.clone() };
            assert_eq!(unpack(&[first.clone(), second]), Err(Malformed));
        }
    }
}
