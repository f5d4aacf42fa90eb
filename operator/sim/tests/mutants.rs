//! The simulation's teeth: a rule is broken on purpose in every node or operator, and some seed must notice. Those
//! that need a moment which chance meets too rarely are left to the scripts of `node/sim`.

use standby_core::replica::Mutant;
use standby_system_sim::{Act, OperatorMutant, Run, catches, run};

#[test]
fn an_acknowledgement_by_the_primary_alone_is_noticed() {
    assert!(catches(Mutant::AcknowledgeOnOwnDisk, None, 5));
}

#[test]
fn a_commit_with_nobody_is_noticed() {
    assert!(catches(Mutant::CommitInBareView, None, 5));
}

#[test]
fn a_restarted_primary_that_goes_on_is_noticed() {
    assert!(catches(Mutant::ResumeInSameEpoch, None, 20));
}

#[test]
fn entries_of_a_lower_epoch_are_noticed() {
    assert!(catches(Mutant::AppendFromLowerEpoch, None, 20));
}

#[test]
fn a_promise_that_is_not_kept_is_noticed() {
    assert!(catches(Mutant::PendingStandbyIgnored, None, 20));
}

#[test]
fn a_node_complete_with_a_part_is_noticed() {
    assert!(catches(Mutant::CompleteWithPartialLog, None, 20));
}

#[test]
fn an_answer_to_an_earlier_presentation_is_noticed() {
    assert!(catches(Mutant::StaleWelcomeAccepted, None, 30));
}

#[test]
fn a_damaged_node_that_leads_is_noticed() {
    assert!(catches(Mutant::DamagedMayLead, None, 20));
}

#[test]
fn a_cut_of_what_is_committed_is_noticed() {
    let act = Some(Act::PrimaryPutBack);
    assert!(catches(Mutant::TruncateCommitted, act, 20));
}

#[test]
fn acknowledgements_that_are_forgotten_are_noticed() {
    // One seed in some fifty meets it, and the first that does ends the search.
    assert!(catches(Mutant::AcknowledgedForgotten, None, 300));
}

#[test]
fn a_new_primary_that_does_not_wait_for_leases_is_noticed() {
    let act = Some(Act::OldPrimaryLives);
    assert!(catches(Mutant::ServeBeforeLeaseExpiry, act, 20));
}

#[test]
fn a_node_that_is_recorded_before_it_has_everything_is_noticed() {
    assert!(catches(OperatorMutant::ConnectedIsComplete, None, 20));
}

#[test]
fn a_new_volume_that_is_taken_for_the_old_one_is_noticed() {
    assert!(catches(OperatorMutant::NameIsNode, None, 20));
}

#[test]
fn an_operator_that_trusts_a_view_that_was_put_back_is_noticed() {
    let act = Some(Act::OlderView);
    assert!(catches(OperatorMutant::NobodyHeardFirst, act, 40));
}

#[test]
fn an_end_that_is_told_without_a_proof_is_noticed() {
    let act = Some(Act::OldPrimaryLives);
    assert!(catches(OperatorMutant::EndUnproven, act, 20));
}

/// Without a broken rule the acts end well.
#[test]
fn the_acts_that_notice_it_pass_with_every_rule_kept() {
    for act in [Act::PrimaryPutBack, Act::OldPrimaryLives] {
        for seed in 0..6 {
            let act = Some(act);
            let _ = run(
                seed,
                Run {
                    act,
                    ..Run::default()
                },
            );
        }
    }
}
