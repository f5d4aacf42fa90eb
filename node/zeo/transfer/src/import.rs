//! Copies a `Data.fs` and its blobs to a server, keeping the transaction IDs.

mod dates;
mod follow;
mod late_blobs;
mod live;
mod manifest;
mod reconnect;
mod resume;
mod source;

use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;

use standby_core::texts::zeo::TID_NOT_LATER;
use standby_zeo_protocol::datafs::{Record, Transaction};
use standby_zeo_protocol::{Tid, Value};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::client::{Pending, TransactionId, parse};
use crate::error::AtPath;
use crate::history::transaction_after;
use crate::limits::{IMPORT_WINDOW, TRANSFER_TIMEOUT};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::{Client, ClientError, Summary, TransferError};
use manifest::Manifest;
use source::{Blob, Source};

/// What to import.
#[derive(Debug, Clone, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ImportOptions {
    /// The FileStorage file, usually Data.fs. It is only read. Its server must be stopped before the
    /// import can end.
    pub file: PathBuf,

    /// The file's blob directory, in the bushy or lawn layout. Default: FILE.blobs.
    #[arg(long, value_name = "DIR")]
    pub blob_dir: Option<PathBuf>,

    /// Import blob records whose files are missing. Opening such a blob fails.
    #[arg(long)]
    pub allow_missing_blobs: bool,

    /// Import no transactions, but add the blobs that an earlier import of the file lacked or got
    /// incomplete. The database may be in use.
    #[arg(long, conflicts_with_all = ["follow", "keep_open"])]
    pub add_blobs: bool,

    /// Import records that are not valid pickles. They can make garbage collection fail.
    #[arg(long)]
    pub allow_unreadable_records: bool,

    /// Import a file that ends in an incomplete transaction or in zeros, without that ending.
    #[arg(long)]
    pub allow_truncated: bool,

    /// Import transactions whose IDs are out of order, as after a clock went back, under later IDs.
    #[arg(long)]
    pub allow_renumbering: bool,

    /// Undo the compression of zc.zlibstorage, for clients that do not use it.
    #[arg(long)]
    pub decompress: bool,

    /// Keep importing what is committed to the file. To finish, stop the old server and send this
    /// process SIGUSR1. The import reconnects after a failover.
    #[arg(long)]
    pub follow: bool,

    /// Leave the import in progress because another run follows. Commits and packs are refused
    /// until a run without this flag succeeds. The old server may run meanwhile.
    #[arg(long)]
    pub keep_open: bool,

    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

impl ImportOptions {
    /// Whether the old server may be running when the import begins.
    fn expects_commits(&self) -> bool {
        self.follow || self.keep_open
    }
}

/// A file that was checked completely and can be imported.
pub struct Import {
    source: Source,
    options: ImportOptions,
    manifest: Manifest,
    /// The size of the file and its blobs.
    total_bytes: u64,
    /// The size of the blobs that are sent or already present.
    blob_bytes: u64,
    summary: Summary,
    /// The target's last transaction when this run began.
    began_at: Option<Tid>,
    /// The signal that ends `--follow`.
    finish: Option<Signal>,
    /// Whether the signal to finish has come.
    finishing: bool,
    /// The last transaction, once all are sent and compared.
    completed: Option<Tid>,
    /// The connections lost since the import last caught up.
    disconnects: u32,
}

/// A transaction that was sent but is not yet known to be committed.
struct InFlight {
    tid: Tid,
    vote: Pending,
    finish: Pending,
}

impl Import {
    /// Reads the whole file and looks for every blob. Nothing is written.
    pub fn check(options: &ImportOptions) -> Result<Self, TransferError> {
        let mut source = Source::open(options)?;
        if !options.expects_commits() && !options.add_blobs {
            source.check_no_writer()?;
        }
        let total_bytes = source.check(options.quiet)?;
        // The summary repeats this, but by then only a new database can undo it.
        for warning in source
            .date_warning()
            .into_iter()
            .chain(source.live_missing())
        {
            follow::report(&format!("warning, before anything is written: {warning}"));
        }
        Ok(Self {
            source,
            options: options.clone(),
            manifest: Manifest::default(),
            total_bytes,
            blob_bytes: 0,
            summary: Summary::default(),
            began_at: None,
            finish: None,
            finishing: false,
            completed: None,
            disconnects: 0,
        })
    }

