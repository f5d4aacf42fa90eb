use proptest::prelude::*;
use standby_store::engine::{Batch, MemoryEngine};

use super::*;
use crate::state::core::fetch;

/// Each revision has six records.
fn rev(number: u32) -> Rev {
    Rev {
        main: (number / 6).into(),
        sub: number % 6,
    }
}

fn engine(numbers: impl Iterator<Item = u32>) -> MemoryEngine {
    let mut batch = Batch::default();
    for number in numbers {
        let kv = KeyValue {
            version: i64::from(number) + 1,
            ..KeyValue::default()
        };
        batch.put(
            records::record_key(rev(number)),
            records::encode_record(&kv),
        );
    }
    let engine = MemoryEngine::default();
    engine.write(batch).unwrap();
    engine
}

#[test]
fn only_neighboring_records_are_scanned() {
    let engine = engine(0..3_000);
    let scanned = |stride| {
        let mut reader = ReadAhead::new(&engine);
        let numbers = (0..).step_by(stride).take(100);
        let is_scanned = |number: &u32| {
            reader.fetch(rev(*number)).unwrap().unwrap();
            reader.scan.is_some()
        };
        numbers.filter(is_scanned).count()
    };
    let rest = 100 - READ_AHEAD_AFTER_RECORDS as usize;
    assert_eq!([1, 3, 30].map(scanned), [rest, rest, 0]);
}

proptest! {
    #[test]
    fn results_are_those_of_lookups(
        compacted in prop::collection::btree_set(0..300_u32, 0..10),
        steps in prop::collection::vec(prop_oneof![20 => 1..3_i32, 1 => -9..12_i32], 0..200),
    ) {
        let engine = engine((0..300).filter(|number| !compacted.contains(number)));
        let mut reader = ReadAhead::new(&engine);
        let mut number = 0_u32;
        for step in steps {
            number = number.saturating_add_signed(step);
            prop_assert_eq!(reader.fetch(rev(number)), fetch(&engine, rev(number)));
        }
    }
}
