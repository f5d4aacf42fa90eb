mod lock_out;

use standby_interface::limits::MEMORY_MIN_BYTES;

use super::*;
use crate::memory::ranking::RECLAIM_GRACE;

/// Returns whether `account` counts as stalled after many passes, with `between` before each.
fn stalls(account: &Account, mut between: impl FnMut()) -> bool {
    (0..100).any(|_| {
        between();
        observe(account).stalled_for >= RECLAIM_GRACE
    })
}

#[test]
fn an_upload_stalls_only_when_no_more_of_it_arrives() {
    let account = Memory::new(Some(MEMORY_MIN_BYTES)).open_account();
    let mut request = account.request().unwrap();
    assert!(!stalls(&account, || assert!(request.grow(8 << 10))));
    assert!(stalls(&account, || ()));
}

#[test]
fn a_write_that_waits_for_the_node_is_no_stall() {
    let account = Memory::new(Some(MEMORY_MIN_BYTES)).open_account();
    let _response = account.charge(Purpose::Frame, 64 << 10);
    let mut write = account.charge(Purpose::Write, 0);
    assert!(write.grow(1 << 20));
    assert!(!stalls(&account, || ()));
    drop(write);
    assert!(stalls(&account, || ()));
}

#[test]
fn a_read_stalls_only_while_it_waits_for_its_client() {
    let account = Memory::new(Some(MEMORY_MIN_BYTES)).open_account();
    let _call = account.charge(Purpose::Call, 8 << 10);
    let mut request = account.request().unwrap();
    assert!(stalls(&account, || request.note_waiting()));
    drop(request);
    assert!(!stalls(&account, || ()), "it waits for its turn");
    let _response = account.charge(Purpose::Frame, 1 << 10);
    assert!(stalls(&account, || ()));
}
