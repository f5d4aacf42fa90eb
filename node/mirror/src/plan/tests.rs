use MirrorGoal::{Cancel, Check, Finish, Follow, Force, Freeze};
use Stage::{Following, Freezing, Frozen, Thawing};

use super::*;

const STAGES: [Stage; 4] = [Following, Freezing, Frozen, Thawing];
const GOALS: [MirrorGoal; 6] = [Follow, Check, Freeze, Finish, Cancel, Force];

/// The step for the request `new`, if the cluster's last transition was for `recorded`.
fn step(
    goal: MirrorGoal,
    stage: Stage,
    recorded: &str,
    has_failed: bool,
    is_answered: bool,
) -> Step {
    let config = MirrorConfig {
        goal: goal.into(),
        request: "new".into(),
        ..MirrorConfig::default()
    };
    let last = Transition {
        stage: stage.into(),
        request: recorded.into(),
        ..Transition::default()
    };
    next_step(&config, &last, has_failed, is_answered)
}

#[test]
fn each_goal_has_its_step_in_each_stage() {
    for (goal, stage, recorded, expected) in [
        (Follow, Following, "old", Step::Follow),
        (Check, Following, "old", Step::Check),
        (Freeze, Following, "old", Step::Begin),
        (Finish, Following, "old", Step::Begin),
        (Finish, Following, "new", Step::Recall),
        (Finish, Freezing, "new", Step::Freeze),
        (Finish, Freezing, "old", Step::Abort),
        (Freeze, Frozen, "new", Step::Hold),
        (Follow, Frozen, "new", Step::Abort),
        (Check, Frozen, "new", Step::Abort),
        (Finish, Frozen, "old", Step::Abort),
        (Finish, Thawing, "new", Step::Thaw),
        (Cancel, Following, "new", Step::Follow),
        (Cancel, Freezing, "new", Step::Abort),
        (Cancel, Frozen, "new", Step::Cancel),
        (Cancel, Thawing, "new", Step::Thaw),
    ] {
        let chosen = step(goal, stage, recorded, false, false);
        assert_eq!(chosen, expected, "{goal:?} in {stage:?} of {recorded}");
    }
}

#[test]
fn a_failed_request_is_undone_and_an_answered_one_is_not_repeated() {
    assert_eq!(step(Finish, Following, "old", true, false), Step::Reject);
    assert_eq!(step(Finish, Freezing, "new", true, false), Step::Abort);
    assert_eq!(step(Freeze, Frozen, "new", true, true), Step::Abort);
    assert_eq!(step(Check, Following, "old", false, true), Step::Follow);
    assert_eq!(step(Freeze, Frozen, "new", false, true), Step::Hold);
}

#[test]
fn only_a_force_or_the_finish_of_an_intact_freeze_opens_the_cluster() {
    for (goal, stage) in GOALS
        .into_iter()
        .flat_map(|goal| STAGES.map(|stage| (goal, stage)))
    {
        for (recorded, has_failed) in [("new", false), ("new", true), ("old", false), ("old", true)]
        {
            for is_answered in [false, true] {
                let chosen = step(goal, stage, recorded, has_failed, is_answered);
                let may_finish =
                    (goal, stage, recorded, has_failed) == (Finish, Frozen, "new", false);
                assert_eq!(chosen == Step::Finish, may_finish, "{goal:?} in {stage:?}");
                assert_eq!(
                    chosen == Step::Force,
                    goal == Force,
                    "{goal:?} in {stage:?}"
                );
            }
        }
    }
}

#[test]
fn only_the_alarms_of_this_clusters_ended_cutovers_are_abandoned() {
    let id = |cluster: u64, cutover: u64| cluster << 32 | cutover;
    for stage in STAGES {
        let record = Mirroring {
            alarm_id: id(7, 2),
            last: Some(Transition {
                stage: stage.into(),
                ..Transition::default()
            }),
            ..Mirroring::default()
        };
        let has_ended = matches!(stage, Following | Thawing);
        let abandoned = [id(7, 1), id(7, 2), id(7, 3), id(6, 1)]
            .map(|alarm_id| is_abandoned(&record, alarm_id));
        assert_eq!(abandoned, [has_ended, has_ended, false, false]);
    }
}

#[test]
fn a_loss_names_the_revisions_that_are_known_to_be_missing() {
    assert!(describe_loss(7, 9).contains("up to revision 7; those up to 9,"));
    assert!(describe_loss(7, 7).contains("up to revision 7; any later ones"));
}
