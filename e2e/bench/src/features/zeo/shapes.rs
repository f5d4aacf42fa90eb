//! The databases that the rows run on. A shape and a size determine every oid, tid and length.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Result;
use standby_zeo_load::{NOISE, record};
use standby_zeo_protocol::datafs::{Magic, Record, Transaction, Writer};
use standby_zeo_protocol::{Oid, Tid};

use crate::features::Size;

pub const BLOB_RECORD: &[u8] = b"cZODB.blob\nBlob\n.N.";
pub const BLOB_BYTES: usize = 100_000;
pub const SMALL_BYTES: usize = 375;
pub const LARGE_BYTES: usize = 300_000;
/// The references of each inner object of the tree.
const FAN_OUT: u64 = 8;
/// The first transaction is in 2020, and the others follow about a second apart.
const FIRST_TID: u64 = 0x03d5_0000_0000_0000;
const TID_STEP: u64 = 1 << 26;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Small,
    Large,
    History,
    Garbage,
    Blobs,
    Rewritten,
    /// Only the root, for the rows that write their own objects.
    Empty,
}

impl Shape {
    pub const ALL: [Self; 7] = [
        Self::Small,
        Self::Large,
        Self::History,
        Self::Garbage,
        Self::Blobs,
        Self::Rewritten,
        Self::Empty,
    ];

    /// The suffix of a row's name, and the description of the large size.
    pub const fn label(self) -> (&'static str, &'static str) {
        match self {
            Self::Small => ("/small", "100,000 records, 42 MB"),
            Self::Large => ("/large", "300 transactions of 300 KB"),
            Self::History => ("/history", "4 objects, 4,000 revisions"),
            Self::Garbage => ("/garbage", "40,000 records, 90% garbage"),
            Self::Blobs => ("/blobs", "300 blobs of 100 KB"),
            Self::Rewritten => ("/rewritten", "10,000 objects, all rewritten"),
            Self::Empty => ("", ""),
        }
    }

    pub fn at(self, size: Size) -> Data {
        let of = |large| size.of(large) as u64;
        let (tree, blobs, garbage, revisions, per_transaction, record_bytes) = match self {
            Self::Small => (of(100_000), 0, 0, 1, 10, SMALL_BYTES),
            Self::Large => (of(300), 0, 0, 1, 1, LARGE_BYTES),
            Self::History => (4, 0, 0, of(4_000), 4, SMALL_BYTES),
            Self::Garbage => (of(4_000), 0, of(16_000), 2, 100, SMALL_BYTES),
            Self::Blobs => (1, of(150), 0, 2, 1, 2_000),
            Self::Rewritten => (of(10_000), 0, 0, 2, 100, SMALL_BYTES),
            Self::Empty => (1, 0, 0, 1, 1, SMALL_BYTES),
        };
        Data {
            tree,
            blobs,
            garbage,
            revisions,
            per_transaction,
            record_bytes,
        }
    }
}

/// A database whose objects are all written `revisions` times, in the order of their oids.
pub struct Data {
    /// The first objects form a tree below the root.
    pub tree: u64,
    /// The next ones are blobs that the root refers to.
    pub blobs: u64,
    /// The last ones are unreachable.
    pub garbage: u64,
    pub revisions: u64,
    pub per_transaction: u64,
    pub record_bytes: usize,
}

impl Data {
    pub fn objects(&self) -> u64 {
        self.tree + self.blobs + self.garbage
    }

    pub fn blob_oids(&self) -> Range<u64> {
        self.tree..self.tree + self.blobs
    }

    pub fn records(&self) -> u64 {
        self.objects() * self.revisions
    }

    pub fn transactions(&self) -> u64 {
        self.records() / self.per_transaction
    }

    /// The transaction with this number, from 0.
    pub fn tid(number: u64) -> Tid {
        Tid(FIRST_TID + number * TID_STEP)
    }

    pub fn last(&self) -> Tid {
        Self::tid(self.transactions() - 1)
    }

    /// The revision that the record with this number stores.
    pub fn revision(&self, number: u64) -> (Oid, Tid) {
        let oid = Oid(number % self.objects());
        (oid, Self::tid(number / self.per_transaction))
    }

    /// Visits the revisions in a scattered order: the step is a prime.
    pub fn scattered(&self, turn: u64) -> (Oid, Tid) {
        self.revision(turn * 7_919 % self.records())
    }

    /// Writes a `Data.fs`, and its blobs into `Data.fs.blobs`.
    pub fn write(&self, file: &Path) -> Result<()> {
        let blobs = file.with_added_extension("blobs");
        fs::create_dir_all(&blobs)?;
        fs::write(blobs.join(".layout"), "bushy")?;
        let mut writer = Writer::new(File::create_new(file)?, Magic::Python3);
        for number in 0..self.records() {
            let (oid, tid) = self.revision(number);
            if number % self.per_transaction == 0 {
                writer.begin(&Transaction {
                    tid,
                    description: tid.to_string().into(),
                    ..Transaction::default()
                })?;
            }
            let data = if self.blob_oids().contains(&oid.0) {
                let parts = oid.to_bytes().map(|byte| format!("{byte:#04x}"));
                let directory = blobs.join(PathBuf::from_iter(parts));
                fs::create_dir_all(&directory)?;
                let content = &NOISE[usize::try_from(number)?..][..BLOB_BYTES];
                fs::write(directory.join(format!("{tid}.blob")), content)?;
                BLOB_RECORD.to_vec()
            } else {
                let children = oid.0 * FAN_OUT + 1..self.tree.min((oid.0 + 1) * FAN_OUT + 1);
                let blobs = (oid == Oid::ROOT).then(|| self.blob_oids());
                let mut data = record(children.chain(blobs.unwrap_or(0..0)), self.record_bytes);
                // The filler ends with the record's number, so that no two revisions are equal.
                data[self.record_bytes - 10..][..8].copy_from_slice(&number.to_be_bytes());
                data
            };
            writer.record(&Record {
                oid,
                data: Some(data.into()),
                data_txn: None,
            })?;
        }
        writer.finish()?;
        Ok(())
    }
}
