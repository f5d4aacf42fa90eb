use super::*;
use crate::load::zeo::history::{Ledger, Observation, Transfer};

/// The balances after each of the transfers 1, 2 and 4.
const BALANCES: [[i64; 3]; 4] = [[0, 0, 0], [-10, 10, 0], [-10, 7, 3], [-5, 7, -2]];
const NEWEST: [u64; 4] = [0, 1, 2, 4];

fn state(counter: usize) -> State {
    State {
        counter,
        balances: BALANCES[counter].to_vec(),
        newest: NEWEST[counter],
        notice: "open".to_owned(),
    }
}

/// Transfer N runs from 100 N to 100 N + 50.
fn commit(number: u32, (from, to, amount): (usize, usize, i64), outcome: CommitOutcome) -> Commit {
    Commit {
        client: "writer".to_owned(),
        transfer: Transfer {
            number: number.into(),
            from,
            to,
            amount,
        },
        outcome,
        begun_us: 100 * i64::from(number),
        ended_us: 100 * i64::from(number) + 50,
    }
}

fn read(client: &str, begun_us: i64, counter: usize) -> Observation {
    Observation {
        client: client.to_owned(),
        begun_us,
        ended_us: begun_us + 5,
        linearizable: client == "synced",
        connection: 1,
        read_only: client == "replica",
        state: state(counter),
    }
}

/// Two acknowledged commits, a stored and a missing in-doubt one, and a conflict.
fn history() -> History {
    let in_doubt = || CommitOutcome::InDoubt("ClientDisconnected".to_owned());
    let commits = vec![
        commit(1, (0, 1, 10), CommitOutcome::Acknowledged(11)),
        commit(2, (1, 2, 3), in_doubt()),
        commit(3, (0, 2, 99), in_doubt()),
        commit(4, (2, 0, 5), CommitOutcome::Acknowledged(14)),
        commit(5, (0, 1, 7), CommitOutcome::Aborted("ConflictError".into())),
    ];
    let entry = |index: usize, tid| JournalEntry {
        transfer: commits[index].transfer,
        tid,
    };
    let ledger = Ledger {
        state: state(3),
        journal: vec![entry(0, 11), entry(1, 12), entry(3, 14)],
    };
    History {
        commits,
        observations: vec![
            read("synced", 160, 1),
            read("synced", 260, 1),
            read("replica", 460, 1),
            read("synced", 460, 3),
            read("replica", 600, 3),
        ],
        damage: Vec::new(),
        must_catch_up: vec!["synced".to_owned(), "replica".to_owned()],
        copies: [("db-1".to_owned(), ledger.clone())].into(),
        ledger,
    }
}

fn violations_after(change: impl FnOnce(&mut History)) -> Vec<Violation> {
    let mut history = history();
    change(&mut history);
    check(&history).violations.into_keys().collect()
}

/// Changes the ledger on every node.
fn change_ledger(history: &mut History, change: impl Fn(&mut Ledger)) {
    change(&mut history.ledger);
    history.copies.values_mut().for_each(change);
}

/// Makes every node and client end before the last acknowledged transfer.
fn lose_last_transfer(history: &mut History) {
    change_ledger(history, |ledger| {
        ledger.journal.pop();
        ledger.state = state(2);
    });
    history.observations.truncate(3);
    history.observations.push(read("synced", 600, 2));
    history.observations.push(read("replica", 600, 2));
}

#[test]
fn a_correct_history_is_clean_and_accounts_for_every_commit() {
    let verdict = check(&history());
    assert_eq!(verdict.examples, Vec::<String>::new());
    assert_eq!(
        verdict.to_string(),
        r#"2 acknowledged, 2 in doubt (1 stored), 5 reads; aborted: {"ConflictError": 1}"#
    );
}

#[test]
fn a_missing_or_renumbered_acknowledged_commit_is_lost() {
    assert_eq!(
        violations_after(lose_last_transfer),
        [Violation::LostCommit]
    );
    let renumbered =
        violations_after(|history| change_ledger(history, |ledger| ledger.journal[2].tid = 15));
    assert_eq!(renumbered, [Violation::LostCommit]);
}

