//! Decodes a committed-above set for a watermark that the first eight bytes give. Encoding the
//! result must give the same set again.

use dm_fence::{CommittedAbove, SequenceNumber};

pub fn run(bytes: &[u8]) {
    let Some((low_watermark, bytes)) = bytes.split_first_chunk::<8>() else { return };
    let low_watermark = SequenceNumber(u64::from_le_bytes(*low_watermark));
    let Ok(committed) = CommittedAbove::decode(bytes, low_watermark) else { return };
    let again = CommittedAbove::decode(&committed.encode(low_watermark), low_watermark);
    assert_eq!(again.as_ref(), Ok(&committed));

    let mut all = committed.clone();
    all.union(&committed);
    all.drop_up_to(low_watermark);
    assert_eq!(all.len(), committed.iter().count() as u64);
}
