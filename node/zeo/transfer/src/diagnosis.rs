//! The commands `usage` and `top` for ZEO: the space that each class takes, and the load of each client.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use standby_diagnosis::endpoint::Query;
use standby_diagnosis::text::shorten;
use standby_diagnosis::top::Report;
use standby_diagnosis::usage::{Size, Tally, UNKNOWN_CLASS, Usage};
use standby_zeo_protocol::{Oid, Tid, Value, record};

use crate::client::parse;
use crate::history::{History, Item};
use crate::limits::{CHECK_REQUESTS, TIMEOUT, TRANSFER_TIMEOUT};
use crate::progress::Progress;
use crate::remote::{BlobState, Remote};
use crate::{Client, TransferError};

/// An object with all its revisions so far.
struct Object {
    /// The class of its newest record.
    class: Arc<[u8]>,
    size: Size,
    newest: Tid,
}

#[derive(Default)]
struct Objects {
    all: BTreeMap<Oid, Object>,
    classes: HashSet<Arc<[u8]>>,
    /// The revisions whose blobs have not been measured yet.
    blobs: Vec<(Oid, Tid)>,
    bad_blobs: u64,
    bytes: u64,
}

impl Objects {
    /// Adds the next revision of an object. One without `data` is a deletion.
    fn add(&mut self, (oid, tid): (Oid, Tid), data: Option<&[u8]>) {
        let name = data.and_then(record::class_name);
        let name = shorten(name.as_deref().unwrap_or(UNKNOWN_CLASS).as_bytes());
        let class = self.classes.get(name).cloned();
        let class = class.unwrap_or_else(|| name.into());
        self.classes.insert(Arc::clone(&class));
        let object = self.all.entry(oid).or_insert_with(|| Object {
            class: Arc::clone(&class),
            size: Size::default(),
            newest: tid,
        });
        let size = &mut object.size;
        // The previous revision, if there is one, becomes history.
        size.history_versions += std::mem::take(&mut size.keys);
        size.history_bytes += std::mem::take(&mut size.live_bytes);
        object.newest = tid;
        let Some(data) = data else {
            size.history_versions += 1;
            return;
        };
        size.keys = 1;
        size.live_bytes = data.len() as u64;
        object.class = class;
        self.bytes += size.live_bytes;
        if record::is_blob(data) {
            self.blobs.push((oid, tid));
        }
    }

    async fn measure_blobs(
        &mut self,
        client: &mut Client,
        remote: &Remote,
    ) -> Result<(), TransferError> {
        let revisions = std::mem::take(&mut self.blobs);
        let states = remote.blobs(client, revisions.clone(), false).await?;
        for ((oid, tid), state) in revisions.into_iter().zip(states) {
            match (state, self.all.get_mut(&oid)) {
                (BlobState::Present(bytes), Some(Object { size, newest, .. })) => {
                    self.bytes += bytes;
                    if *newest == tid {
                        size.live_bytes += bytes;
                    } else {
                        size.history_bytes += bytes;
                    }
                }
                (BlobState::Removed, _) => return Err(TransferError::PackedDuringScan),
                _ => self.bad_blobs += 1,
            }
        }
        Ok(())
    }
}

/// Reads every record up to the current transaction, and adds the sizes of the blobs. Clients may
/// go on committing. The query's prefix selects classes.
pub async fn usage(
    client: &mut Client,
    query: &Query,
    quiet: bool,
) -> Result<Usage, TransferError> {
    client.set_timeout(TRANSFER_TIMEOUT);
    let last = client.last_transaction().await?;
    let remote = Remote::describe(client).await?;
    let mut progress = Progress::start("scanning", remote.size, quiet);
    let mut objects = Objects::default();
    let mut tid = Tid::ZERO;
    let mut history = History::open(client, Tid::ZERO, last).await?;
    while let Some(item) = history.next(client).await.map_err(during_scan)? {
        match item {
            Item::Transaction(transaction) => tid = transaction.tid,
            Item::Record(record) => objects.add((record.oid, tid), record.data.as_deref()),
        }
        if objects.blobs.len() >= CHECK_REQUESTS {
            objects.measure_blobs(client, &remote).await?;
        }
        progress.set(objects.bytes);
    }
    objects.measure_blobs(client, &remote).await?;
    if Remote::describe(client).await?.packed != remote.packed {
        return Err(TransferError::PackedDuringScan);
    }
    let mut tally = Tally::new(query.rows);
    for (oid, Object { class, size, .. }) in objects.all {
        if class.starts_with(&query.grouping.prefix) {
            tally.add(
                &class,
                &[format!("{oid} ").as_bytes(), &class].concat(),
                size,
            );
        }
    }
    let mut usage = Usage {
        last_transaction: Some(last.to_string()),
        database_bytes: remote.size,
        ..tally.finish()
    };
    usage.warnings.extend(remote.import_warning());
    if objects.bad_blobs > 0 {
        usage.warnings.push(format!(
            "{} blobs are missing or unreadable, and not counted",
            objects.bad_blobs
        ));
    }
    Ok(usage)
}

fn during_scan(error: TransferError) -> TransferError {
    match error {
        TransferError::Packed => TransferError::PackedDuringScan,
        other => other,
    }
}

/// Counts the load of the client's node, on both its ports.
pub async fn top(client: &mut Client, query: &Query) -> Result<Report, TransferError> {
    client.set_timeout(query.duration + TIMEOUT);
    let millis = u64::try_from(query.duration.as_millis()).unwrap_or(u64::MAX);
    let reply = client.call("top", (millis, &query.grouping.prefix)).await?;
    let report = |reply: &Value| serde_json::from_str(reply.as_str()?).ok();
    Ok(parse(&reply, report)?)
}
