//! The small objects that describe an archive: a header line with a checksum, and a line of JSON.
//! They hold no user data and are never encrypted, so listing an archive needs no key.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use standby_core::Index;
use standby_core::lineage::{End, Origin};

use super::{VERSION, checksum};
use crate::error::{Error, Result};
use crate::stamp::Stamp;

const MAGIC: &str = "standby-archive";

/// Describes a cluster's archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// The name of the client protocol.
    pub interface: String,
    /// When archiving began.
    pub created_unix_ms: u64,
    /// The cluster from whose archive this one was restored.
    pub restored_from: Option<String>,
    /// The archiver's interval. Releases up to 0.10.0 drop this field and the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_ms: Option<u64>,
    /// What the cluster began with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

impl Cluster {
    /// The archives whose place the cluster has taken, with where each ended then (B9). `restored_at`
    /// is the record that its restore left in its source.
    pub fn replaces(&self, restored_at: Option<End>) -> BTreeMap<String, End> {
        let origin = self.origin.as_ref();
        let mut replaces = origin.map_or_default(|origin| origin.replaces.clone());
        if let Some((source, end)) = self.restored_from.clone().zip(restored_at) {
            let known = replaces.entry(source).or_default();
            *known = end.max(*known);
        }
        replaces
    }
}

/// What a log object says about where it comes from (B3). It is the trailer of its envelope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The run of the archiver that wrote it.
    pub writer: String,
    /// The last clock entry before its entries, if the archiver knew it.
    pub follows: Option<Stamp>,
}

impl Link {
    const VERSION: u8 = 1;

    pub(crate) fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("plain structs serialize to JSON");
        [&[Self::VERSION], json.as_slice()].concat()
    }

    /// `None` if there is no trailer, or one of another version.
    pub(crate) fn decode(trailer: &[u8]) -> Option<Self> {
        serde_json::from_slice(trailer.strip_prefix(&[Self::VERSION])?).ok()
    }
}

/// Completes a base backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// etcd's revision, or ZEO's last transaction ID.
    pub mark: u64,
    /// The number of parts.
    pub parts: u32,
    /// Their size in the store.
    pub bytes: u64,
    /// The time for which a base backup had been requested when this one began.
    pub requested_unix_ms: u64,
    /// Orders base backups of one index, which no clock may do. 0 in older manifests.
    #[serde(default)]
    pub sequence: u64,
    /// When it began by the archiver's clock. Its name has the source's time.
    pub archiver_unix_ms: Option<u64>,
    /// The stamp of the log that led to it, if the source sent one.
    pub stamp: Option<Stamp>,
    /// The number of records, blobs and transaction headers that the source could not read.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub losses: u64,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Says that nothing after an index was committed at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tip {
    /// The commit index.
    pub index: Index,
    /// The time.
    pub unix_ms: u64,
}

/// Marks a base backup as verified or retired, a run as begun, or a history as forked.
/// Only its name and its time in the listing are used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// What happened, for the administrator.
    pub message: String,
}

fn header(name: &str, version: &str, body: &[u8]) -> String {
    let checksum = hex::encode(checksum(name, &[version.as_bytes(), body]));
    format!("{MAGIC} {version} sha256 {checksum}")
}

/// Encodes the record `name`.
///
/// # Panics
/// Never: the records are plain structs.
pub fn encode(name: &str, value: &impl Serialize) -> Bytes {
    let body = serde_json::to_string(value).expect("plain structs serialize to JSON") + "\n";
    let header = header(name, &VERSION.to_string(), body.as_bytes());
    format!("{header}\n{body}").into()
}

/// Checks and decodes the record `name`.
pub fn decode<T: DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T> {
    let text = std::str::from_utf8(bytes).ok();
    let (first, body) = text
        .and_then(|text| text.split_once('\n'))
        .unwrap_or_default();
    let version = first.split(' ').nth(1).unwrap_or_default();
    if first != header(name, version, body.as_bytes()) {
        let what = "its checksum is wrong, so it was changed, truncated or renamed";
        return Err(Error::damaged(name, what));
    }
    if version != VERSION.to_string() {
        return Err(Error::newer(name, format!("format version {version}")));
    }
    serde_json::from_str(body).map_err(|error| Error::damaged(name, error))
}
