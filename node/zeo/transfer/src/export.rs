//! Copies a server's database into a `Data.fs` and blob directory.

mod append;
mod destination;
mod skipped;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;

use standby_zeo_protocol::datafs::{Magic, Record, Transaction, Writer};
use standby_zeo_protocol::{Oid, Tid, record};

use crate::error::AtPath;
use crate::history::{Damage, History, Item};
use crate::limits::{EXPORT_BLOBS, EXPORT_WINDOW_BYTES, TRANSFER_TIMEOUT};
use crate::progress::Progress;
use crate::remote::{BlobState, Remote, is_packed_beyond};
use crate::summary::Findings;
use crate::{Client, ClientError, Summary, TransferError};
use append::ExistingFile;
use destination::{BlobFile, Blobs, NewFile};
use skipped::Skipped;

/// Where to export to.
#[derive(Debug, Clone, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct ExportOptions {
    /// The FileStorage file to create, usually Data.fs. It must not exist, except with --append.
    pub file: PathBuf,

    /// Directory for the blobs. It must be empty or not exist, except with --append. Default:
    /// FILE.blobs, if there are any.
    #[arg(long, value_name = "DIR")]
    pub blob_dir: Option<PathBuf>,

    /// Add the newer transactions to an earlier export, or to the file that was imported. No server
    /// may have it open.
    #[arg(long)]
    pub append: bool,

    /// Export blob records whose content is missing or damaged on the server.
    #[arg(long)]
    pub allow_missing_blobs: bool,

    /// Export a database whose import is still in progress.
    #[arg(long)]
    pub allow_incomplete: bool,

    /// Leave out the records, blobs and transaction metadata that the server cannot read, and list
    /// them. An object whose newest record is damaged gets the one before.
    #[arg(long)]
    pub skip_damaged: bool,

    /// Leave out the user name, the description and the extension of every transaction.
    #[arg(long, conflicts_with = "append")]
    pub strip_metadata: bool,

    /// Mark the file as one for ZODB on Python 2. Records are not converted.
    #[arg(long)]
    pub python2: bool,

    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

enum Destination {
    New(NewFile),
    Existing(Box<ExistingFile>),
}

/// Consecutive items, and the files for the blobs that they may have.
#[derive(Default)]
struct Window {
    items: Vec<Item>,
    files: BTreeMap<(Oid, Tid), BlobFile>,
}

/// An export whose destination is usable. Dropping it removes everything that it wrote.
pub struct Export {
    options: ExportOptions,
    /// Dropped before `destination`, whose directory may contain them.
    blobs: Blobs,
    destination: Destination,
    summary: Summary,
    blob_bytes: u64,
    missing_blobs: Findings,
    skipped: Skipped,
}

impl Export {
    /// Checks the destination, and creates the temporary file or reads the existing one.
    pub fn prepare(options: &ExportOptions) -> Result<Self, TransferError> {
        let blobs = Blobs::new(options)?;
        let destination = if options.append {
            Destination::Existing(Box::new(ExistingFile::open(options, &blobs)?))
        } else {
            Destination::New(NewFile::create(options, &blobs)?)
        };
        Ok(Self {
            options: options.clone(),
            blobs,
            destination,
            summary: Summary::default(),
            blob_bytes: 0,
            missing_blobs: Findings::default(),
            skipped: Skipped::default(),
        })
    }

    /// Writes all transactions up to the current one. Clients may go on committing meanwhile.
    pub async fn run(mut self, client: &mut Client) -> Result<Summary, TransferError> {
        client.set_timeout(TRANSFER_TIMEOUT);
        let path = self.options.file.clone();
        let last = client.last_transaction().await?;
        let remote = Remote::describe(client).await?;
        if remote.importing && !self.options.allow_incomplete {
            return Err(TransferError::ImportInProgress);
        }
        let mut progress = Progress::start("exporting", remote.size, self.options.quiet);
        let mut writer = self.writer(client).await?;
        let mut history = History::open(client, self.summary.last.next(), last).await?;
        history.pass_over_damage();
        loop {
            let Window { items, files } = self.read_window(client, &remote, &mut history).await?;
            if items.is_empty() {
                break;
            }
            let blobs = self.download(client, &remote, files).await?;
            for item in items {
                match item {
                    Item::Transaction(mut transaction) => {
                        if self.options.strip_metadata {
                            transaction = Transaction {
                                tid: transaction.tid,
                                packed: transaction.packed,
                                ..Transaction::default()
                            };
                        }
                        writer.begin(&transaction).at(&path)?;
                        self.summary.transactions += 1;
                        self.summary.last = transaction.tid;
                    }
                    Item::Record(record) => {
                        let blob = blobs.get(&(record.oid, self.summary.last));
                        if self.accepts(client, &remote, &record, blob).await? {
                            writer.record(&record).at(&path)?;
                            self.summary.add_record(&record);
                            self.skipped.exported(record.oid, self.summary.last);
                            if let Destination::Existing(file) = &mut self.destination {
                                file.note_references(&record);
                            }
                        }
                    }
                }
            }
            progress.set(writer.size() + self.blob_bytes);
        }
        // Any pack leaves gaps in transactions that were already written as not packed.
        if Remote::describe(client).await?.packed != remote.packed
            || is_packed_beyond(client, last).await?
        {
            return Err(TransferError::Packed);
        }
        match self.destination {
            Destination::New(file) => file.publish(writer, self.blobs)?,
            Destination::Existing(file) => file.publish(writer, self.blobs, client).await?,
        }
        self.summary.skipped = self.skipped.count;
        let warnings = &mut self.summary.warnings;
        warnings.extend(self.skipped.warnings());
        warnings.extend(self.missing_blobs.summary("blob records without a file"));
        warnings.extend(remote.import_warning());
        Ok(self.summary)
    }

