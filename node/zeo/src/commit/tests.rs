use std::time::Duration;

use bytes::Bytes;
use standby_zeo_store::limits::{OID_BLOCK, PIECE_BYTES};
use standby_zeo_store::{Change, Command, Metadata, StageId};

use super::*;
use crate::limits::{CONFLICTS_MAX, LOCK_KEPT, OID_MAX, VOTES_MAX};

const A: ClientId = ClientId(1);
const B: ClientId = ClientId(2);
const C: ClientId = ClientId(3);
const X: Oid = Oid(1);
const LAST: Tid = Tid(100);
const START: Duration = Duration::ZERO;
const TIMEOUT: Duration = Duration::from_secs(30);
const UNIX_NOW: f64 = 1.8e9;
const STALE: Conflict = Conflict {
    oid: X,
    committed: LAST,
    read: Tid(99),
};

fn coordinator() -> Coordinator {
    Coordinator::new(LAST, Oid(10), TIMEOUT)
}

fn empty(tid: Option<Tid>) -> Transaction {
    let metadata = Metadata {
        status: b' ',
        user: Bytes::new(),
        description: Bytes::new(),
        extension: Bytes::new(),
    };
    Transaction::new(metadata, tid, StageId(7))
}

fn storing(oid: Oid, serial: Tid) -> Transaction {
    let mut transaction = empty(None);
    transaction
        .store(oid, serial, Bytes::from_static(b"data"))
        .unwrap();
    transaction
}

fn restoring(oid: Oid) -> Transaction {
    let mut transaction = empty(None);
    let change = Change {
        oid,
        data: Some(Bytes::new()),
        data_txn: None,
        blob: None,
    };
    transaction.write(&change, None).unwrap();
    transaction
}

/// Checks against a state in which every object's newest revision is `current`.
fn check(
    transaction: &mut Transaction,
    current: Option<Current>,
) -> Result<Vec<Conflict>, Refusal> {
    transaction.forget(&[X]);
    for oid in transaction.pending() {
        transaction.set_current(oid, current);
    }
    transaction.conflicts()
}

fn commit(
    coordinator: &mut Coordinator,
    mut transaction: Transaction,
) -> standby_zeo_store::Commit {
    assert!(coordinator.lock.acquire(A, START));
    assert_eq!(check(&mut transaction, None), Ok(Vec::new()));
    coordinator
        .conclude(A, &mut transaction, &[], START)
        .unwrap();
    let commit = coordinator.finish(A, &mut transaction, UNIX_NOW).unwrap();
    coordinator.lock.release(A, START);
    commit
}

#[test]
fn the_lock_is_granted_in_order_and_skips_clients_that_left() {
    let mut coordinator = coordinator();
    assert!(coordinator.lock.acquire(A, START));
    for waiter in [B, C, ClientId(4), C] {
        assert!(!coordinator.lock.acquire(waiter, START));
    }
    assert_eq!(coordinator.lock.release(B, START), None);
    assert_eq!(coordinator.lock.release(A, START), Some(C));
    assert!(!coordinator.lock.acquire(A, START));
    assert_eq!(coordinator.lock.release(C, START), Some(ClientId(4)));
    assert_eq!(coordinator.lock.waiting(), 1);
}

#[test]
fn a_vote_with_conflicts_keeps_the_lock_for_a_second_and_cannot_finish() {
    let mut coordinator = coordinator();
    let mut transaction = storing(X, STALE.read);
    assert!(coordinator.lock.acquire(A, START));
    coordinator
        .conclude(A, &mut transaction, &[STALE], START)
        .unwrap();
    assert!(!coordinator.lock.acquire(B, START));
    assert!(coordinator.finish(A, &mut transaction, UNIX_NOW).is_none());
    assert_eq!(coordinator.lock.expire(LOCK_KEPT / 2), Expired::default());
    assert_eq!(
        coordinator.lock.expire(LOCK_KEPT),
        Expired {
            timed_out: None,
            granted: Some(B)
        }
    );
    assert!(!coordinator.lock.acquire(A, LOCK_KEPT));
    // B never votes, so it loses the lock in the same way.
    assert_eq!(coordinator.lock.expire(2 * LOCK_KEPT).granted, Some(A));
}