    /// Sends the transactions that the server lacks, and compares the result with the file. The
    /// server must be empty or hold a prefix of the file. It refuses the commits of applications,
    /// and does not pack, until a run succeeds.
    pub async fn run(mut self, client: &mut Client) -> Result<Summary, TransferError> {
        Box::pin(self.session(client)).await
    }

    /// Runs the import over one connection. After an error, it can be called with another.
    async fn session(&mut self, client: &mut Client) -> Result<Summary, TransferError> {
        if self.options.follow && self.finish.is_none() {
            let finish = signal(SignalKind::user_defined1());
            self.finish = Some(finish.map_err(TransferError::Signal)?);
        }
        client.set_timeout(TRANSFER_TIMEOUT);
        let remote = Remote::describe(client).await?;
        if self.options.add_blobs {
            return late_blobs::add(&mut self.source, client, &remote).await;
        }
        if !self.is_complete(client).await? {
            self.copy(client, &remote).await?;
        }
        let mut summary = Summary {
            warnings: self.warnings(),
            ..self.summary
        };
        let warning = if !remote.is_extended() {
            "this server cannot suspend packs for an import; do not pack it before the last run"
        } else if self.options.keep_open {
            "the import stays in progress, so commits and packs are refused, until a run without \
             --keep-open"
        } else {
            client.call("set_importing", (false,)).await?;
            return Ok(summary);
        };
        summary.warnings.push(warning.to_owned());
        Ok(summary)
    }

    /// Whether only the end of the import was interrupted. If that took effect, applications may
    /// have committed since, so the target's last transaction need not be the file's.
    async fn is_complete(&self, client: &mut Client) -> Result<bool, TransferError> {
        let Some(last) = self.completed else {
            return Ok(false);
        };
        let found = transaction_after(client, last.previous()).await?;
        Ok(found.is_some_and(|found| found.tid == last))
    }

    async fn copy(&mut self, client: &mut Client, remote: &Remote) -> Result<(), TransferError> {
        self.completed = None;
        // The target is checked before it is marked, so that a refused one can still commit and pack.
        self.source.set_target(!remote.has_private_blobs)?;
        self.resume(client, remote).await?;
        if remote.is_extended() {
            client.call("set_importing", (true,)).await?;
        }
        let quiet = self.options.quiet;
        self.send(client, quiet).await?;
        self.manifest
            .compare(client, self.summary.last, quiet)
            .await?;
        if self.options.follow {
            self.follow(client).await?;
        }
        self.last_round(client).await?;
        self.completed = Some(self.summary.last);
        Ok(())
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.source.warnings();
        warnings.extend_from_slice(&self.summary.warnings);
        warnings.extend(self.manifest.warning());
        warnings
    }

    /// Passes over the transactions that the target has, which must have their blobs.
    async fn resume(&mut self, client: &mut Client, remote: &Remote) -> Result<(), TransferError> {
        // Another node may answer now, so nothing that was compared before counts.
        self.manifest = Manifest::default();
        self.source.restart()?;
        let after = self.began_at.unwrap_or(Tid::MAX);
        let present =
            resume::skip_present(&mut self.source, &mut self.manifest, client, after).await?;
        self.summary = present.summary;
        self.began_at.get_or_insert(self.summary.last);
        // These are from an earlier run, whose last commits were still arriving.
        if client
            .take_invalidations()
            .iter()
            .any(|commit| commit.tid > self.summary.last)
        {
            return Err(TransferError::OtherWriter);
        }
        self.blob_bytes = present.blob_bytes;
        let lacking = self.manifest.compare_blobs(client, remote).await?;
        if lacking.count > 0 && !self.options.allow_missing_blobs {
            let count = lacking.count;
            let first = lacking.first;
            return Err(TransferError::TargetLacksBlobs { count, first });
        }
        self.summary
            .warnings
            .extend(lacking.summary("blobs that an earlier run left out, and that stay missing"));
        Ok(())
    }

