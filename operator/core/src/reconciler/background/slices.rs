//! Tells which `EndpointSlice`s differ from those that were last written.

use std::hash::{DefaultHasher, Hasher};

use k8s_openapi::api::discovery::v1::EndpointSlice;

/// Stands in for a written slice, which would take a few kilobytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(u64);

/// The digest of each slice.
pub(super) fn digests(slices: &[EndpointSlice]) -> Vec<Digest> {
    let digest = |slice| {
        let mut hasher = DefaultHasher::new();
        let json = serde_json::to_vec(slice).expect("a slice serializes");
        hasher.write(&json);
        Digest(hasher.finish())
    };
    slices.iter().map(digest).collect()
}

/// The slices of the read Services.
pub struct Slices {
    /// The digests of the desired slices.
    pub all: Vec<Digest>,
    /// The slices that differ from what was last written.
    pub changed: Vec<EndpointSlice>,
}

impl Slices {
    /// Selects the slices that differ from `written`, or all of them if `written` is `None`.
    #[must_use]
    pub fn to_write(desired: Vec<EndpointSlice>, written: Option<&[Digest]>) -> Self {
        let all = digests(&desired);
        let written = written.unwrap_or_default();
        let differing =
            (desired.into_iter().zip(&all)).filter(|(_, digest)| !written.contains(digest));
        Self {
            changed: differing.map(|(slice, _)| slice).collect(),
            all,
        }
    }
}

#[cfg(test)]
mod tests;