#[test]
fn a_repeated_merge_keeps_the_lock_until_it_stalls_or_times_out() {
    for stalls_at in [3 * LOCK_KEPT, 2 * TIMEOUT] {
        let mut coordinator = coordinator();
        let mut transaction = storing(X, STALE.read);
        for under_lock in [false, true] {
            assert!(coordinator.lock.acquire(A, START));
            coordinator
                .conclude(A, &mut transaction, &[STALE], START)
                .unwrap();
            assert_eq!(transaction.merges_under_lock(), under_lock);
        }
        assert!(!coordinator.lock.acquire(B, START));
        let mut now = START;
        while coordinator.lock.expire(now).granted != Some(B) {
            // A client without the lock renews nothing.
            coordinator.renew(if now <= stalls_at { A } else { C }, &transaction, now);
            now += LOCK_KEPT;
        }
        assert_eq!(now, TIMEOUT.min(stalls_at + 2 * LOCK_KEPT));
    }
}

#[test]
fn every_batch_of_the_first_merge_goes_on_without_the_lock() {
    let mut transaction = storing(X, STALE.read);
    for (conflicts_left, under_lock) in [(2, false), (1, false), (0, false), (1, true), (0, true)] {
        (0..conflicts_left).for_each(|_| transaction.split_merge());
        transaction.count_vote();
        assert_eq!(transaction.merges_under_lock(), under_lock);
        assert_eq!(transaction.merge_timeout() > LOCK_KEPT, under_lock);
    }
}

#[test]
fn the_ninth_vote_with_conflicts_fails() {
    let mut coordinator = coordinator();
    let mut transaction = storing(X, STALE.read);
    for vote in 1..=VOTES_MAX {
        assert!(coordinator.lock.acquire(A, START));
        let result = coordinator.conclude(A, &mut transaction, &[STALE], START);
        assert_eq!(
            result.err(),
            (vote == 9).then_some(Refusal::Conflict(STALE))
        );
    }
}

#[test]
fn only_a_voted_transaction_times_out() {
    let mut coordinator = coordinator();
    let mut transaction = empty(None);
    assert!(coordinator.lock.acquire(A, START));
    assert_eq!(coordinator.lock.expire(2 * TIMEOUT), Expired::default());
    coordinator
        .conclude(A, &mut transaction, &[], 2 * TIMEOUT)
        .unwrap();
    assert_eq!(coordinator.lock.deadline(), Some(3 * TIMEOUT));
    assert_eq!(coordinator.lock.expire(3 * TIMEOUT).timed_out, Some(A));
    assert!(coordinator.finish(A, &mut transaction, UNIX_NOW).is_none());
}

#[test]
fn a_paused_lock_lets_only_its_holder_vote() {
    let mut coordinator = coordinator();
    assert!(coordinator.lock.acquire(A, START));
    assert!(!coordinator.lock.acquire(B, START));
    coordinator.lock.pause();
    assert!(coordinator.lock.acquire(A, START));
    assert_eq!(coordinator.lock.release(A, START), None);
    assert!(!coordinator.lock.acquire(C, START));
    assert_eq!(coordinator.lock.holder(), None);
}

#[test]
fn commits_form_a_chain_although_the_clock_stands_still() {
    let mut coordinator = coordinator();
    let first = commit(&mut coordinator, empty(None));
    let second = commit(&mut coordinator, empty(None));
    assert_eq!(
        (first.previous, first.tid),
        (LAST, Tid::from_unix(UNIX_NOW))
    );
    assert_eq!((second.previous, second.tid), (first.tid, first.tid.next()));
}

#[test]
fn a_new_history_avoids_the_tids_after_the_last_one_when_the_clock_is_behind() {
    let last = Tid::from_unix(UNIX_NOW);
    let commit = Coordinator::new(last, X, TIMEOUT).begin_history(true, UNIX_NOW - 60.0);
    assert_eq!(commit.previous, last);
    assert!(commit.tid.0 > last.0 + 1_000_000);
}

#[test]
fn a_given_tid_must_be_later_than_the_last_and_loadable() {
    for (tid, accepted) in [
        (LAST, false),
        (LAST.next(), true),
        (Tid(u64::MAX >> 1), false),
    ] {
        let mut coordinator = coordinator();
        assert!(coordinator.lock.acquire(A, START));
        assert_eq!(
            coordinator
                .conclude(A, &mut empty(Some(tid)), &[], START)
                .is_ok(),
            accepted,
            "{tid}"
        );
    }
}

