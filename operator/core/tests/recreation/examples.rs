//! Histories whose outcome is more specific than the checks demand.

use standby_api::Interface;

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
    let values = (world.offers.iter()).map(|offer| offer.split_once('\'').unwrap().1);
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
