//! Fuzzes the log frame decoder.
#![no_main]

use libfuzzer_sys::fuzz_target;
use standby_store::log::{FrameContext, decode_frame};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(frame) = decode_frame(FrameContext::WIRE, &bytes::Bytes::copy_from_slice(bytes)) {
        assert!(frame.bytes <= bytes.len());
    }
});
