//! What the writer publishes about each transaction, and readers use to invalidate caches.

use std::sync::Arc;

use standby_zeo_protocol::{Oid, Tid};

/// A transaction that has become readable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The transaction.
    pub tid: Tid,
    /// The objects that it changed.
    pub oids: Arc<[Oid]>,
}
