//! Fingerprints of what a source holds. The operator stores them, so their inputs must never change.

use aws_lc_rs::digest::{SHA256, digest};
use standby_core::{Epoch, Index};

use crate::archive::Archive;

/// A short, opaque form of `state`, which names a source and how far it has come.
pub fn fingerprint(state: &str) -> String {
    hex::encode(&digest(&SHA256, state.as_bytes()).as_ref()[..12])
}

impl Archive {
    /// The fingerprint of this archive's log up to `index`.
    pub fn fingerprint(&self, history: Epoch, index: Index) -> String {
        let id = self.cluster_id();
        fingerprint(&format!("archive {id} {} {}", history.0, index.0))
    }
}
