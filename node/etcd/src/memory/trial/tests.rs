use super::*;
use crate::memory::{Account, MEMORY_CALL_BYTES, Memory, Purpose, Stage};

/// A node whose one address has used up its tokens.
fn crowded() -> Memory {
    let memory = Memory::new(Some(128 << 20));
    memory.record_sample(105 << 20);
    let mut served = Vec::new();
    while let Ok(account) = arrive(&memory) {
        served.push(account);
    }
    // An evicted connection does not return its token.
    for account in served {
        _ = account.abort.set(standby_interface::Limit::LargestHolder);
    }
    memory
}

/// Returns the account of a new connection, as an error unless it is served.
fn arrive(memory: &Memory) -> Result<Arc<Account>, Arc<Account>> {
    let account = memory.open_account();
    match account.admit(Stage::Accepted(Duration::ZERO)) {
        Admission::Serve => Ok(account),
        _ => Err(account),
    }
}

fn try_out(memory: &Memory) -> Option<Arc<Account>> {
    let account = arrive(memory).err()?;
    (account.admit_on_trial(Duration::ZERO) == Admission::Serve).then_some(account)
}

/// The first verdict that changes anything, and the time until it.
fn verdict_on(account: &Account) -> Option<(Verdict, Duration)> {
    (1..1_000).find_map(|reviews| match account.review_trial()? {
        Verdict::Continue => None,
        verdict => Some((verdict, TRIAL_REVIEW * reviews)),
    })
}

#[test]
fn a_client_that_only_waits_for_a_stream_is_held_at_once() {
    let account = try_out(&crowded()).unwrap();
    assert!(account.defers_lasting_call());
    let expected = (Verdict::Hold, TRIAL_REVIEW * QUIET_REVIEWS);
    assert_eq!(verdict_on(&account), Some(expected));
}

#[test]
fn a_call_in_progress_is_never_cut_off() {
    let account = try_out(&crowded()).unwrap();
    assert!(account.defers_lasting_call());
    let call = account.charge(Purpose::Call, MEMORY_CALL_BYTES);
    let expected = (Verdict::Dismiss, Duration::from_secs(3));
    assert_eq!(verdict_on(&account), Some(expected));
    assert_eq!(verdict_on(&account), None);
    drop(call);
    assert_eq!(verdict_on(&account).unwrap().0, Verdict::Hold);
}

#[test]
fn a_dismissed_client_gets_no_second_trial_at_once() {
    let memory = crowded();
    let account = try_out(&memory).unwrap();
    assert_eq!(verdict_on(&account).unwrap().0, Verdict::Dismiss);
    assert!(account.is_leaving());
    assert!(try_out(&memory).is_none());
    assert!(try_out(&memory).is_some());
}

#[test]
fn trials_take_a_negligible_part_of_the_memory() {
    let memory = crowded();
    let mut trials: Vec<_> = (0..1_000).map_while(|_| try_out(&memory)).collect();
    assert_eq!(trials.len(), 96);
    trials.pop();
    assert!(try_out(&memory).is_some());
}

#[test]
fn a_connection_waits_for_a_place_only_while_the_trials_are_young() {
    let memory = crowded();
    let trials: Vec<_> = (0..1_000).map_while(|_| try_out(&memory)).collect();
    let next = memory.open_account();
    assert_eq!(next.admit_on_trial(Duration::ZERO), Admission::Wait);
    assert_eq!(next.admit_on_trial(TRIAL_WAIT), Admission::Hold);
    for account in &trials {
        (0..YOUNG_REVIEWS).for_each(|_| _ = account.review_trial());
    }
    assert_eq!(next.admit_on_trial(Duration::ZERO), Admission::Hold);
}

#[test]
fn a_login_neither_ends_a_trial_nor_turns_its_client_away() {
    let account = try_out(&crowded()).unwrap();
    account.assign("as large as any other");
    assert!(!account.is_leaving() && account.defers_lasting_call());
}

#[test]
fn a_tenant_that_would_be_served_passes_its_trial() {
    let memory = crowded();
    let account = try_out(&memory).unwrap();
    memory.used.pool.gate.lock().return_token();
    account.assign("tenant");
    assert!(!account.defers_lasting_call());
    assert_eq!(account.review_trial(), None);
}
