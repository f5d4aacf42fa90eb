//! Tests that a start from summaries builds the same state as one from whole records.

use std::ops::Bound::Unbounded;

use proptest::prelude::*;
use standby_store::engine::Batch;

use super::property::commands;
use super::*;
use crate::pb::mvccpb::KeyValue;
use crate::state::records;
use crate::state::records::summarize;

#[test]
fn a_summary_has_the_bytes_of_version_1() {
    let kv = KeyValue {
        key: bytes("k"),
        create_revision: 2,
        mod_revision: 3,
        version: 4,
        value: bytes("value"),
        lease: 6,
    };
    assert_eq!(
        summarize(&records::encode_record(&kv)),
        b"\x0a\x01k\x10\x02\x20\x04\x30\x06"
    );
    assert_eq!(summarize(b"\xff"), b"\xff");
}

const CASES: u32 = if cfg!(feature = "system-tests") {
    50
} else {
    5
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn summaries_give_the_same_index_and_leases(commands in prop::collection::vec(commands(), 1..40)) {
        let mut whole = Machine::new();
        for command in commands {
            whole.run(command);
        }
        let engine = MemoryEngine::default();
        let mut batch = Batch::default();
        for (key, value) in whole.engine.range(Unbounded, Unbounded).map(Result::unwrap) {
            let summary = records::record_rev(&key).map(|_| summarize(&value).into());
            batch.put(key, summary.unwrap_or(value));
        }
        engine.write(batch).unwrap();
        let reduced = Machine::on(Arc::new(engine));
        for revision in 1..=whole.revision() {
            let keys = RangeRequest { revision, keys_only: true, ..range("\0", "\0") };
            // An old version is read from its record, and a summary has no `mod_revision`.
            let is_newest = revision == whole.revision();
            let read = |machine: &Machine| {
                let mut kvs = machine.range(&keys)?.kvs;
                for kv in kvs.iter_mut().filter(|_| !is_newest) {
                    kv.mod_revision = 0;
                }
                Ok::<_, crate::error::EtcdError>(kvs)
            };
            prop_assert_eq!(read(&reduced), read(&whole));
        }
        for id in 1..3 {
            prop_assert_eq!(reduced.state.view().lease(id), whole.state.view().lease(id));
        }
    }
}