    async fn writer(&mut self, client: &mut Client) -> Result<Writer<File>, TransferError> {
        match &mut self.destination {
            Destination::New(file) if self.options.python2 => file.writer(Magic::Python2),
            Destination::New(file) => file.writer(Magic::Python3),
            Destination::Existing(file) => {
                self.summary.already_present = file.contents.transactions;
                self.summary.last = file.contents.last;
                file.writer(client).await
            }
        }
    }

    /// Reads items until they have enough blobs for a round trip. There are none after the last one.
    async fn read_window(
        &mut self,
        client: &mut Client,
        remote: &Remote,
        history: &mut History,
    ) -> Result<Window, TransferError> {
        let mut window = Window::default();
        let mut tid = self.summary.last;
        let mut bytes = 0;
        while bytes < EXPORT_WINDOW_BYTES && window.files.len() < EXPORT_BLOBS {
            let item = history.next(client).await?;
            for damage in history.take_damage() {
                if !self.options.skip_damaged {
                    return Err(TransferError::DamagedPart(damage.message));
                }
                self.skipped.add(damage);
            }
            let Some(item) = item else { break };
            match &item {
                Item::Transaction(transaction) => tid = transaction.tid,
                Item::Record(Record { oid, data, .. }) => {
                    let data = data.as_deref().unwrap_or_default();
                    // Only the server knows whether an encrypted record is a blob, so it is asked for each.
                    if remote.has_blobs && (record::is_blob(data) || record::is_opaque(data)) {
                        window.files.insert((*oid, tid), self.blobs.add(*oid, tid)?);
                    }
                }
            }
            bytes += item.size();
            window.items.push(item);
        }
        Ok(window)
    }

    /// Counts a record's blob, if it has one, and returns whether the record belongs in the export.
    async fn accepts(
        &mut self,
        client: &mut Client,
        remote: &Remote,
        record: &Record,
        blob: Option<&BlobState>,
    ) -> Result<bool, TransferError> {
        let oid = record.oid;
        let tid = self.summary.last;
        let state = match blob {
            None if remote.has_blobs => return Ok(true),
            state => state.unwrap_or(&BlobState::Absent),
        };
        match *state {
            BlobState::Present(size) => {
                self.summary.add_blob(size);
                self.blob_bytes += size;
                return Ok(true);
            }
            BlobState::Absent if !record.data.as_deref().is_some_and(record::is_blob) => {
                return Ok(true);
            }
            _ => {}
        }
        if remote.blobs(client, vec![(oid, tid)], false).await? == [BlobState::Removed] {
            // A pack from before the export may still be removing its revisions.
            let is_earlier = remote.packed.is_some_and(|packed| tid <= packed);
            return if is_earlier {
                Ok(false)
            } else {
                Err(TransferError::Packed)
            };
        }
        let message = state.describe(oid, tid);
        if self.options.skip_damaged {
            let oid = Some(oid);
            self.skipped.add(Damage { tid, oid, message });
            return Ok(true);
        }
        self.missing_blobs.add(message);
        match state {
            _ if self.options.allow_missing_blobs => Ok(true),
            BlobState::Damaged(cause) => Err(TransferError::DamagedBlob {
                oid,
                tid,
                cause: cause.clone(),
            }),
            _ => Err(TransferError::MissingBlob { oid, tid }),
        }
    }

    async fn download(
        &self,
        client: &mut Client,
        remote: &Remote,
        mut files: BTreeMap<(Oid, Tid), BlobFile>,
    ) -> Result<BTreeMap<(Oid, Tid), BlobState>, TransferError> {
        let states = match remote.download_all(client, &mut files).await {
            Err(ClientError::Blob(cause)) => return Err(cause).at(&self.blobs.directory),
            states => states?,
        };
        let close = |((revision, file), state): ((_, BlobFile), _)| {
            match state {
                BlobState::Present(_) => file.finish()?,
                _ => file.discard()?,
            }
            Ok((revision, state))
        };
        files.into_iter().zip(states).map(close).collect()
    }
}
