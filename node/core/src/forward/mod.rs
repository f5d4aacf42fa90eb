//! Forwarding: writes and linearizable reads that are submitted to any candidate, and survive a
//! change of primary (V14).
//!
//! A node keeps its requests in an outbox and sends them to the primary, which may be itself. A
//! command is sent for one epoch, and the primary appends it in that epoch or never. The node
//! recognizes the command in its own log by its [`origin`]. Once it has committed an entry of a
//! later epoch, a command that it has not seen can never commit (V6), and is sent again.
//!
//! What else happens to a command in flight:
//!
//! - If the connection breaks, it is sent again after the handshake. The primary remembers each
//!   run's highest sequence number, and drops what it has had. Memory suffices, because a restarted
//!   primary has a new epoch (V3).
//! - If the node installs a snapshot, it fails with an unknown outcome, because a snapshot has no
//!   origins.
//! - If the primary is overloaded or its disk is full, it is refused. If the refusal is lost with
//!   the connection, it times out, and is not sent again.
//!
//! The commands in flight are bounded, because they share a connection with the node's
//! acknowledgements. The primary sends its commit index at once to a standby that has some. Other
//! followers get an entry only when it is committed, and must sync it before they apply it.

pub(crate) mod inbox;
pub(crate) mod limits;
pub mod origin;

use bytes::Bytes;

use crate::ids::{Epoch, Index};

/// A forwarded command's sequence number within one run of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A command on its way to the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Its sequence number.
    pub ticket: Ticket,
    /// The log entry's payload, which ends in the command's origin.
    pub payload: Bytes,
    /// Whether it is allowed when the disk is full.
    pub frees_space: bool,
}

/// Why a primary does not append a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Too many commands are waiting.
    Overloaded,
    /// The primary's disk is too full.
    DiskFull {
        /// The free disk space.
        free_bytes: u64,
        /// The reserve that must stay free.
        needed_bytes: u64,
    },
}

/// Why a forwarded command has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The primary refused it; nothing was written.
    Refused(Refusal),
    /// This node is never promoted; nothing was written.
    Unsupported,
    /// A snapshot replaced the log that would have shown whether it took effect.
    Unknown,
}

/// A message between a node that forwards and its primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// To the primary: append these commands in `epoch` or never.
    Commands {
        /// The epoch that the commands are for.
        epoch: Epoch,
        /// Identifies the sender's process run.
        run: u64,
        /// The commands, in ascending order.
        commands: Vec<Command>,
    },
    /// To the primary: asks for its commit index, under proof of primacy (V5).
    Read {
        /// Increases with each request, and is echoed in the reply.
        sequence: u64,
    },
    /// From the primary: the command is not appended in `epoch`.
    Refused {
        /// The primary's epoch.
        epoch: Epoch,
        /// The command.
        ticket: Ticket,
        /// The reason.
        refusal: Refusal,
    },
    /// From the primary: its commit index, sent at once because the receiver's clients wait for it.
    Commit {
        /// The primary's epoch.
        epoch: Epoch,
        /// The commit index.
        commit: Index,
        /// The `sequence` of the `Read` that this answers.
        read: Option<u64>,
    },
}

/// The end of a forwarded command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// The command is the entry at this index, which the next `Commit` output covers.
    Committed(Ticket, Index),
    /// The command has no outcome.
    Failed(Ticket, Failure),
}
