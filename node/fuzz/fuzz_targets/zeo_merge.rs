//! Fuzzes the merge of BTrees leaves.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_fuzz::leaf_merge(bytes));
