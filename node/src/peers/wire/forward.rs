//! The encoding of forwarded requests and their replies. A follower sends them, and a primary only
//! replies.

use standby_core::forward::{Command, Message, Refusal, Ticket};
use standby_core::{Epoch, Index};
use standby_store::limits::FRAME_PAYLOAD_MAX_BYTES;

use super::WireError;
use super::schema::{WireCommand, WireCommands, WireCommit, WireKind, WireRefusal};

pub(super) fn encode(message: &Message) -> WireKind {
    match *message {
        Message::Commands {
            epoch,
            run,
            ref commands,
        } => {
            let commands = commands.iter().map(|command| WireCommand {
                ticket: command.ticket.0,
                payload: command.payload.clone(),
                frees_space: command.frees_space,
            });
            WireKind::Forward(WireCommands {
                epoch: epoch.0,
                run,
                commands: commands.collect(),
                level: 0,
            })
        }
        Message::Read { sequence } => WireKind::ForwardRead(sequence),
        Message::Refused {
            epoch,
            ticket,
            refusal,
        } => {
            let (free_bytes, needed_bytes) = match refusal {
                Refusal::Overloaded => (None, 0),
                Refusal::DiskFull {
                    free_bytes,
                    needed_bytes,
                } => (Some(free_bytes), needed_bytes),
            };
            WireKind::ForwardRefused(WireRefusal {
                epoch: epoch.0,
                ticket: ticket.0,
                free_bytes,
                needed_bytes,
            })
        }
        Message::Commit {
            epoch,
            commit,
            read,
        } => WireKind::Commit(WireCommit {
            epoch: epoch.0,
            commit: commit.0,
            read,
        }),
    }
}

impl WireCommands {
    /// Rejects an oversized command, because the log rejecting it would be fatal.
    pub(super) fn decode_commands(self) -> Result<Message, WireError> {
        let commands = self.commands.into_iter().map(|command| {
            let given = command.payload.len();
            if given > FRAME_PAYLOAD_MAX_BYTES {
                return Err(WireError::Content(format!(
                    "a forwarded command has {given} bytes, but the limit is \
                     {FRAME_PAYLOAD_MAX_BYTES}"
                )));
            }
            Ok(Command {
                ticket: Ticket(command.ticket),
                payload: command.payload,
                frees_space: command.frees_space,
            })
        });
        Ok(Message::Commands {
            epoch: Epoch(self.epoch),
            run: self.run,
            commands: commands.collect::<Result<_, _>>()?,
        })
    }
}

impl From<WireRefusal> for Message {
    fn from(refused: WireRefusal) -> Self {
        let disk_full = |free_bytes| Refusal::DiskFull {
            free_bytes,
            needed_bytes: refused.needed_bytes,
        };
        Self::Refused {
            epoch: Epoch(refused.epoch),
            ticket: Ticket(refused.ticket),
            refusal: refused.free_bytes.map_or(Refusal::Overloaded, disk_full),
        }
    }
}

impl From<WireCommit> for Message {
    fn from(notice: WireCommit) -> Self {
        Self::Commit {
            epoch: Epoch(notice.epoch),
            commit: Index(notice.commit),
            read: notice.read,
        }
    }
}
