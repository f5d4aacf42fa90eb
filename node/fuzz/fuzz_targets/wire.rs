//! Fuzzes the peer and feed message decoders.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = standby_node::peers::wire::decode(bytes::Bytes::copy_from_slice(bytes));
    let _ = standby_node::feed::wire::decode(bytes::Bytes::copy_from_slice(bytes));
});
