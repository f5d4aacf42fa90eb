//! The gRPC encoding of a listing. It is the same, byte for byte, as that of the whole message,
//! except for `RangeStream`.

use std::sync::Arc;

use bytes::BufMut;
use http::{HeaderMap, HeaderValue};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tonic::{Response, Status};

use super::{Encoding, ListingBody};
use crate::call::{Frames, Pieces};
use crate::error::EtcdError;
use crate::limits::LISTING_BYTES_MAX;
use crate::pb::etcdserverpb::{
    RangeResponse, ResponseHeader, ResponseOp, TxnResponse, response_op,
};
use crate::pb::mvccpb::KeyValue;
use crate::state::{Listing, Section};

/// The field number of `RangeResponse.kvs`.
const KVS_FIELD: u32 = 2;
/// The field number of `TxnResponse.responses`.
const RESPONSES_FIELD: u32 = 3;
/// The field number of `ResponseOp.response_range` and of `RangeStreamResponse.range_response`.
const RESPONSE_RANGE_FIELD: u32 = 1;

/// The size of a one-byte tag and the longest varint.
const FIELD_START_BYTES_MAX: usize = 11;

/// The response to a range whose `listing` is measured.
pub(crate) fn range_response(
    listing: Listing,
    header: ResponseHeader,
) -> Result<Response<RangeResponse>, EtcdError> {
    let section = &listing.sections()[0];
    let fields = RangeFields::of(section, header);
    let joints = vec![fields.before_kvs, fields.after_kvs];
    respond(outline(section, header), listing, joints)
}

/// Like [`range_response`], for `RangeStream`. The last message has the header, `more` and `count`.
pub(crate) fn stream_response(listing: Listing, header: ResponseHeader) -> Response<RangeResponse> {
    let section = &listing.sections()[0];
    let fields = RangeFields::of(section, header);
    let joints = vec![Vec::new(), [fields.before_kvs, fields.after_kvs].concat()];
    let encoding = Grpc { is_stream: true };
    attach(outline(section, header), listing, joints, encoding)
}

/// The response to a transaction whose `listing` is measured.
pub(crate) fn txn_response(
    listing: Listing,
    header: ResponseHeader,
    succeeded: bool,
) -> Result<Response<TxnResponse>, EtcdError> {
    let mut response = TxnResponse {
        header: Some(header),
        succeeded,
        responses: Vec::new(),
    };
    let range_header = ResponseHeader {
        revision: header.revision,
        ..ResponseHeader::default()
    };
    let mut joints = Vec::new();
    let mut joint = response.encode_to_vec();
    for section in listing.sections() {
        let fields = RangeFields::of(section, range_header);
        let range_bytes = fields.before_kvs.len() + section.kvs_bytes + fields.after_kvs.len();
        let mut operation = Vec::new();
        begin_field(RESPONSE_RANGE_FIELD, range_bytes, &mut operation);
        begin_field(RESPONSES_FIELD, operation.len() + range_bytes, &mut joint);
        joint.extend(operation);
        joint.extend(fields.before_kvs);
        joints.push(std::mem::replace(&mut joint, fields.after_kvs));
        let range = response_op::Response::ResponseRange(outline(section, range_header));
        response.responses.push(ResponseOp {
            response: Some(range),
        });
    }
    joints.push(joint);
    respond(response, listing, joints)
}

/// The encoded fields of a `RangeResponse` other than `kvs`.
struct RangeFields {
    before_kvs: Vec<u8>,
    after_kvs: Vec<u8>,
}

impl RangeFields {
    fn of(section: &Section, header: ResponseHeader) -> Self {
        let before = RangeResponse {
            header: Some(header),
            ..RangeResponse::default()
        };
        let after = RangeResponse {
            more: section.more,
            count: section.count,
            ..RangeResponse::default()
        };
        Self {
            before_kvs: before.encode_to_vec(),
            after_kvs: after.encode_to_vec(),
        }
    }
}

fn outline(section: &Section, header: ResponseHeader) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: vec![KeyValue::default(); section.keys.min(1)],
        more: section.more,
        count: section.count,
    }
}

/// The response that has the whole listing in one message.
fn respond<M>(
    outline: M,
    listing: Listing,
    mut joints: Vec<Vec<u8>>,
) -> Result<Response<M>, EtcdError> {
    let message_bytes = listing.kvs_bytes() + joints.iter().map(Vec::len).sum::<usize>();
    let length = match u32::try_from(message_bytes) {
        Ok(length) if message_bytes <= LISTING_BYTES_MAX => length,
        _ => return Err(EtcdError::ListingTooLarge),
    };
    // A client that accepts gzip also accepts a message that is marked as uncompressed.
    let mut prefix = vec![0];
    prefix.put_u32(length);
    joints[0].splice(..0, prefix);
    Ok(attach(outline, listing, joints, Grpc { is_stream: false }))
}

/// Attaches the listing to its outline. Without any key, the outline is the whole response.
fn attach<M>(outline: M, listing: Listing, joints: Vec<Vec<u8>>, encoding: Grpc) -> Response<M> {
    let mut response = Response::new(outline);
    if listing.kvs_bytes() > 0 {
        response.extensions_mut().insert(ListingBody {
            listing: Arc::new(listing),
            encoding: Arc::new(encoding),
            joints: joints.into(),
            first_window: None,
        });
    }
    response
}

/// Appends the tag and the length of a nested message.
fn begin_field(number: u32, bytes: usize, out: &mut impl BufMut) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes as u64, out);
}

struct Grpc {
    /// Whether each window is a `RangeStreamResponse`.
    is_stream: bool,
}

impl Encoding for Grpc {
    fn write_record(&self, record: &[u8], _: bool, out: &mut Frames) -> Result<(), EtcdError> {
        let mut start = [0; FIELD_START_BYTES_MAX];
        let mut unused = &mut start[..];
        begin_field(KVS_FIELD, record.len(), &mut unused);
        let used = FIELD_START_BYTES_MAX - unused.len();
        out.extend_from_slice(&start[..used]);
        out.extend_from_slice(record);
        Ok(())
    }

    fn finish_window(&self, window: &mut Frames) {
        if self.is_stream {
            let mut field_start = Vec::new();
            begin_field(RESPONSE_RANGE_FIELD, window.len(), &mut field_start);
            let prefix = Pieces::frame(&(), field_start.len() + window.len());
            window.set_prefix([&prefix[..], &field_start].concat().into());
        }
    }

    fn trailers(&self) -> Option<HeaderMap> {
        let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
        Some(HeaderMap::from_iter([ok]))
    }
}
