//! Tests of the reader and the writer. `standby-etcd` tests both against etcd itself.

mod damage;
mod round_trip;

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;

use crate::{Checksum, Database, Error, Layout, Writer};

type Bucket = BTreeMap<Bytes, Bytes>;
type Buckets = BTreeMap<Bytes, Bucket>;

const PAGE: usize = 4096;

fn fill(mut writer: Writer<impl Write>, buckets: &Buckets) -> Layout {
    for (name, pairs) in buckets {
        writer.bucket(name).unwrap();
        for (key, value) in pairs {
            writer.put(key.clone(), value.clone()).unwrap();
        }
    }
    writer.finish().unwrap()
}

fn file(buckets: &Buckets) -> Vec<u8> {
    let layout = fill(Writer::measuring(), buckets);
    let mut file = Vec::new();
    fill(Writer::new(&mut file, layout).unwrap(), buckets);
    assert_eq!(file.len() as u64, layout.bytes());
    file
}

fn with_checksum(mut file: Vec<u8>) -> Vec<u8> {
    let mut checksum = Checksum::default();
    checksum.update(&file);
    file.extend(checksum.finish());
    file
}

/// One bucket, `key`, with `count` pairs.
fn numbered(count: u32, key_bytes: usize, value_bytes: usize) -> Buckets {
    let pair = |number: u32| {
        let mut key = number.to_be_bytes().to_vec();
        key.resize(key_bytes, b'k');
        (Bytes::from(key), Bytes::from(vec![b'v'; value_bytes]))
    };
    Buckets::from([(Bytes::from("key"), (0..count).map(pair).collect())])
}

fn read(file: Vec<u8>, name: &[u8]) -> Result<Option<Bucket>, Error> {
    let pairs = Database::open(file)?.bucket(name)?;
    pairs.map(Iterator::collect).transpose()
}
