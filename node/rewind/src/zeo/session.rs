//! The connections of a rewind, and the conditions under which their histories can be trusted.

use standby_zeo_protocol::{Tid, Value};
use standby_zeo_transfer::client::parse;
use standby_zeo_transfer::history::transaction_after;
use standby_zeo_transfer::remote::Remote;
use standby_zeo_transfer::{Client, ClientOptions};

use super::Zeo;
use super::time::describe;
use crate::limits::SILENCE_TIMEOUT;
use crate::{Error, Primary, Result};

/// The state of a primary's history, once the commits and packs that were queued have been applied.
#[expect(clippy::struct_excessive_bools, reason = "the fields of a reply")]
pub(super) struct Status {
    pub last: Tid,
    packed: Tid,
    is_packing: bool,
    /// Whether garbage is still to be removed, which may be so after the pack has ended.
    is_compacting: bool,
    is_importing: bool,
    /// Whether revisions are missing after the transaction that was passed to [`Status::of`].
    has_holes: bool,
}

impl Status {
    pub async fn of(client: &mut Client, tid: Tid) -> Result<Self> {
        let reply = client.call("history_status", (tid,)).await?;
        Ok(parse(&reply, Self::from_reply)?)
    }

    fn from_reply(reply: &Value) -> Option<Self> {
        let flag = |name| reply.get(name).map(Value::is_true);
        Some(Self {
            last: reply.get("last")?.as_tid()?,
            packed: reply.get("packed")?.as_tid()?,
            is_packing: flag("packing")?,
            is_compacting: flag("compacting")?,
            is_importing: flag("importing")?,
            has_holes: flag("holes")?,
        })
    }

    /// Why the history may lack transactions after `tid`, which was passed to [`Status::of`].
    pub fn omission(&self, tid: Tid) -> Option<String> {
        if tid < self.packed {
            Some(format!(
                "a pack has removed those up to {}",
                describe(self.packed)
            ))
        } else {
            let hole = "the primary's history has a hole";
            self.has_holes.then(|| hole.to_owned())
        }
    }

    /// Fails unless the state as of `tid` is complete, and no pack is about to remove parts of it.
    /// `name` is what the error calls the database.
    fn check(&self, tid: Tid, name: &str) -> Result<()> {
        if self.is_importing {
            return Err(Error::Refused(format!(
                "an import into {name} is in progress"
            )));
        }
        if tid < self.packed {
            let packed = describe(self.packed);
            return Err(Error::Gone(format!(
                "{name} has been packed beyond the target, up to {packed}"
            )));
        }
        if self.has_holes {
            return Err(Error::Gone(
                "the primary's history has a hole after the target, because it caught up by fast \
                 recovery. Another node may have all of it, and a switchover makes that the primary"
                    .to_owned(),
            ));
        }
        if self.is_packing {
            return Err(Error::Refused(format!(
                "a pack is already running in {name}; wait for its end"
            )));
        }
        Ok(())
    }
}

pub(super) fn packed_meanwhile() -> Error {
    Error::Refused("the database was packed during the rewind; run the command again".to_owned())
}

/// The connections of one attempt.
pub(super) struct Session {
    /// The connection to the cluster that is rewound.
    pub cluster: Client,
    /// The connection to the other cluster, if the target is in one.
    pub copy: Option<Client>,
    /// What the cluster's server reports about its database.
    pub remote: Remote,
    /// What the server behind [`Session::source`] reports about its database.
    pub source_remote: Remote,
}

async fn connect(zeo: &mut Zeo<impl Primary>) -> Result<(Client, Remote)> {
    let socket = zeo.primary.connect().await;
    let socket = socket.map_err(|cause| Error::Unavailable(cause.to_string()))?;
    let options = ClientOptions {
        storage: zeo.storage.clone(),
        timeout: SILENCE_TIMEOUT,
        ..ClientOptions::default()
    };
    let mut client = Client::over(socket, &options).await?;
    let remote = Remote::describe(&mut client).await?;
    if !remote.is_extended() {
        let why = "the server is not a Standby node, so it cannot rewind";
        return Err(Error::Refused(why.to_owned()));
    }
    Ok((client, remote))
}

impl Session {
    pub async fn open<P: Primary>(cluster: &mut Zeo<P>, copy: Option<&mut Zeo<P>>) -> Result<Self> {
        let (cluster, remote) = connect(cluster).await?;
        let (copy, source_remote) = match copy {
            Some(copy) => {
                let (client, copy_remote) = connect(copy).await?;
                (Some(client), copy_remote)
            }
            None => (None, remote),
        };
        Ok(Self {
            cluster,
            copy,
            remote,
            source_remote,
        })
    }

    /// The connection from which the target is read: the copy if there is one, or else the cluster.
    pub fn source(&mut self) -> &mut Client {
        self.copy.as_mut().unwrap_or(&mut self.cluster)
    }

    /// Fails unless the history has the transaction `tid`. An ID from another cluster, or one that a
    /// forced promotion has lost, would otherwise silently select the state at the time it encodes.
    pub async fn require(&mut self, tid: Tid) -> Result<()> {
        let status = Status::of(&mut self.cluster, tid.previous()).await?;
        // A pack or a hole may have removed the transaction, so its absence proves nothing.
        if tid <= status.packed || status.has_holes {
            return Ok(());
        }
        match transaction_after(&mut self.cluster, tid.previous()).await? {
            Some(found) if found.tid == tid => Ok(()),
            _ => Err(Error::Future(format!(
                "the database has no transaction {tid}"
            ))),
        }
    }

    /// Returns the result of a read, unless [`Session::verify`] fails. Its error also replaces that of
    /// the read, because a concurrent pack is the likely cause of both.
    pub async fn verified<T>(&mut self, read: Result<T>, target: Tid, start: &Status) -> Result<T> {
        if !matches!(read, Err(Error::Unavailable(_) | Error::File { .. })) {
            self.verify(target, start).await?;
        }
        read
    }

    /// Fails if a pack or an import may have invalidated what was read since `start`. Returns the
    /// cluster's last transaction.
    pub async fn verify(&mut self, target: Tid, start: &Status) -> Result<Tid> {
        let Some(copy) = &mut self.copy else {
            let status = Status::of(&mut self.cluster, target).await?;
            status.check(target, "the database")?;
            return Ok(status.last);
        };
        Status::of(copy, target).await?.check(target, "the copy")?;
        let status = Status::of(&mut self.cluster, Tid::MAX).await?;
        status.check(Tid::MAX, "the database")?;
        // An unreachable object that equals the copy's is not stored again, so no pack may be about to
        // remove it.
        if status.is_compacting {
            let why = "the last pack is still removing garbage from the database; wait for its end";
            return Err(Error::Refused(why.to_owned()));
        }
        if status.packed != start.packed {
            return Err(packed_meanwhile());
        }
        Ok(status.last)
    }
}
