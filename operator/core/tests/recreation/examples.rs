//! Histories whose outcome is more specific than the checks demand.

use serde_json::json;
use standby_api::Interface;
use standby_api::reasons::Phase;
use standby_core::lineage::SOURCE_FROZEN;
use standby_operator_core::resources::backup::Task;

use super::events::Event::{
    self, Apply, Delete, DeleteVolumes, Demote, Disaster, LoseCompleteVolumes, Migrate,
    RestoreCopy, SaveCopy, SourceWrites, TakeBack, ToggleStore, Write,
};
use super::world::World;

/// Plays `events`, and takes the option that contains `preference` when asked.
fn play(preference: &'static str, events: &[Event]) -> World {
    let mut world = World::new(Interface::Etcd, 3, true, 0);
    world.preference = Some(preference);
    for event in events {
        world.play(*event);
    }
    world
}

/// The candidates that the status last offered, in order, without the IDs.
fn offered(world: &World) -> Vec<&str> {
    let values = (world.offers.iter()).map(|offer| offer.split_once('\'').expect("a value").1);
    values
        .filter_map(|value| value.split(['@', '/']).next())
        .collect()
}

#[test]
fn a_cluster_that_was_taken_back_keeps_its_later_writes() {
    let lost = [Disaster(0), Apply(0)];
    let pruned = [Delete(0), Apply(0)];
    let events = [&[Apply(0), TakeBack][..], &lost, &pruned, &lost, &lost].concat();
    assert_eq!(play("", &events).choices, 0);
}

#[test]
fn a_migration_does_not_start_on_its_rehearsal() {
    for lost in [Write(0), DeleteVolumes(0)] {
        let events = [Migrate, Apply(0), Delete(0), lost, SourceWrites, Apply(0)];
        let mut world = play("bootstrap@", &events);
        assert_eq!(world.choices, 1);
        let source = world.store.source.clone();
        assert!(world.sim(0).acknowledged.starts_with(&source));
    }
}

#[test]
fn a_twin_does_not_take_the_data_of_a_running_cluster() {
    let world = play("empty@", &[Apply(0), Apply(1)]);
    assert_eq!(offered(&world), ["archive", "empty"]);
    let world = play(
        "volumes@",
        &[Apply(0), SaveCopy(0), RestoreCopy(1), Apply(1)],
    );
    assert_eq!(world.choices, 1);
}

#[test]
fn old_volumes_are_offered_after_their_newer_archive() {
    let events = [
        Apply(0),
        SaveCopy(0),
        Write(0),
        Delete(0),
        RestoreCopy(0),
        Apply(0),
    ];
    for preference in ["archive/", "volumes@"] {
        let mut world = play(preference, &events);
        assert_eq!(offered(&world), ["archive", "volumes"]);
        let has_jumped = !world.sim(0).status().data_loss.is_empty();
        assert_eq!(has_jumped, preference == "volumes@");
        world.play(Disaster(0));
        world.play(Apply(0));
        assert_eq!(world.choices, 1);
    }
}

#[test]
fn a_demoted_site_asks_with_or_without_its_volumes() {
    for lost in [Write(0), DeleteVolumes(0)] {
        assert_eq!(play("", &[Apply(0), Demote(0), lost, Apply(0)]).choices, 1);
    }
}

#[test]
fn the_archive_is_offered_before_the_volume_of_a_replica() {
    let world = play(
        "archive/",
        &[Apply(0), Delete(0), LoseCompleteVolumes(0), Apply(0)],
    );
    assert_eq!(offered(&world), ["archive", "volumes"]);
}

#[test]
fn a_first_start_waits_for_the_store() {
    let world = play("", &[ToggleStore, Apply(0)]);
    assert!(world.choices == 0 && !world.store.is_unreachable);
}

/// Runs a Kubernetes long enough for a start, and returns whether it has served.
fn serves(world: &mut World, at: usize) -> bool {
    (0..30).any(|_| world.step(at, true))
}

#[test]
fn a_twin_does_not_take_the_data_of_a_hibernated_cluster() {
    let mut world = play("empty@", &[Apply(0)]);
    world.sim(0).set_field("hibernated", json!(true));
    for _ in 0..12 {
        world.step(0, true);
    }
    assert!(world.sim(0).task_pods.is_empty(), "{}", world.sim(0).text);
    world.kubernetes[0].archives = None;
    world.store.archives[0].is_closed = true;
    world.play(Apply(1));
    assert_eq!(offered(&world), ["archive", "empty"]);

    world.sim(0).set_field("hibernated", json!(false));
    assert!(serves(&mut world, 0));
    world.play(Write(0));
    world.play(Write(0));
    let origin = world.store.archives[0].origin.as_ref();
    assert!(!origin.unwrap().is_hibernated);
}

#[test]
fn a_start_that_hangs_notices_a_recovery_elsewhere() {
    for lost in [Write(0), DeleteVolumes(0)] {
        let mut world = play("", &[Apply(0), Delete(0), lost]);
        world.submit(0, None);
        while !world.sim(0).task_pods.contains_key(&Task::Survey) {
            assert!(!world.step(0, true));
        }
        world.play(Apply(1));
        assert!(!serves(&mut world, 0), "{}", world.sim(0).text);
        assert_eq!(world.sim(0).phase(), Phase::StartBlocked);
    }
}

#[test]
fn a_source_that_was_frozen_may_have_been_thawed_when_it_does_not_answer() {
    let mut world = play("", &[Migrate, Apply(0), Disaster(0), SourceWrites]);
    let origin = world.store.archives[0].origin.as_mut().unwrap();
    origin.source = Some(SOURCE_FROZEN.to_owned());
    world.store.is_source_down = true;
    world.submit(0, None);
    assert!(!serves(&mut world, 0));
    let mut options = world.sim(0).status().options.iter();
    assert!(options.any(|option| option.command.as_ref().unwrap().contains("archive/")));
}
