//! The suffix by which a node recognizes its forwarded commands in the log.
//!
//! It is a protobuf field that no command defines, so every release skips it and it needs no format
//! level: the key of field 2047, the length 16, then the run and the ticket, little-endian.

use bytes::{BufMut, Bytes, BytesMut};

use super::Ticket;
use crate::ids::NodeId;

const HEADER: [u8; 3] = [0xfa, 0x7f, 16];
/// The size of the suffix.
pub const BYTES: usize = HEADER.len() + 16;

/// Identifies a run of a process: the 64-bit FNV-1a hash of the node's name and the run's random ID.
pub(crate) fn run_id(node: &NodeId, run: &str) -> u64 {
    let bytes = node.name.bytes().chain([0]).chain(run.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// `payload`, followed by its origin.
#[must_use]
pub fn append(payload: &[u8], run: u64, ticket: Ticket) -> Bytes {
    let mut bytes = BytesMut::with_capacity(payload.len() + BYTES);
    bytes.put_slice(payload);
    bytes.put_slice(&HEADER);
    bytes.put_u64_le(run);
    bytes.put_u64_le(ticket.0);
    bytes.freeze()
}

/// The run and the ticket at the end of `payload`. A client's value can imitate them, so this only
/// says which command to compare the payload with.
#[must_use]
pub fn read(payload: &[u8]) -> Option<(u64, Ticket)> {
    let (rest, ticket) = payload.split_last_chunk()?;
    let (rest, run) = rest.split_last_chunk()?;
    let origin = (
        u64::from_le_bytes(*run),
        Ticket(u64::from_le_bytes(*ticket)),
    );
    rest.ends_with(&HEADER).then_some(origin)
}

#[cfg(test)]
mod tests;
