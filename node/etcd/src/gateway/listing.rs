//! The JSON encoding of a [listing](crate::listing).

use std::sync::Arc;

use http::HeaderMap;
use prost_reflect::MessageDescriptor;

use super::encode;
use crate::call::Frames;
use crate::error::EtcdError;
use crate::listing::{Encoding, ListingBody};

/// The JSON of the empty `KeyValue` that stands in for a range's keys. An outline contains no
/// client's data, so nothing else in it can look like this.
const STAND_IN: &[u8] = br#""kvs":[{}"#;
/// The part of [`STAND_IN`] that precedes the real keys.
const LIST_START: &[u8] = br#""kvs":["#;

/// Re-encodes `body`, given its `outline` in JSON and the descriptor of a `KeyValue`.
pub(super) fn to_json(body: ListingBody, outline: &[u8], record: MessageDescriptor) -> ListingBody {
    let mut joints = Vec::new();
    let mut rest = outline;
    for section in body.listing.sections() {
        let mut candidates = rest.windows(STAND_IN.len());
        match candidates.position(|text| section.keys > 0 && text == STAND_IN) {
            Some(start) => {
                joints.push([&rest[..start], LIST_START].concat());
                rest = &rest[start + STAND_IN.len()..];
            }
            // A section without keys has no stand-in. Its JSON becomes part of a later joint.
            None => joints.push(Vec::new()),
        }
    }
    joints.push(rest.to_vec());
    ListingBody {
        encoding: Arc::new(Json { record }),
        joints: joints.into(),
        first_window: None,
        ..body
    }
}

struct Json {
    record: MessageDescriptor,
}

impl Encoding for Json {
    fn write_record(
        &self,
        record: &[u8],
        is_first: bool,
        out: &mut Frames,
    ) -> Result<(), EtcdError> {
        let separator = if is_first { "" } else { "," };
        let json = encode::to_json(&self.record, record, separator, "");
        let json = json.map_err(|status| EtcdError::Storage(status.message().to_owned()))?;
        out.extend_from_slice(&json);
        Ok(())
    }

    fn trailers(&self) -> Option<HeaderMap> {
        None
    }
}
