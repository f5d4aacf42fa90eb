//! Fuzzes the bbolt reader, and the checks of an etcd snapshot on top of it.
#![no_main]

use standby_etcd::state::Import;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(import) = Import::check(bytes.to_vec(), false) {
        let summary = import.summary();
        assert!(summary.compacted <= summary.revision);
    }
});
