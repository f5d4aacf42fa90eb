//! Serves a mirror's calls on the primary. They arrive on the control port, so no user is checked.

use futures::future::try_join_all;
use prost::Message as _;
use standby_interface::ReplicationError;

use super::node::Node;
use crate::blocking::run_blocking;
use crate::command::{self, Command};
use crate::error::EtcdError;
use crate::pb::mirrorpb::mirror::Step;
use crate::pb::mirrorpb::{Call, Mirror, Refusal, Reply};
use crate::state::Outcome;

struct Refused(Refusal, String);

impl From<EtcdError> for Refused {
    fn from(error: EtcdError) -> Self {
        Self(Refusal::Unavailable, error.to_string())
    }
}

impl From<ReplicationError> for Refused {
    fn from(error: ReplicationError) -> Self {
        match error {
            ReplicationError::DiskFull { .. } => Self(Refusal::Volume, error.to_string()),
            ReplicationError::TooLarge { .. } => Self(Refusal::TooLarge, error.to_string()),
            _ => Self(Refusal::Unavailable, error.to_string()),
        }
    }
}

impl Node {
    /// Rejects a call whose result must be current, while the source may be ahead.
    pub(super) fn check_not_mirroring(&self) -> Result<(), EtcdError> {
        (!self.view().is_mirroring()).ok_or(EtcdError::Mirroring)
    }

    /// Logs the call's commands, and describes the state after them.
    pub(crate) async fn mirror(&self, call: Call) -> Reply {
        let served = self.try_mirror(call).await;
        served.unwrap_or_else(|Refused(refusal, message)| Reply {
            refusal: refusal.into(),
            message,
            ..Reply::default()
        })
    }

    async fn try_mirror(&self, call: Call) -> Result<Reply, Refused> {
        self.replication().read_barrier().await?;
        let view = self.view();
        if view.is_mirroring() {
            self.admit_mirrored(&call.commands)?;
            try_join_all(
                call.commands
                    .into_iter()
                    .map(|command| self.log_mirrored(command)),
            )
            .await?;
        }
        let mut reply = Reply {
            mirroring: view.mirroring()?,
            revision: view.current_revision(),
            compacted: view.compacted_revision(),
            ..Reply::default()
        };
        if call.hash_revision > 0 {
            let hashed = run_blocking(|| view.hash_kv(call.hash_revision))?;
            reply.hash = hashed.hash;
            reply.compacted = hashed.compact_revision;
        }
        Ok(reply)
    }

    fn admit_mirrored(&self, commands: &[Mirror]) -> Result<(), Refused> {
        let mut bytes = 0;
        for command in commands {
            match &command.step {
                Some(Step::Revision(revision)) => bytes += revision.encoded_len() as u64,
                Some(_) => {}
                // An undecodable entry would crash every node.
                None => {
                    let message = "the node's version does not know the mirror's command";
                    return Err(Refused(Refusal::Unavailable, message.to_owned()));
                }
            }
        }
        let (refusal, name, limit) = match self.check_quota(bytes) {
            Ok(()) => return Ok(()),
            Err(_) if self.exceeds_quota(bytes) => (Refusal::Quota, "quota", self.quota_bytes()),
            Err(_) => (
                Refusal::Memory,
                "memory limit",
                self.view().memory().limit(),
            ),
        };
        let limit = limit.unwrap_or(0);
        Err(Refused(
            refusal,
            format!("the source has outgrown the {name} of {limit} bytes; raise it"),
        ))
    }

    /// Bypasses the limit on a request's size, because one small request can delete many keys.
    async fn log_mirrored(&self, command: Mirror) -> Result<(), Refused> {
        let command = Command::Mirror(command);
        let frees_space = command::frees_space(&command);
        let proposed = self
            .replication()
            .propose(command::encode(command), frees_space);
        let (_, outcome) = proposed.await?;
        match outcome {
            Outcome::Mirrored(Err(mismatch)) => Err(Refused(Refusal::Mismatch, mismatch)),
            _ => Ok(()),
        }
    }
}
