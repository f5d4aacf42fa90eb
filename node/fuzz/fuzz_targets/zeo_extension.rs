//! Fuzzes the decoding of stored transaction extensions.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_fuzz::stored_extension(bytes));