#[test]
fn a_vote_waits_only_for_queued_commits_of_objects_that_it_checks() {
    let mut coordinator = coordinator();
    let queued = commit(&mut coordinator, storing(X, Tid::ZERO)).tid;
    commit(&mut coordinator, storing(Oid(2), Tid::ZERO));
    let mut reading = empty(None);
    reading.check_current(X, LAST).unwrap();
    assert_eq!(coordinator.blocker(&storing(X, LAST), LAST), Some(queued));
    assert_eq!(coordinator.blocker(&reading, LAST), Some(queued));
    assert_eq!(coordinator.blocker(&storing(Oid(3), LAST), LAST), None);
    assert_eq!(coordinator.blocker(&restoring(X), LAST), None);
    assert_eq!(coordinator.blocker(&storing(X, LAST), queued), None);
}

#[test]
fn an_object_is_new_once_although_its_first_restore_is_still_queued() {
    let mut coordinator = coordinator();
    assert_eq!(commit(&mut coordinator, restoring(X)).new_objects, 1);
    assert_eq!(commit(&mut coordinator, restoring(X)).new_objects, 0);
}

#[test]
fn serials_are_compared_with_the_newest_revision() {
    let live = Some(Current {
        tid: LAST,
        deleted: false,
    });
    let deleted = Some(Current {
        tid: LAST,
        deleted: true,
    });
    assert_eq!(check(&mut storing(X, LAST), live), Ok(Vec::new()));
    assert_eq!(check(&mut storing(X, STALE.read), live), Ok(vec![STALE]));
    assert_eq!(
        check(&mut storing(X, STALE.read), deleted),
        Err(Refusal::Conflict(STALE))
    );

    let mut deleting = empty(None);
    deleting.delete(X, STALE.read).unwrap();
    assert_eq!(check(&mut deleting, live), Err(Refusal::Conflict(STALE)));
    assert_eq!(check(&mut deleting, None), Err(Refusal::Missing(X)));

    let mut reading = empty(None);
    reading.check_current(X, STALE.read).unwrap();
    reading.check_current(X, LAST).unwrap();
    assert_eq!(check(&mut reading, live), Err(Refusal::ReadConflict(STALE)));
    assert_eq!(check(&mut reading, deleted), Err(Refusal::Missing(X)));

    let mut blob = empty(None);
    blob.store_blob(X, STALE.read, Bytes::new(), StageId(8))
        .unwrap();
    assert_eq!(check(&mut blob, live), Err(Refusal::Conflict(STALE)));
}

#[test]
fn a_published_commit_invalidates_the_lookups_of_its_objects() {
    let mut transaction = storing(X, LAST);
    transaction.check_current(Oid(2), LAST).unwrap();
    check(
        &mut transaction,
        Some(Current {
            tid: LAST,
            deleted: false,
        }),
    )
    .unwrap();
    transaction.forget(&[X, Oid(3)]);
    assert_eq!(transaction.pending(), [X]);
    assert!(matches!(transaction.conflicts(), Err(Refusal::Invalid(_))));
}

#[test]
fn too_many_conflicts_fail_the_transaction() {
    let mut transaction = empty(None);
    for oid in 0..=CONFLICTS_MAX as u64 {
        transaction
            .store(Oid(oid), STALE.read, Bytes::new())
            .unwrap();
    }
    let result = check(
        &mut transaction,
        Some(Current {
            tid: LAST,
            deleted: false,
        }),
    );
    assert!(matches!(result, Err(Refusal::Conflict(_))));
}

#[test]
fn an_undo_fails_once_its_transaction_is_being_packed() {
    let mut coordinator = coordinator();
    let mut transaction = empty(None);
    transaction.note_undo(LAST);
    coordinator.pack(LAST);
    assert!(coordinator.lock.acquire(A, START));
    assert_eq!(
        coordinator.conclude(A, &mut transaction, &[], START),
        Err(Refusal::Packed(LAST))
    );
}

