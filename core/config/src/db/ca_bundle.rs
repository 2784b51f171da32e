//! The contents of `ssl-ca` in memory.
//!
//! Amazon's bundle has 170 KB. Every source of a merge has it, and each subtask has the
//! configurations of all those sources. So equal bundles share their memory within a process.

use std::{
    fmt,
    ops::Deref,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use serde::{Deserialize, Serialize};

/// A smaller file has only a few certificates. Each server may have its own, so the list of those
/// would be long.
const MIN_SHARED_BYTES: usize = 16 << 10;

static SHARED: Mutex<Vec<Weak<[u8]>>> = Mutex::new(Vec::new());

/// CA certificates in PEM. Cheap to clone.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "Vec<u8>")]
pub struct CaBundle(Arc<[u8]>);

impl From<Vec<u8>> for CaBundle {
    fn from(pem: Vec<u8>) -> Self {
        if pem.len() < MIN_SHARED_BYTES {
            return Self(pem.into());
        }

        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = shared.iter().filter_map(Weak::upgrade).find(|it| it[..] == pem[..]) {
            return Self(known);
        }

        let bundle: Arc<[u8]> = pem.into();
        shared.retain(|it| it.strong_count() > 0);
        shared.push(Arc::downgrade(&bundle));

        Self(bundle)
    }
}

impl Deref for CaBundle {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq for CaBundle {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Eq for CaBundle {}

impl fmt::Debug for CaBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CaBundle({} bytes)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_bundles_share_their_memory_and_are_serialized_as_bytes() {
        let [first, other, second] = [1, 2, 1].map(|it| CaBundle::from(vec![it; 170_000]));
        assert_eq!(first.as_ptr(), second.as_ptr());
        assert_ne!(first, other);

        let small: CaBundle = serde_json::from_str("[65,66]").unwrap();
        assert_eq!(serde_json::to_string(&small).unwrap(), "[65,66]");
    }
}
