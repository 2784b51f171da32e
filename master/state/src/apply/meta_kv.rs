//! A small key-value space: for labels, templates, and tests.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{
    Rejection, Reply,
    state::{
        MetaValue,
        limits::{MAX_KEY_BYTES, MAX_KEYS, MAX_VALUE_BYTES},
    },
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutMeta {
    pub key: String,
    pub value: Vec<u8>,
}

/// Writes only if the present value is `expect`; `None` means that there is no such key. Otherwise
/// it is refused, with the revision of the present value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CasMeta {
    pub key: String,
    pub expect: Option<Vec<u8>>,
    pub value: Vec<u8>,
}

/// If the key does not exist, nothing changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteMeta {
    pub key: String,
}

impl Transition for PutMeta {
    fn subject(&self) -> String {
        format!("{:?}", self.key)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        change.write_meta(self.key, self.value)
    }
}

impl Transition for CasMeta {
    fn subject(&self) -> String {
        format!("{:?}", self.key)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let present = change.state.meta(&self.key);
        if present.map(|present| &present.value) != self.expect.as_ref() {
            return Err(Rejection::MetaDiffers {
                present: present.map(|present| present.revision),
            });
        }

        change.write_meta(self.key, self.value)
    }
}

impl Transition for DeleteMeta {
    fn subject(&self) -> String {
        format!("{:?}", self.key)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        if change.state.meta.contains_key(&self.key) {
            let old = Arc::make_mut(&mut change.state.meta).remove(&self.key);
            change.state.meta_bytes -= n_bytes(&self.key, old.as_ref());
            change.touched.meta_keys.insert(self.key);
        }
        Ok(Reply::Done)
    }
}

impl StateUpdate<'_> {
    fn write_meta(&mut self, key: String, value: Vec<u8>) -> Result<Reply, Rejection> {
        for (what, n_bytes, max_bytes) in
            [("key", key.len(), MAX_KEY_BYTES), ("value", value.len(), MAX_VALUE_BYTES)]
        {
            if n_bytes > max_bytes {
                let n_bytes = n_bytes as u64;
                let max_bytes = max_bytes as u64;
                return Err(Rejection::TooLarge { what: what.to_owned(), n_bytes, max_bytes });
            }
        }

        let n_keys = self.state.meta.len();
        if n_keys >= MAX_KEYS && !self.state.meta.contains_key(&key) {
            return Err(Rejection::TooMany {
                what: "key-value space".to_owned(),
                present: n_keys as u64,
            });
        }

        let value = MetaValue { value, revision: self.index() };
        self.state.meta_bytes += n_bytes(&key, Some(&value));

        let old = Arc::make_mut(&mut self.state.meta).insert(key.clone(), value);
        self.state.meta_bytes -= n_bytes(&key, old.as_ref());
        self.touched.meta_keys.insert(key);

        Ok(Reply::Done)
    }
}

/// The bytes that a key and its value count for; 0 for a missing key.
fn n_bytes(key: &str, value: Option<&MetaValue>) -> u64 {
    value.map_or(0, |value| (key.len() + value.value.len()) as u64)
}
