//! The connections of a rewind, and the conditions under which their histories can be trusted.

use standby_zeo_protocol::{Tid, Value};
use standby_zeo_transfer::client::parse;
use standby_zeo_transfer::history::transaction_after;
use standby_zeo_transfer::remote::Remote;
use standby_zeo_transfer::{Client, ClientOptions};

use super::Zeo;
use super::difference::describe;
use crate::limits::SILENCE_TIMEOUT;
use crate::{Error, Primary, Result};

/// A primary's history, including the commits and packs that were queued.
#[expect(clippy::struct_excessive_bools, reason = "the fields of a reply")]
pub(super) struct Status {
    pub last: Tid,
    packed: Tid,
    is_packing: bool,
    /// Whether garbage is still to be removed, which may be so after the pack has ended.
    is_compacting: bool,
    is_importing: bool,
    /// Whether revisions after the given transaction are missing.
    has_holes: bool,
}

impl Status {
    pub async fn of(client: &mut Client, tid: Tid) -> Result<Self> {
        Ok(parse(
            &client.call("history_status", (tid,)).await?,
            |reply| {
                let flag = |name| reply.get(name).map(Value::is_true);
                Some(Self {
                    last: reply.get("last")?.as_tid()?,
                    packed: reply.get("packed")?.as_tid()?,
                    is_packing: flag("packing")?,
                    is_compacting: flag("compacting")?,
                    is_importing: flag("importing")?,
                    has_holes: flag("holes")?,
                })
            },
        )?)
    }

    /// Fails unless the state as of `tid` is whole, and is not about to lose objects.
    fn check(&self, tid: Tid, name: &str) -> Result<()> {
        Err(if self.is_importing {
            Error::Refused(format!("an import into {name} is in progress"))
        } else if tid < self.packed {
            let packed = describe(self.packed);
            Error::Gone(format!(
                "{name} has been packed beyond the target, up to {packed}"
            ))
        } else if self.has_holes {
            Error::Gone(
                "the primary's history has a hole after the target, because it caught up by fast \
                 recovery. Another node may have all of it, and a switchover makes that the primary"
                    .to_owned(),
            )
        } else if self.is_packing {
            Error::Refused(format!(
                "a pack is already running in {name}; wait for its end"
            ))
        } else {
            return Ok(());
        })
    }
}

pub(super) fn packed_meanwhile() -> Error {
    Error::Refused("the database was packed during the rewind; run the command again".to_owned())
}

pub(super) struct Session {
    pub cluster: Client,
    pub copy: Option<Client>,
    pub remote: Remote,
    /// That of the copy, or else the same again.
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
    if !remote.has_history_status {
        let why = "the primary is of a release that cannot rewind; upgrade it";
        return Err(Error::Refused(why.to_owned()));
    }
    Ok((client, remote))
}

impl Session {
    pub async fn open<P: Primary>(cluster: &mut Zeo<P>, copy: Option<&mut Zeo<P>>) -> Result<Self> {
        let (cluster, remote) = connect(cluster).await?;
        let (copy, source_remote) = match copy {
            Some(copy) => connect(copy).await.map(|(client, it)| (Some(client), it))?,
            None => (None, remote),
        };
        Ok(Self {
            cluster,
            copy,
            remote,
            source_remote,
        })
    }

    /// The connection that has the target.
    pub fn source(&mut self) -> &mut Client {
        self.copy.as_mut().unwrap_or(&mut self.cluster)
    }

    /// Fails unless the history has `tid`. One of another cluster, or one that a forced promotion
    /// has lost, would otherwise count as a time.
    pub async fn require(&mut self, tid: Tid) -> Result<()> {
        let status = Status::of(&mut self.cluster, tid.previous()).await?;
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

    /// Passes on what was read, unless a pack has overlapped it. That also explains most errors.
    pub async fn verified<T>(&mut self, read: Result<T>, target: Tid, start: &Status) -> Result<T> {
        if !matches!(read, Err(Error::Unavailable(_) | Error::File { .. })) {
            self.verify(target, start).await?;
        }
        read
    }

    /// Fails unless all that was read since `start` still holds. Returns the last transaction.
    pub async fn verify(&mut self, target: Tid, start: &Status) -> Result<Tid> {
        let Some(copy) = &mut self.copy else {
            let status = Status::of(&mut self.cluster, target).await?;
            return status.check(target, "the database").map(|()| status.last);
        };
        Status::of(copy, target).await?.check(target, "the copy")?;
        let status = Status::of(&mut self.cluster, Tid::MAX).await?;
        status.check(Tid::MAX, "the database")?;
        // Garbage that equals the copy's objects is not stored again, so none may be on its way out.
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
