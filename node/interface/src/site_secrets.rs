//! Secrets that all nodes of a site share. Unlike the data, they reach no other site and no backup.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

/// The current secrets. A node without the operator's certificates has none. Clones share them.
#[derive(Clone, Default)]
pub struct SiteSecrets {
    current: Arc<RwLock<Arc<[Bytes]>>>,
}

impl SiteSecrets {
    /// The secret to sign with, followed by the others that are accepted during a rotation.
    #[must_use]
    pub fn get(&self) -> Arc<[Bytes]> {
        Arc::clone(&self.current.read())
    }

    /// Replaces the secrets with the lines of `text`.
    pub fn set(&self, text: &str) {
        let secrets = text.split_whitespace();
        *self.current.write() = secrets.map(|secret| secret.to_owned().into()).collect();
    }
}

/// Omits the secrets, to keep them out of logs.
impl std::fmt::Debug for SiteSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SiteSecrets").finish_non_exhaustive()
    }
}
