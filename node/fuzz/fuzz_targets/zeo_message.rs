//! Fuzzes the ZEO message decoders.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_fuzz::message(bytes));
