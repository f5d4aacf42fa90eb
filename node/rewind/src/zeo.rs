//! Rewinds a whole ZODB database in one transaction.
//!
//! The transaction stores the old record and blob of every object that differs from the target.
//! Objects that were created after the target become unreachable.
//!
//! Other clients may commit meanwhile. ZODB's serial checks do not protect the rewind from them: they
//! miss commits to other objects, and the server merges some conflicts. So the open transaction
//! keeps adding the objects that others write. After its vote, while it holds the commit lock, it
//! finishes only if the database's last transaction is still the last one that it has compared.

mod difference;
mod session;
mod time;

use std::time::SystemTime;

use standby_core::texts::DISK_TOO_FULL;
use standby_core::texts::zeo::{
    CONFLICT_ERROR, OUT_OF_INODES, READ_ONLY_ERROR, STORAGE_ERROR, TRANSACTION_ERROR,
};
use standby_zeo_protocol::Tid;
use standby_zeo_transfer::history::transaction_after;
use standby_zeo_transfer::{CheckOptions, ClientError, TransferError, check_as_of};

use self::difference::Difference;
use self::session::{Session, Status};
use self::time::describe;
use crate::connection::Outage;
use crate::limits::{
    CATCH_UP_ROUNDS_MAX, CLOCK_SKEW_MAX, COMMIT_TIMEOUT, DISCONNECTS_MAX, SILENCE_TIMEOUT,
    WRITE_ATTEMPTS,
};
use crate::{Display, Error, Primary, Report, Result};

const UNRELATED: &str = "the copy shares no revision with the cluster, and may be another database; \
    --allow-unrelated replaces the cluster's contents with it all the same";

/// A ZEO cluster.
pub struct Zeo<P> {
    /// Opens connections to its primary.
    pub primary: P,
    /// The name of its storage.
    pub storage: String,
}

/// Where the old state is.
pub enum Source<P> {
    /// The cluster's own history, just after this transaction.
    Tid(u64),
    /// The cluster's own history, just before this transaction.
    Before(u64),
    /// The cluster's own history, at this Unix time.
    Time(f64),
    /// The current state of another cluster.
    Copy(Zeo<P>),
    /// Another cluster, just before its last transaction, which must be this one.
    CopyBefore(Zeo<P>, u64),
}

/// How to rewind.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether to commit the difference, instead of only reporting it.
    pub apply: bool,
    /// Whether to skip the check that every object which is reachable at the target can be loaded.
    pub skip_check: bool,
    /// Whether to accept a copy that shares no revision with the cluster.
    pub allow_unrelated: bool,
    /// How much to report.
    pub display: Display,
}

/// A transaction whose `tpc_finish` was sent but not answered, so it may or may not be committed.
struct InDoubt {
    /// The last transaction before it.
    previous: Tid,
    description: String,
    report: Report,
}

struct Run<P> {
    cluster: Zeo<P>,
    source: Source<P>,
    options: Options,
    in_doubt: Option<InDoubt>,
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
        Some(InDoubt { previous, .. }) => Error::Failed(format!(
            "{error}. The rewind may have been committed after transaction {previous}; the same \
             command without --apply shows whether anything is left"
        )),
    })
}

impl<P: Primary> Run<P> {
    /// Starts the rewind over on a new connection whenever it loses one.
    async fn through_failovers(&mut self) -> Result<Report> {
        let mut session = self.connect().await?;
        let mut disconnects = 0;
        loop {
            let cause = match self.attempt(session).await {
                Err(Error::Unavailable(cause)) if disconnects < DISCONNECTS_MAX => cause,
                result => return result,
            };
            disconnects += 1;
            session = self.reconnect(cause).await?;
        }
    }

    async fn reconnect(&mut self, mut cause: String) -> Result<Session> {
        let mut outage = Outage::new(self.options.display.quiet);
        loop {
            outage.pause(cause).await?;
            match self.connect().await {
                Err(Error::Unavailable(next_cause)) => cause = next_cause,
                connected => return connected,
            }
        }
    }