#[test]
fn a_stored_transfer_must_have_reached_tpc_finish() {
    let aborted =
        |history: &mut History| history.commits[1].outcome = CommitOutcome::Aborted(String::new());
    assert_eq!(violations_after(aborted), [Violation::PhantomCommit]);
    let unknown = violations_after(|history| drop(history.commits.remove(1)));
    assert_eq!(unknown, [Violation::PhantomCommit]);
    let changed = violations_after(|history| history.commits[1].transfer.amount = 4);
    assert_eq!(changed, [Violation::PhantomCommit]);
}

#[test]
fn transaction_ids_are_unique_and_follow_real_time() {
    let reused =
        violations_after(|history| change_ledger(history, |ledger| ledger.journal[1].tid = 11));
    assert_eq!(reused, [Violation::WrongOrder]);
    let late = violations_after(|history| history.commits[1].begun_us = 451);
    assert_eq!(late, [Violation::WrongOrder]);
}

#[test]
fn the_final_state_follows_from_the_journal() {
    let changes: [fn(&mut Ledger); 3] = [
        // A lost update of one account.
        |ledger| ledger.state.balances[0] += 10,
        // A lost update of both accounts, which keeps the total.
        |ledger| ledger.state.balances = BALANCES[2].to_vec(),
        |ledger| ledger.state.counter = 2,
    ];
    for change in changes {
        let found = violations_after(|history| {
            history.must_catch_up.clear();
            change_ledger(history, change);
        });
        assert_eq!(found, [Violation::WrongSums]);
    }
}

#[test]
fn a_read_that_mixes_states_or_sees_a_missing_commit_is_inconsistent() {
    let changes: [fn(&mut State); 3] = [
        |state| state.balances[1] = 0,
        |state| state.newest = 3,
        |state| state.counter = 4,
    ];
    for change in changes {
        let found = violations_after(|history| change(&mut history.observations[2].state));
        assert_eq!(found, [Violation::InconsistentRead]);
    }
}

#[test]
fn a_read_must_not_miss_what_its_client_is_entitled_to() {
    let stale = |reads: &[Observation]| {
        violations_after(|history| drop(history.observations.splice(..0, reads.iter().cloned())))
    };
    assert_eq!(stale(&[read("synced", 151, 0)]), [Violation::StaleRead]);
    assert_eq!(stale(&[read("synced", 149, 0)]), [], "concurrent");
    assert_eq!(stale(&[read("writer", 151, 0)]), [Violation::StaleRead]);
    assert_eq!(stale(&[read("replica", 151, 0)]), [], "replicas may lag");
    assert_eq!(stale(&[read("replica", 300, 2)]), [Violation::StaleRead]);
}

#[test]
fn every_cache_must_reach_the_final_state() {
    let changes: [fn(&mut History); 3] = [
        |history| history.observations[4].state = state(2),
        |history| history.observations[4].state.notice.clear(),
        |history| history.must_catch_up.push("never connected".to_owned()),
    ];
    for change in changes {
        assert_eq!(violations_after(change), [Violation::StaleCache]);
    }
}

#[test]
fn every_node_must_match_the_primary() {
    let found = violations_after(|history| history.ledger.journal[1].tid = 13);
    assert_eq!(found, [Violation::DivergentCopy]);
}

#[test]
fn damage_that_a_client_reports_is_a_violation() {
    let found = violations_after(|history| history.damage.push("POSKeyError".to_owned()));
    assert_eq!(found, [Violation::Damage]);
}

#[test]
fn accepted_loss_excuses_only_commits_in_its_interval() {
    let with_loss = |from_us, to_us| {
        violations_after(|history| {
            lose_last_transfer(history);
            history.accept_loss_between(from_us, to_us);
        })
    };
    assert_eq!(with_loss(420, 500), []);
    assert_eq!(with_loss(451, 500), [Violation::LostCommit]);
    assert_eq!(with_loss(100, 399), [Violation::LostCommit]);
}
