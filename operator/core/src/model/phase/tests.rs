use std::collections::BTreeSet;

use super::*;

#[test]
fn healthy_is_reachable_from_every_phase_except_deleting() {
    for phase in Phase::ALL {
        if phase == Phase::Deleting {
            continue;
        }
        let mut reached = BTreeSet::from([phase]);
        let mut frontier = vec![phase];
        while let Some(current) = frontier.pop() {
            for (_, next) in phase_exits(current) {
                if reached.insert(*next) {
                    frontier.push(*next);
                }
            }
        }
        assert!(!phase_exits(phase).is_empty(), "{phase} has no exit");
        assert!(
            reached.contains(&Phase::Healthy),
            "{phase} never leads to Healthy"
        );
    }
}

#[test]
fn every_phase_is_reachable() {
    let mut reached = BTreeSet::from([Phase::ViewUnknown, Phase::Deleting]);
    // The table omits transitions caused by faults.
    reached.extend([
        Phase::Suspected,
        Phase::Confirming,
        Phase::FailoverThrottled,
        Phase::FailoverBlocked,
        Phase::AwaitingManualFailover,
        Phase::SwitchingOver,
        Phase::DroppingPendingStandby,
    ]);
    // It also omits those caused by a request or a spec change.
    reached.extend([Phase::PreparingSwitchover, Phase::Hibernating]);
    reached.extend([Phase::Demoting, Phase::Superseded]);
    for phase in Phase::ALL {
        reached.extend(phase_exits(phase).iter().map(|(_, next)| *next));
    }
    assert_eq!(reached, BTreeSet::from(Phase::ALL));
}