#[test]
fn a_record_that_spans_pieces_is_located_and_its_stages_are_dropped() {
    let data: Bytes = (0..=250).cycle().take(PIECE_BYTES + 100).collect();
    let mut transaction = empty(None);
    transaction
        .store_blob(X, LAST, data.clone(), StageId(8))
        .unwrap();
    let Some(Command::Piece { bytes: piece, .. }) = transaction.take_piece(PIECE_BYTES) else {
        panic!("no piece");
    };
    assert!(transaction.take_piece(PIECE_BYTES).is_none());
    let (_, staged, buffered) = transaction.locate(X).unwrap();
    assert_eq!(staged, Change::HEADER_BYTES as u64..PIECE_BYTES as u64);
    assert_eq!([&piece[Change::HEADER_BYTES..], buffered].concat(), data);
    let dropped = transaction.abort();
    assert!(matches!(
        dropped[..],
        [
            Command::DropStage { stage: StageId(7) },
            Command::DropStage { stage: StageId(8) }
        ]
    ));
}

#[test]
fn oids_are_handed_out_only_once_reserved_and_skip_stored_ones() {
    let mut coordinator = coordinator();
    let first = coordinator.allocate(100, Oid(10));
    assert_eq!(first.oids, None);
    let Some(Command::ReserveOids { end }) = first.reserve else {
        panic!("no reservation");
    };
    assert_eq!(end, Oid(10 + OID_BLOCK));
    let second = coordinator.allocate(100, end);
    assert_eq!(second.oids, Some(10..110));
    assert!(second.reserve.is_none());

    commit(&mut coordinator, restoring(Oid(1_000_000)));
    assert_eq!(coordinator.allocate(1, end).oids, None);
    let reserved = Oid(1_000_001 + OID_BLOCK);
    assert_eq!(
        coordinator.allocate(1, reserved).oids,
        Some(1_000_001..1_000_002)
    );
    assert!(
        empty(None)
            .store(Oid(OID_MAX + 1), LAST, Bytes::new())
            .is_err()
    );
}

#[test]
fn a_vote_repeats_under_the_lock_only_the_lookups_that_a_commit_has_changed() {
    let mut coordinator = coordinator();
    let mut vote = Vote::default();
    let mut transaction = storing(X, LAST);
    let other = Oid(2);
    transaction.check_current(other, LAST).unwrap();
    let live = |tid| {
        Some(Current {
            tid,
            deleted: false,
        })
    };
    let advance = |vote: &mut Vote, transaction: &mut _, coordinator: &mut Coordinator, seen| {
        let voter = Voter {
            client: B,
            delivered: seen,
            seen,
        };
        vote.advance(transaction, voter, || (coordinator, START))
            .unwrap()
    };
    let vote = &mut vote;
    let transaction = &mut transaction;
    let coordinator = &mut coordinator;

    assert!(coordinator.lock.acquire(A, START));
    assert_eq!(
        advance(vote, transaction, coordinator, LAST),
        Step::Prepare(vec![X, other])
    );
    transaction.set_current(X, live(LAST));
    transaction.set_current(other, live(LAST));
    assert_eq!(
        advance(vote, transaction, coordinator, LAST),
        Step::AwaitLock
    );

    let committed = commit(coordinator, storing(X, LAST)).tid;
    for step in [Step::Locked, Step::AwaitCommit, Step::AwaitCommit] {
        assert_eq!(advance(vote, transaction, coordinator, LAST), step);
    }
    vote.deliver(transaction, &[X]);
    assert_eq!(
        advance(vote, transaction, coordinator, committed),
        Step::LookUp(vec![X])
    );
    transaction.set_current(X, live(committed));
    let conflicts = vec![Conflict {
        oid: X,
        committed,
        read: LAST,
    }];
    for step in [
        Step::Merge(conflicts.clone()),
        Step::Answer(conflicts),
        Step::Prepare(Vec::new()),
    ] {
        assert_eq!(advance(vote, transaction, coordinator, committed), step);
    }
}

#[test]
fn a_merge_before_the_lock_does_not_hide_a_commit_that_was_delivered_meanwhile() {
    let live = |tid| {
        Some(Current {
            tid,
            deleted: false,
        })
    };
    let mut transaction = storing(X, STALE.read);
    assert_eq!(transaction.known_conflicts(), []);
    transaction.set_current(X, live(LAST));
    assert_eq!(transaction.known_conflicts(), [STALE]);
    transaction.forget(&[X]);
    transaction.store_merged(&STALE, Bytes::new()).unwrap();
    assert_eq!(transaction.pending(), [X]);
    transaction.set_current(X, live(LAST.next()));
    let next = Conflict {
        oid: X,
        committed: LAST.next(),
        read: LAST,
    };
    assert_eq!(transaction.conflicts(), Ok(vec![next]));
}
