//! Fuzzes the reference scanner and the other readers of object records.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_fuzz::object_record(bytes));
