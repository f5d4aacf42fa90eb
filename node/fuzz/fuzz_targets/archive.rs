//! The decoders of an archive's names and objects.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| standby_archive::format::decode_anything(bytes));