    async fn connect(&mut self) -> Result<Session> {
        let copy = match &mut self.source {
            Source::Copy(copy) | Source::CopyBefore(copy, _) => Some(copy),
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
        let is_unrelated = session.copy.is_some() && !difference.shares_revisions;
        let obstacle = (is_unrelated && !self.options.allow_unrelated).then_some(UNRELATED);
        if !self.options.apply || difference.is_empty() {
            let mut report = difference.report();
            let warning = obstacle.map(|why| format!("--apply would refuse: {why}"));
            report.warnings.extend(warning);
            return Ok(report);
        }
        if let Some(why) = obstacle {
            return Err(Error::Refused(why.to_owned()));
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

    /// Returns the transaction ID of the target in the source, and the cluster's status at the start.
    async fn target(&self, session: &mut Session) -> Result<(Tid, Status)> {
        let start = Status::of(&mut session.cluster, Tid::MAX).await?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let last = start.last;
        let target = match self.source {
            Source::Copy(_) => session.source().last_transaction().await?,
            Source::CopyBefore(_, tid) => {
                if session.source().last_transaction().await? != Tid(tid) {
                    let why = format!("the backup has no transaction {}", Tid(tid));
                    return Err(Error::Future(why));
                }
                Tid(tid).previous()
            }
            Source::Tid(tid) if Tid(tid) <= last => Tid(tid),
            Source::Before(tid) if Tid(tid) <= last => Tid(tid).previous(),
            // Transaction IDs never decrease. After one commit under a clock that ran ahead, the later
            // IDs no longer show when their transactions were committed.
            Source::Time(_)
                if self.options.apply && last.to_unix() > (now + CLOCK_SKEW_MAX).as_secs_f64() =>
            {
                return Err(Error::Refused(format!(
                    "the last transaction, {}, is ahead of this machine's clock, so a time may select \
                     too early a state; name the first wrong transaction with --before",
                    describe(last)
                )));
            }
            Source::Time(time) if time <= now.as_secs_f64().max(last.to_unix()) => {
                Tid::from_unix(time).min(last)
            }
            Source::Tid(_) | Source::Before(_) | Source::Time(_) => {
                return Err(Error::Future(format!(
                    "the target is in the future: the last transaction is {}",
                    describe(last)
                )));
            }
        };
        session.verify(target, &start).await?;
        if let Source::Tid(named) | Source::Before(named) = self.source {
            session.require(Tid(named)).await?;
        }
        Ok((target, start))
    }

    /// Fails unless every object that is reachable at `target` can be loaded.
    async fn check(&self, session: &mut Session, target: Tid) -> Result<()> {
        let quiet = self.options.display.quiet;
        let checked = check_as_of(session.source(), target, &CheckOptions { quiet }).await?;
        session.source().set_timeout(SILENCE_TIMEOUT);
        let Some(first) = checked.problems.first() else {
            return Ok(());
        };
        Err(Error::Damaged(format!(
            "the target is damaged or incomplete in {} places; the first: {first}. \
             --skip-check rewinds to it as it is",
            checked.problem_count
        )))
    }

    /// Makes one attempt to commit the difference. Returns `None` if another client's commit got in
    /// the way, in which case nothing was written.
    async fn commit(
        &mut self,
        session: &mut Session,
        difference: &mut Difference,
        start: &Status,
    ) -> Result<Option<Report>> {
        let description = format!("Rewind to {}", describe(difference.target));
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
            Err(error) if matches!(error, ClientError::Conflict(_)) || error.is(CONFLICT_ERROR) => {
                return Ok(None);
            }
            voted => voted?,
        }
        // The vote holds the commit lock, so the last transaction is final. If this call fails,
        // closing the connection aborts the transaction.
        if session.verify(difference.target, start).await? != difference.last {
            session.cluster.abort(id).await?;
            return Ok(None);
        }
        self.in_doubt = Some(InDoubt {
            previous: difference.last,
            description,
            report: difference.report(),
        });
        let tid = session.cluster.finish(id).await?;
        Ok(self.committed(tid))
    }

    /// Ends the doubt about the sent transaction, which was committed as `tid`, and returns its report.
    fn committed(&mut self, tid: Tid) -> Option<Report> {
        self.in_doubt.take().map(|sent| Report {
            after: Some(tid.to_string()),
            ..sent.report
        })
    }

    /// The report of a commit whose reply was lost, if it took effect.
    async fn resolve_doubt(&mut self, session: &mut Session) -> Result<Option<Report>> {
        let Some(sent) = &self.in_doubt else {
            return Ok(None);
        };
        let client = &mut session.cluster;
        if Status::of(client, Tid::MAX).await?.last == sent.previous {
            // The old connection can still commit while it holds the commit lock. An empty vote waits
            // for that lock, and the status call then waits for any queued commit.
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
            _ if error.is(READ_ONLY_ERROR) => Self::Refused("the database is read-only".to_owned()),
            _ if error.is(STORAGE_ERROR) => Self::Damaged(text),
            _ if text.contains(DISK_TOO_FULL) || text.contains(OUT_OF_INODES) => {
                Self::NoSpace(text)
            }
            _ if error.is(TRANSACTION_ERROR) => Self::Refused(text),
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
