//! The commands that writes are logged as. The primary chooses nondeterministic values (lease IDs
//! and TTLs) before logging, so every node applies the same command.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use standby_core::Epoch;

pub use crate::pb::commandpb::Caller;
use crate::pb::commandpb::auth_change::Change;
pub use crate::pb::commandpb::command::Command;
use crate::pb::commandpb::{
    AuthChange, Command as Envelope, Compact, GrantLease, RevokeLease, Sweep,
};
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op};
use crate::pb::mirrorpb::{Mirror, mirror::Step};

/// The encoding version, stored in the first byte. A node stops on an unknown value, which a newer
/// build must have written.
const VERSION: u8 = 1;
/// The version of a command that changes auth or has a caller. A build without auth would skip the
/// caller, and apply a write that the other nodes refuse.
const VERSION_AUTH: u8 = 2;

/// Why a log payload is not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The payload has no version byte.
    #[error("the payload is empty")]
    Empty,
    /// The payload was written by a newer build.
    #[error("unknown command encoding {found}; this build supports {VERSION} and {VERSION_AUTH}")]
    Version {
        /// The version byte.
        found: u8,
    },
    /// The protobuf message is corrupt.
    #[error("cannot decode the command: {0}")]
    Message(#[from] prost::DecodeError),
    /// This build does not know the command type.
    #[error("unknown command type")]
    Kind,
}

/// Encodes `command` as a log payload.
#[must_use]
pub fn encode(command: Command) -> Bytes {
    encode_as(command, None)
}

/// Encodes a `command` that is applied only if `caller` is then permitted to run it.
#[must_use]
pub fn encode_as(command: Command, caller: Option<Caller>) -> Bytes {
    let has_auth = caller.is_some() || matches!(command, Command::Auth(_));
    let envelope = Envelope {
        command: Some(command),
        caller,
    };
    let mut payload = BytesMut::with_capacity(1 + envelope.encoded_len());
    payload.put_u8(if has_auth { VERSION_AUTH } else { VERSION });
    envelope.encode_raw(&mut payload);
    payload.freeze()
}

/// Decodes a log payload. The command's byte fields are slices of the payload.
///
/// # Errors
/// If the payload is malformed or was written by a newer build.
pub fn decode(payload: Bytes) -> Result<Command, DecodeError> {
    decode_with_caller(payload).map(|(command, _)| command)
}

/// Like [`decode`], and also returns the command's caller.
///
/// # Errors
/// If the payload is malformed or was written by a newer build.
pub fn decode_with_caller(mut payload: Bytes) -> Result<(Command, Option<Caller>), DecodeError> {
    if payload.is_empty() {
        return Err(DecodeError::Empty);
    }
    let envelope = match payload.get_u8() {
        VERSION | VERSION_AUTH => Envelope::decode(payload)?,
        found => return Err(DecodeError::Version { found }),
    };
    match envelope.command {
        None
        | Some(
            Command::Auth(AuthChange { change: None }) | Command::Mirror(Mirror { step: None }),
        ) => Err(DecodeError::Kind),
        Some(command) => Ok((command, envelope.caller)),
    }
}

/// Whether the command is allowed when space is short, because it frees space or leads to that.
#[must_use]
pub fn frees_space(command: &Command) -> bool {
    match command {
        Command::DeleteRange(_)
        | Command::Compact(_)
        | Command::RevokeLease(_)
        | Command::Alarm(_)
        | Command::Sweep(_) => true,
        Command::Txn(txn) => !has_puts(txn),
        Command::Put(_) | Command::GrantLease(_) => false,
        Command::Mirror(mirror) => !matches!(mirror.step, Some(Step::Revision(_))),
        // A full disk must not prevent taking access away.
        Command::Auth(auth) => !matches!(
            auth.change,
            Some(Change::AddUser(_) | Change::AddRole(_) | Change::GrantPermission(_))
        ),
    }
}

fn has_puts(txn: &TxnRequest) -> bool {
    use crate::pb::etcdserverpb::request_op::Request;
    txn.success
        .iter()
        .chain(&txn.failure)
        .any(|op| match &op.request {
            Some(Request::RequestPut(_)) => true,
            Some(Request::RequestTxn(nested)) => has_puts(nested),
            _ => false,
        })
}

impl Caller {
    /// The user `name`, identified by a certificate or a simple token.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            user: name.to_owned(),
            token_revision: None,
        }
    }
}

impl From<PutRequest> for Command {
    fn from(request: PutRequest) -> Self {
        Self::Put(request)
    }
}

impl From<DeleteRangeRequest> for Command {
    fn from(request: DeleteRangeRequest) -> Self {
        Self::DeleteRange(request)
    }
}

impl From<TxnRequest> for Command {
    fn from(request: TxnRequest) -> Self {
        Self::Txn(request)
    }
}

/// Compacts the history before `revision`.
#[must_use]
pub fn compact(revision: i64) -> Command {
    Command::Compact(Compact { revision })
}

/// Grants the lease `id`, with values chosen by the primary.
#[must_use]
pub fn grant_lease(id: i64, ttl_s: i64) -> Command {
    Command::GrantLease(GrantLease { id, ttl_s })
}

/// Revokes the lease `id` at a client's request.
#[must_use]
pub fn revoke_lease(id: i64) -> Command {
    Command::RevokeLease(RevokeLease {
        id,
        ..RevokeLease::default()
    })
}

/// Revokes the lease `id`, granted by entry `granted_index`, because it expired in `epoch`. This is
/// a no-op if logged in a later epoch, where the lease may have been renewed.
#[must_use]
pub fn expire_lease(id: i64, granted_index: u64, epoch: Epoch) -> Command {
    Command::RevokeLease(RevokeLease {
        id,
        expired: true,
        granted_index,
        epoch: epoch.0,
    })
}

/// Continues the deletions of a compaction.
#[must_use]
pub fn sweep() -> Command {
    Command::Sweep(Sweep {})
}

/// Changes users or roles.
#[must_use]
pub fn auth(change: Change) -> Command {
    Command::Auth(AuthChange {
        change: Some(change),
    })
}

/// The comparisons and operations of a transaction, at all levels of nesting.
pub(crate) fn operations(txn: &TxnRequest) -> usize {
    let of = |op: &RequestOp| match &op.request {
        Some(request_op::Request::RequestTxn(nested)) => 1 + operations(nested),
        _ => 1,
    };
    let ops = txn.success.iter().chain(&txn.failure);
    txn.compare.len() + ops.map(of).sum::<usize>()
}
