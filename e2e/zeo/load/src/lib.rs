//! Raw ZEO clients for benchmarks. They have no cache, and cost much less CPU than Python clients.

#![forbid(unsafe_code)]

use std::sync::LazyLock;
use std::time::Duration;

use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::client::{Pending, Revision};
use standby_zeo_transfer::{Client, ClientError, ClientOptions};

/// The size of a record in a small transaction.
pub const SMALL_RECORD_BYTES: usize = 1_000;
const NOISE_BYTES: usize = 1 << 20;
/// Timeout of one call. The longest is a pack.
const CALL_TIMEOUT: Duration = Duration::from_mins(10);
/// The tid before which ZODB loads the current revision.
const CURRENT: Tid = Tid(u64::MAX >> 1);

/// Random bytes, so that no layer gains from compression.
pub static NOISE: LazyLock<Vec<u8>> =
    LazyLock::new(|| (0..NOISE_BYTES).map(|_| rand::random()).collect());

/// A valid ZODB record of `bytes` bytes, unless its references alone take more. `bytes` must be
/// below the size of [`NOISE`].
pub fn record(references: impl Iterator<Item = u64>, bytes: usize) -> Vec<u8> {
    // Two pickles: the class, and a tuple of the references and a filler.
    let mut record = Vec::with_capacity(bytes);
    record.extend(b"\x80\x03cbench\nItem\n.\x80\x03(");
    for oid in references {
        record.extend(b"C\x08");
        record.extend(oid.to_be_bytes());
        record.push(b'Q');
    }
    let filler = bytes.saturating_sub(record.len() + 7);
    let start = rand::random_range(0..NOISE_BYTES - filler);
    record.push(b'B');
    record.extend(u32::try_from(filler).unwrap_or(0).to_le_bytes());
    record.extend(&NOISE[start..start + filler]);
    record.extend(b"t.");
    record
}

/// Connects a read-write client.
pub async fn connect(address: &str) -> Result<Client, ClientError> {
    let options = ClientOptions {
        timeout: CALL_TIMEOUT,
        ..ClientOptions::default()
    };
    Client::connect(address, &options).await
}

/// Requests the current revision of an object.
pub fn request_load(client: &mut Client, oid: u64) -> Pending {
    client.request("loadBefore", (Oid(oid), CURRENT))
}

/// Awaits the reply to [`request_load`], and checks the record's size.
pub async fn loaded(client: &mut Client, load: Pending, bytes: usize) -> Result<(), ClientError> {
    let revision = Revision::from_reply(&client.reply(load).await?)?;
    match revision.map(|revision| revision.data.len()) {
        Some(size) if size == bytes => Ok(()),
        size => Err(ClientError::Unexpected(format!(
            "a record of {size:?} bytes instead of {bytes}"
        ))),
    }
}

/// A client that updates one object of its own.
pub struct Committer {
    client: Client,
    oid: Oid,
    serial: Tid,
}

impl Committer {
    /// Connects. The object must not exist yet.
    pub async fn open(address: &str, oid: u64) -> Result<Self, ClientError> {
        LazyLock::force(&NOISE);
        Ok(Self {
            client: connect(address).await?,
            oid: Oid(oid),
            serial: Tid::ZERO,
        })
    }

    /// Commits a new revision in two round trips, as `ClientStorage` does.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        let data = record(std::iter::empty(), SMALL_RECORD_BYTES);
        self.serial = self
            .client
            .commit(&[(self.oid, self.serial, &data)])
            .await?;
        self.client.take_invalidations();
        Ok(())
    }
}
