//! Fuzzes the `Data.fs` reader and writer.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_fuzz::data_fs(bytes));
