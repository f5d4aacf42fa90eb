//! When a blocked cluster is offered its archive.

use serde_json::json;
use standby_core::Index;
use standby_operator_core::model::{ArchiveReport, LinkState};

use super::{World, store};
use crate::support::{ObservationExt, healthy_view};

#[test]
fn the_archive_is_offered_only_if_it_can_restore_more_than_a_reachable_node_has() {
    for (last, has_base, is_offered) in [(9, true, true), (10, true, false), (0, false, false)] {
        let mut world = World::archiving(false);
        let catalog = world.report.as_mut().unwrap().catalog.as_mut().unwrap();
        catalog.bases.retain(|_| has_base);
        world.observation.fail_to_start(1, "the disk has failed");
        world.observation.fail_to_start(2, "the disk has failed");
        world.observation.set_link(3, LinkState::Refused);
        world.observation.report_of(3).last.index = Index(last);
        world.pass();
        let has = |action: &str| {
            world
                .status
                .options
                .iter()
                .any(|option| option.action == action)
        };
        assert!(has("acceptDataLoss"), "{:?}", world.status.why);
        assert_eq!(has("restore"), is_offered, "{last} {has_base}");
    }
}

/// Only db-3 runs, and it is not in sync.
fn blocked() -> World {
    let mut world = World::archiving(false);
    world.observation.fail_to_start(1, "the disk has failed");
    world.observation.fail_to_start(2, "the disk has failed");
    world.observation.set_link(3, LinkState::Refused);
    world
}

fn cost_of<'a>(world: &'a World, action: &str) -> Option<&'a str> {
    let mut options = world.status.options.iter();
    Some(
        options
            .find(|option| option.action == action)?
            .cost
            .as_str(),
    )
}

#[test]
fn a_node_that_refuses_its_own_volume_does_not_hide_the_archive() {
    let mut world = blocked();
    world.observation.report_of(3).refusal = "the state is lost".into();
    world.pass();
    assert!(cost_of(&world, "restore").is_some(), "{:?}", world.status);
}

#[test]
fn a_salvage_with_losses_is_not_offered_as_a_loss_of_nothing() {
    let mut world = blocked();
    // Such a salvage moves the position beyond that of every other node.
    let jumped = Index(1_000_000_010);
    let report = world.observation.report_of(3);
    (report.last.index, report.durable) = (jumped, jumped);
    (report.commit, report.applied) = (jumped, jumped);
    world.pass();
    let cost = cost_of(&world, "acceptDataLoss").expect("a forced promotion is offered");
    assert!(!cost.starts_with("LOSES up to 0 "), "{cost}");
}

#[test]
fn a_store_that_never_got_a_backup_is_not_offered() {
    let mut world = World::new(json!({"backup": {"store": store()}}), Some(healthy_view()));
    world.report = Some(ArchiveReport {
        failure: Some(("AccessDenied".into(), "the key is wrong".into())),
        ..ArchiveReport::default()
    });
    world.pass();
    world.observation = blocked().observation;
    world.pass();
    assert!(cost_of(&world, "acceptDataLoss").is_some());
    assert_eq!(cost_of(&world, "restore"), None);
    assert!(!world.condition("Stalled").contains("restore the backup"));
}

#[test]
fn a_known_backup_is_offered_with_what_keeps_the_archiver_from_the_store() {
    for (reason, is_named) in [("AccessDenied", true), ("SourceUnreachable", false)] {
        let mut world = blocked();
        world.observation.report_of(3).last.index = Index(9);
        world.report = Some(ArchiveReport {
            failure: Some((reason.into(), "it fails".into())),
            ..ArchiveReport::default()
        });
        world.change_leader();
        world.pass();
        let cost = cost_of(&world, "restore").expect("the status lists a base backup");
        assert_eq!(cost.contains(reason), is_named, "{cost}");
    }
}
