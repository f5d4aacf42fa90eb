//! Benchmarks the state machine on both engines: 100,000 puts in groups of 32, then gets.
//!
//! `cargo run --release -p standby-etcd --example state_bench [-- memory|fjall]`
#![allow(clippy::print_stdout)]

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use standby_core::{Entry, Epoch, Index, Position};
use standby_etcd::command;
use standby_etcd::pb::etcdserverpb::{PutRequest, RangeRequest};
use standby_etcd::state::{EtcdState, EventSink, engine_options};
use standby_etcd::watch::RevisionEvents;
use standby_interface::StateMachine;
use standby_store::engine::{Engine, FjallEngine, MemoryEngine};

const PUTS: u64 = 100_000;
const GROUP: usize = 32;
const READS: u64 = 100_000;
const VALUE_BYTES: usize = 256;

/// An event sink that reports having watchers, so that previous values are looked up as in
/// production.
struct NullSink;

impl EventSink for NullSink {
    fn applied(&self, revisions: &[RevisionEvents]) {
        std::hint::black_box(revisions);
    }

    fn jumped(&self, _: i64) {}

    fn restored(&self, _: i64) {}
}

fn entries(keys: u64) -> Vec<Entry> {
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    (1..=PUTS)
        .map(|n| {
            let key = Bytes::copy_from_slice(&(n.wrapping_mul(7_919) % keys).to_be_bytes());
            let put = PutRequest {
                key,
                value: value.clone(),
                ..PutRequest::default()
            };
            Entry::data(
                Position::new(Epoch(1), Index(n)),
                command::encode(put.into()),
            )
        })
        .collect()
}

fn measure(name: &str, keys: u64, engine: Arc<dyn Engine>) {
    let mut state = EtcdState::open(engine).expect("open state");
    state.set_event_sink(Arc::new(NullSink));
    let entries = entries(keys);
    let start = Instant::now();
    for group in entries.chunks(GROUP) {
        state.apply(group).expect("apply puts");
    }
    let per_put = start.elapsed() / u32::try_from(PUTS).expect("count fits in u32");
    let view = state.view();
    let start = Instant::now();
    for n in 0..READS {
        let key = Bytes::copy_from_slice(&(n.wrapping_mul(104_729) % keys).to_be_bytes());
        let request = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        std::hint::black_box(view.range(&request).expect("read key"));
    }
    let per_get = start.elapsed() / u32::try_from(READS).expect("count fits in u32");
    println!("{name:>8} {keys:>7} keys: {per_put:?} per put, {per_get:?} per get");
}

fn main() {
    let wanted = std::env::args().nth(1).unwrap_or_else(|| "all".to_owned());
    for keys in [1, 1_000, 100_000] {
        if wanted != "fjall" {
            measure("memory", keys, Arc::new(MemoryEngine::default()));
        }
        if wanted != "memory" {
            let dir = tempfile::tempdir().expect("create temp dir");
            let engine = FjallEngine::open(dir.path(), &engine_options()).expect("open engine");
            measure("fjall", keys, Arc::new(engine));
        }
    }
}
