//! Rewinds a whole ZODB database in one transaction.
//!
//! The transaction stores the old record and blob of every object that differs from the target.
//! Newer objects become unreachable. Serial checks would miss commits to other objects, and the
//! server merges some conflicts, so the transaction finishes only if, under the commit lock, the
//! last transaction is still the one that was compared. Commits that arrive earlier are taken in.

mod difference;
mod session;

use std::time::SystemTime;

use standby_zeo_protocol::Tid;
use standby_zeo_transfer::history::transaction_after;
use standby_zeo_transfer::{CheckOptions, ClientError, TransferError, check_as_of};

use self::difference::Difference;
use self::session::{Session, Status};
use crate::connection::Outage;
use crate::limits::{
    CATCH_UP_ROUNDS_MAX, CLOCK_SKEW_MAX, COMMIT_TIMEOUT, DISCONNECTS_MAX, SILENCE_TIMEOUT,
    WRITE_ATTEMPTS,
};
use crate::{Display, Error, Primary, Report, Result};

/// A ZEO cluster.
pub struct Zeo<P> {
    /// The way to it.
    pub primary: P,
    /// The name of its storage.
    pub storage: String,
}

/// Where the old state is.
pub enum Source<P> {
    /// In the history, after this transaction.
    Tid(u64),
    /// In the history, just before this transaction.
    Before(u64),
    /// In the history, at this Unix time.
    Time(f64),
    /// In another cluster, as it is now.
    Copy(Zeo<P>),
}

/// How to rewind.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Commit the difference, instead of only reporting it.
    pub apply: bool,
    /// Do not check first that all that the root reaches at the target can be loaded.
    pub skip_check: bool,
    /// What to show.
    pub display: Display,
}

/// A transaction whose finish was sent.
struct Sent {
    previous: Tid,
    description: String,
    report: Report,
}

struct Run<P> {
    cluster: Zeo<P>,
    source: Source<P>,
    options: Options,
    in_doubt: Option<Sent>,
}

/// Compares a cluster with `source`, and commits the difference if asked. The commit is atomic.
pub async fn rewind<P: Primary>(
    cluster: Zeo<P>,
    source: Source<P>,
    options: Options,
) -> Result<Report> {
    let mut run = Run {
        cluster,
        source,
        options,
        in_doubt: None,
    };
    let result = Box::pin(run.through_failovers()).await;
    result.map_err(|error| match run.in_doubt {
        None => error,
        Some(Sent { previous, .. }) => Error::Failed(format!(
            "{error}. The rewind may have been committed after transaction {previous}; the same \
             command without --apply shows whether anything is left"
        )),
    })
}

impl<P: Primary> Run<P> {
    async fn through_failovers(&mut self) -> Result<Report> {
        let mut session = self.connect().await?;
        let mut disconnects = 0;
        loop {
            let mut cause = match self.attempt(session).await {
                Err(Error::Unavailable(cause)) if disconnects < DISCONNECTS_MAX => cause,
                result => return result,
            };
            disconnects += 1;
            let mut outage = Outage::new(self.options.display.quiet);
            session = loop {
                outage.pause(cause).await?;
                cause = match self.connect().await {
                    Err(Error::Unavailable(cause)) => cause,
                    connected => break connected?,
                };
            };
        }
    }

    async fn connect(&mut self) -> Result<Session> {
        let copy = match &mut self.source {
            Source::Copy(copy) => Some(copy),
            Source::Tid(_) | Source::Before(_) | Source::Time(_) => None,
        };
        Session::open(&mut self.cluster, copy).await
    }

    async fn attempt(&mut self, mut session: Session) -> Result<Report> {
        let session = &mut session;
        if let Some(report) = self.resolve_doubt(session).await? {
            return Ok(report);
        }
        let (target, start) = self.target(session).await?;
        let found = Difference::find(session, target, self.options.display).await;
        let mut difference = session.verified(found, target, &start).await?;
        if !self.options.apply || difference.is_empty() {
            return Ok(difference.report());
        }
        if !self.options.skip_check {
            let checked = self.check(session, target).await;
            session.verified(checked, target, &start).await?;
        }
        for _ in 0..WRITE_ATTEMPTS {
            if let Some(report) = self.commit(session, &mut difference, &start).await? {
                return Ok(report);
            }
        }
        Err(Error::Refused(format!(
            "other clients committed during each of {WRITE_ATTEMPTS} attempts, and nothing was \
             written; stop the busiest for the time of the rewind"
        )))
    }

