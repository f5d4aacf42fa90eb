//! The calls between a client and a node. A client has one call in progress at a time.

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};

use super::application::Write;
use super::object::Object;

/// Identifies a connection; unique in a run.
pub type ConnectionId = u64;

#[derive(Debug)]
pub enum Request {
    /// `register`, and `getInvalidations` for the cache's last tid.
    Register {
        read_only: bool,
        cached: Tid,
    },
    /// `ping`, which `server_sync` clients call at the start of a transaction.
    Sync,
    /// `loadBefore` of the revision that was current at a tid.
    Load(Oid, Tid),
    LoadBlob(Oid, Tid),
    NewOids,
    /// Begins a transaction unless one is open, and adds writes to it.
    Store(Vec<Write>),
    Vote,
    Finish,
    Abort,
    /// The connection is closed. It has no response.
    Close,
}

/// A revision, and the range of tids in which it is current.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub object: Object,
    pub start: Tid,
    pub end: Option<Tid>,
}

#[derive(Debug)]
pub enum Response {
    Registered {
        last: Tid,
        /// `None` if the client must drop its cache.
        changed: Option<Vec<Oid>>,
    },
    Synced,
    /// `None` if the node has no revision for that tid.
    Loaded(Oid, Option<Loaded>),
    Blob(Oid, Tid, Option<Bytes>),
    Oids(Vec<Oid>),
    Stored,
    /// The conflicts for the client to resolve, with the committed serials.
    Voted(Vec<(Oid, Tid)>),
    Finished(Tid),
    /// The transaction was aborted, on request or by the server.
    Aborted,
    /// Another client's commit. Not a response to a call.
    Invalidate(Tid, Vec<Oid>),
    /// The connection is closed.
    Closed,
}