    async fn send(&mut self, client: &mut Client, quiet: bool) -> Result<(), TransferError> {
        let mut window = VecDeque::new();
        match self.send_all(client, &mut window, quiet).await {
            Ok(()) => Ok(()),
            Err(TransferError::Client(cause)) => {
                // A server closes the connection after it refuses a transaction. Its reply says why.
                while window
                    .front()
                    .is_some_and(|sent: &InFlight| client.has_reply(&sent.vote))
                {
                    confirm(client, &mut window).await?;
                }
                let tid = window.front().map_or(self.summary.last, |sent| sent.tid);
                Err(TransferError::Stopped { tid, cause })
            }
            Err(error) => Err(error),
        }
    }

    async fn send_all(
        &mut self,
        client: &mut Client,
        window: &mut VecDeque<InFlight>,
        quiet: bool,
    ) -> Result<(), TransferError> {
        let mut progress = Progress::start("importing", self.total_bytes, quiet);
        let mut id = 0;
        while let Some(transaction) = self.source.next_transaction()? {
            let Transaction {
                tid,
                user,
                description,
                extension,
                ..
            } = &transaction;
            id += 1;
            self.summary.last = *tid;
            client.one_way(
                "tpc_begin",
                (id, user, description, extension, tid, transaction.status()),
            );
            while let Some(record) = self.source.next_record()? {
                self.send_record(client, id, *tid, &record).await?;
                progress.set(self.source.offset() + self.blob_bytes);
            }
            let vote = client.request("vote", (id,));
            let finish = client.request("tpc_finish", (id,));
            window.push_back(InFlight {
                tid: *tid,
                vote,
                finish,
            });
            self.summary.transactions += 1;
            client.flush_if_full().await?;
            if window.len() == IMPORT_WINDOW {
                while window.len() > IMPORT_WINDOW / 2 {
                    confirm(client, window).await?;
                }
            }
        }
        while !window.is_empty() {
            confirm(client, window).await?;
        }
        Ok(())
    }

    async fn send_record(
        &mut self,
        client: &mut Client,
        id: TransactionId,
        tid: Tid,
        record: &Record,
    ) -> Result<(), TransferError> {
        client.one_way(
            "restorea",
            (record.oid, tid, &record.data, record.data_txn, id),
        );
        self.summary.add_record(record);
        self.manifest.add_record(record, tid);
        match (self.source.blob(record)?, &record.data) {
            (Blob::File(path, _), Some(data)) => {
                let mut content = crc32c::Crc32cReader::new(File::open(&path).at(&path)?);
                let size = match client
                    .store_blob(id, (record.oid, tid, data), &mut content)
                    .await
                {
                    Err(ClientError::Blob(cause)) => return Err(cause).at(&path),
                    size => size?,
                };
                self.summary.add_blob(size);
                self.manifest
                    .add_blob(record.oid, tid, size, content.crc32c());
                self.blob_bytes += size;
            }
            (Blob::Missing(path), _) => self.source.tolerate_missing(path)?,
            _ => {}
        }
        Ok(client.flush_if_full().await?)
    }
}

/// Declares an import abandoned or complete, so that the server accepts commits and packs again.
/// Returns whether one was in progress.
pub async fn end_import(client: &mut Client) -> Result<bool, TransferError> {
    if !Remote::describe(client).await?.is_extended() {
        return Err(TransferError::Unsupported("end-import"));
    }
    Ok(client.call("set_importing", (false,)).await?.is_true())
}

/// Waits until the oldest transaction in `window` is committed under its own ID.
async fn confirm(
    client: &mut Client,
    window: &mut VecDeque<InFlight>,
) -> Result<(), TransferError> {
    let Some(InFlight { tid, vote, finish }) = window.pop_front() else {
        return Ok(());
    };
    let committed = async {
        client.reply(vote).await?;
        let finished = client.reply(finish).await?;
        parse(&finished, |finished| {
            Value::as_tid(finished).filter(|&found| found == tid)
        })
    };
    let committed = committed.await;
    check_sole_writer(client)?;
    match committed {
        Ok(_) => Ok(()),
        // The other commit is queued, and its invalidation is yet to come.
        Err(ClientError::Server(raised)) if raised.message().contains(TID_NOT_LATER) => {
            Err(TransferError::OtherWriter)
        }
        Err(cause) => Err(TransferError::Stopped { tid, cause }),
    }
}

/// A server sends invalidations only for the commits of other clients.
fn check_sole_writer(client: &mut Client) -> Result<(), TransferError> {
    let is_alone = client.take_invalidations().is_empty();
    is_alone.ok_or(TransferError::OtherWriter)
}
