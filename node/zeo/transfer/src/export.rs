//! Copies a server's database into a new `Data.fs` and blob directory.

mod destination;

use std::path::PathBuf;

use standby_zeo_protocol::datafs::{Magic, Record, Writer};
use standby_zeo_protocol::{Tid, Value, record};

use crate::error::AtPath;
use crate::history::{History, Item, transaction_after};
use crate::limits::TRANSFER_TIMEOUT;
use crate::progress::Progress;
use crate::{Client, ClientError, Summary, TransferError};
use destination::Destination;

/// Where to export to.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ExportOptions {
    /// The FileStorage file to create, usually Data.fs. It must not exist.
    pub file: PathBuf,

    /// Directory for the blobs, if there are any. It must be empty or not exist. Default:
    /// FILE.blobs.
    #[arg(long, value_name = "DIR")]
    pub blob_dir: Option<PathBuf>,

    /// Export blob records for which the server has no content.
    #[arg(long)]
    pub allow_missing_blobs: bool,

    /// Mark the file as one for ZODB on Python 2. Records are not converted.
    #[arg(long)]
    pub python2: bool,

    /// Do not show progress.
    #[arg(short, long)]
    pub quiet: bool,
}

/// An export whose destination is free. Dropping it removes everything that it wrote.
pub struct Export {
    options: ExportOptions,
    destination: Destination,
    summary: Summary,
    blob_bytes: u64,
    missing_blobs: u64,
}

impl Export {
    /// Checks the destination and creates the temporary file.
    pub fn prepare(options: &ExportOptions) -> Result<Self, TransferError> {
        Ok(Self {
            options: options.clone(),
            destination: Destination::create(options)?,
            summary: Summary::default(),
            blob_bytes: 0,
            missing_blobs: 0,
        })
    }

    /// Writes all transactions up to the current one. Clients may go on committing meanwhile.
    pub async fn run(mut self, client: &mut Client) -> Result<Summary, TransferError> {
        client.set_timeout(TRANSFER_TIMEOUT);
        let path = self.options.file.clone();
        let last = client.last_transaction().await?;
        let info = client.call("get_info", ()).await?;
        let size = info.get("size").and_then(Value::as_u64).unwrap_or(0);
        let has_blobs = supports_blobs(&info);
        let mut progress = Progress::start("exporting", size, self.options.quiet);
        let magic = if self.options.python2 {
            Magic::Python2
        } else {
            Magic::Python3
        };
        let mut writer = Writer::new(self.destination.file()?, magic);
        let mut history = History::open(client, Tid::ZERO, last).await?;
        while let Some(item) = history.next(client).await? {
            match item {
                Item::Transaction(transaction) => {
                    writer.begin(&transaction).at(&path)?;
                    self.summary.transactions += 1;
                    self.summary.last = transaction.tid;
                }
                Item::Record(record) => {
                    writer.record(&record).at(&path)?;
                    self.summary.add_record(&record);
                    self.copy_blob(client, &record, has_blobs).await?;
                }
            }
            progress.set(writer.size() + self.blob_bytes);
        }
        // A pack to a later time removes revisions that were current at `last`.
        if client.last_transaction().await? > last
            && transaction_after(client, last)
                .await?
                .is_none_or(|next| next.packed)
        {
            return Err(TransferError::Packed);
        }
        writer.finish().at(&path)?;
        self.destination.publish()?;
        if self.missing_blobs > 0 {
            let warning = format!("blob records without a file: {}", self.missing_blobs);
            self.summary.warnings.push(warning);
        }
        Ok(self.summary)
    }

    /// Only the server knows whether an encrypted record is a blob, so it is asked for each.
    async fn copy_blob(
        &mut self,
        client: &mut Client,
        record: &Record,
        has_blobs: bool,
    ) -> Result<(), TransferError> {
        let (oid, tid) = (record.oid, self.summary.last);
        let data = record.data.as_deref().unwrap_or_default();
        let required = record::is_blob(data);
        if has_blobs && (required || record::is_opaque(data)) {
            let mut file = self.destination.blob(oid, tid)?;
            match client.load_blob(oid, tid, &mut file).await {
                Ok(size) => {
                    self.summary.add_blob(size);
                    self.blob_bytes += size;
                    return file.finish();
                }
                Err(ClientError::Blob(cause)) => return Err(cause).at(&file.path),
                Err(error) if error.is("POSKeyError") => {}
                Err(error) => return Err(error.into()),
            }
        }
        if required && !self.options.allow_missing_blobs {
            return Err(TransferError::MissingBlob { oid, tid });
        }
        self.missing_blobs += u64::from(required);
        Ok(())
    }
}

fn supports_blobs(info: &Value) -> bool {
    let interfaces = info
        .get("interfaces")
        .and_then(Value::as_slice)
        .unwrap_or_default();
    let mut names = interfaces
        .iter()
        .filter_map(|interface| interface.as_slice()?.get(1)?.as_str());
    names.any(|name| name == "IBlobStorage")
}