    /// The source's transaction ID, and the cluster's status.
    async fn target(&self, session: &mut Session) -> Result<(Tid, Status)> {
        let start = Status::of(&mut session.cluster, Tid::MAX).await?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let last = start.last;
        let target = match self.source {
            Source::Copy(_) => session.source().last_transaction().await?,
            Source::Tid(tid) if Tid(tid) <= last => Tid(tid),
            Source::Before(tid) if Tid(tid) <= last => Tid(tid).previous(),
            // Transaction IDs never go back, so they stay ahead after one wrong clock.
            Source::Time(_)
                if self.options.apply && last.to_unix() > (now + CLOCK_SKEW_MAX).as_secs_f64() =>
            {
                return Err(Error::Refused(format!(
                    "the last transaction, {}, is ahead of this machine's clock, so a time may select \
                     too early a state; name the first wrong transaction with --before",
                    difference::describe(last)
                )));
            }
            Source::Time(time) if time <= now.as_secs_f64().max(last.to_unix()) => {
                Tid::from_unix(time).min(last)
            }
            Source::Tid(_) | Source::Before(_) | Source::Time(_) => {
                return Err(Error::Future(format!(
                    "the target is in the future: the last transaction is {}",
                    difference::describe(last)
                )));
            }
        };
        session.verify(target, &start).await?;
        if let Source::Tid(named) | Source::Before(named) = self.source {
            session.require(Tid(named)).await?;
        }
        Ok((target, start))
    }

    async fn check(&self, session: &mut Session, target: Tid) -> Result<()> {
        let quiet = self.options.display.quiet;
        let checked = check_as_of(session.source(), target, &CheckOptions { quiet }).await?;
        session.source().set_timeout(SILENCE_TIMEOUT);
        checked.problems.first().map_or(Ok(()), |first| {
            Err(Error::Damaged(format!(
                "the target is damaged or incomplete in {} places; the first: {first}. \
                 --skip-check rewinds to it as it is",
                checked.problem_count
            )))
        })
    }

    /// `None` if another commit came first.
    async fn commit(
        &mut self,
        session: &mut Session,
        difference: &mut Difference,
        start: &Status,
    ) -> Result<Option<Report>> {
        let description = format!("Rewind to {}", difference::describe(difference.target));
        let id = session.cluster.begin_with(&description);
        let mut objects = difference.objects();
        for _ in 0..CATCH_UP_ROUNDS_MAX {
            if let Err(error) = difference.store(session, id, &objects).await {
                return session.verified(Err(error), difference.target, start).await;
            }
            let compared = difference.last;
            objects = difference.catch_up(session).await?;
            if difference.last == compared {
                break;
            }
        }
        if !objects.is_empty() {
            session.cluster.abort(id).await?;
            return Ok(None);
        }
        session.cluster.set_timeout(COMMIT_TIMEOUT);
        match session.cluster.vote(id).await {
            Err(error)
                if matches!(error, ClientError::Conflict(_)) || error.is("ConflictError") =>
            {
                return Ok(None);
            }
            voted => voted?,
        }
        // After an error, closing the connection aborts the transaction.
        if session.verify(difference.target, start).await? != difference.last {
            session.cluster.abort(id).await?;
            return Ok(None);
        }
        self.in_doubt = Some(Sent {
            previous: difference.last,
            description,
            report: difference.report(),
        });
        let tid = session.cluster.finish(id).await?;
        Ok(self.committed(tid))
    }

    fn committed(&mut self, tid: Tid) -> Option<Report> {
        self.in_doubt.take().map(|sent| Report {
            after: Some(tid.to_string()),
            ..sent.report
        })
    }

    /// The report of a commit whose reply was lost, if it took effect.
    async fn resolve_doubt(&mut self, session: &mut Session) -> Result<Option<Report>> {
        let (Some(sent), client) = (&self.in_doubt, &mut session.cluster) else {
            return Ok(None);
        };
        if Status::of(client, Tid::MAX).await?.last == sent.previous {
            // The old connection may still finish, until it has lost the commit lock.
            client.set_timeout(COMMIT_TIMEOUT);
            let id = client.begin();
            client.vote(id).await?;
            client.abort(id).await?;
            client.set_timeout(SILENCE_TIMEOUT);
            Status::of(client, Tid::MAX).await?;
        }
        let next = transaction_after(client, sent.previous).await?;
        let own = next.filter(|next| next.description == sent.description.as_bytes());
        let report = own.and_then(|own| self.committed(own.tid));
        self.in_doubt = None;
        Ok(report)
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let text = match &error {
            ClientError::Server(raised) => raised.message(),
            other => other.to_string(),
        };
        match error {
            ClientError::Blob(cause) => Self::File {
                path: std::env::temp_dir(),
                cause,
            },
            ClientError::Greeting(_) => Self::Unavailable(text),
            _ if error.is_disconnect() => Self::Unavailable(text),
            _ if error.is("ReadOnlyError") => Self::Refused("the database is read-only".to_owned()),
            _ if error.is("StorageError") => Self::Damaged(text),
            _ if text.contains("too full") || text.contains("out of inodes") => Self::NoSpace(text),
            _ if error.is("StorageTransactionError") => Self::Refused(text),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl From<TransferError> for Error {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::Client(error) => error.into(),
            TransferError::Packed | TransferError::PackedDuringCheck => session::packed_meanwhile(),
            other => Self::Failed(other.to_string()),
        }
    }
}
