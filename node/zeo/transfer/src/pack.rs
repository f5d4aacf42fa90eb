//! Packs a database, or reports what a pack would remove.

use std::fmt;
use std::time::SystemTime;

use indicatif::HumanBytes;
use standby_zeo_protocol::{Tid, Value};

use crate::client::parse;
use crate::limits::PACK_TIMEOUT;
use crate::remote::Remote;
use crate::{Client, TransferError};

const DAY_SECONDS: f64 = 86_400.0;

/// How to pack.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PackOptions {
    /// Days of history to keep. Default: as many as the server's scheduled packs keep.
    #[arg(long, value_name = "DAYS")]
    pub days: Option<u32>,

    /// Report what would be removed, and remove nothing.
    #[arg(long)]
    pub dry_run: bool,

    /// Pass over references to missing objects instead of failing. The objects that only the
    /// missing ones referred to are then removed.
    #[arg(long)]
    pub allow_dangling_references: bool,
}

/// What a pack removed, or would remove.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PackReport {
    /// Nothing was removed.
    pub dry_run: bool,
    /// Whether the server reported the counts. They are zero otherwise.
    pub counted: bool,
    /// The pack time.
    pub until: Tid,
    /// Unreachable objects.
    pub objects: u64,
    /// Their revisions, and the old ones of other objects.
    pub revisions: u64,
    /// The blobs of those revisions.
    pub blobs: u64,
    /// The size of those revisions and blobs.
    pub bytes: u64,
    /// The missing objects that were passed over.
    pub missing_objects: u64,
}

/// Packs through the read-write port, and waits for the end.
pub async fn pack(client: &mut Client, options: &PackOptions) -> Result<PackReport, TransferError> {
    let remote = Remote::describe(client).await?;
    client.set_timeout(PACK_TIMEOUT);
    if !remote.is_extended() {
        return plain_pack(client, options).await;
    }
    let args = (
        options.days,
        options.dry_run,
        options.allow_dangling_references,
    );
    Ok(parse(&client.call("pack_days", args).await?, |reply| {
        let count = |name| reply.get(name).and_then(Value::as_u64);
        Some(PackReport {
            dry_run: options.dry_run,
            counted: true,
            until: reply.get("until")?.as_tid()?,
            objects: count("objects")?,
            revisions: count("revisions")?,
            blobs: count("blobs")?,
            bytes: count("bytes")?,
            missing_objects: count("missing_objects")?,
        })
    })?)
}

/// Packs as `zeopack` does, by this host's clock.
async fn plain_pack(
    client: &mut Client,
    options: &PackOptions,
) -> Result<PackReport, TransferError> {
    let days = match options.days {
        _ if options.dry_run => Err("--dry-run"),
        _ if options.allow_dangling_references => Err("--allow-dangling-references"),
        days => days.ok_or("a pack without --days"),
    };
    let days = days.map_err(TransferError::Unsupported)?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let time = now.as_secs_f64() - f64::from(days) * DAY_SECONDS;
    client.call("pack", (time, true)).await?;
    Ok(PackReport {
        until: Tid::from_unix(time),
        ..PackReport::default()
    })
}

impl fmt::Display for PackReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            until,
            objects,
            revisions,
            blobs,
            ..
        } = self;
        if !self.counted {
            return write!(f, "packed up to transaction {until}");
        }
        let verb = if self.dry_run {
            "would remove"
        } else {
            "removed"
        };
        write!(
            f,
            "the pack up to transaction {until} {verb} {objects} unreachable objects; in all \
             {revisions} revisions and {blobs} blobs ({})",
            HumanBytes(self.bytes)
        )?;
        match self.missing_objects {
            0 => Ok(()),
            count => write!(
                f,
                "\nwarning: missing objects that are referred to: {count}"
            ),
        }
    }
}
