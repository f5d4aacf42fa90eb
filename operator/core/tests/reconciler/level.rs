//! The format level is recorded beside the view before any node receives it.

use standby_api::{StandbyView, StandbyViewSpec, names};
use standby_operator_core::reconciler::{Effect, Input};
use standby_operator_core::resources::view;

use super::driver::Driver;
use crate::support::{ObservationExt, healthy_view, observed};

fn pushed_levels(driver: &Driver) -> Vec<Option<u32>> {
    let level = |effect: &Effect| match effect {
        Effect::CommandNodes(commands) => Some(commands.level),
        _ => None,
    };
    driver.effects.iter().filter_map(level).collect()
}

fn support_level_two(driver: &mut Driver) {
    (1..=3).for_each(|serial| driver.world.report_of(serial).capabilities.level_max = 2);
}

#[test]
fn level_is_pushed_only_once_it_is_recorded() {
    let mut driver = Driver::steady();
    support_level_two(&mut driver);
    driver.start();
    assert_eq!(pushed_levels(&driver), [None]);

    driver.world.cluster.desired.level = 2;
    driver.start();
    assert_eq!(pushed_levels(&driver), []);
    let written = driver.pending_write();
    assert_eq!(view::level(&written), 2);
    driver.world.nodes = observed(Some(driver.pending_view())).nodes;
    support_level_two(&mut driver);
    driver.send(Input::ViewWritten(Ok(written)));
    assert_eq!(pushed_levels(&driver), [Some(2)]);
    driver.requeue_ms();
}

#[test]
fn new_leader_reads_the_level_from_the_view_and_ignores_a_malformed_one() {
    for (text, pushed) in [("2", Some(2)), ("two", None)] {
        let mut object = StandbyView::new("db", StandbyViewSpec::from(&healthy_view()));
        object.metadata.annotations = Some([(names::ANNOTATION_LEVEL.into(), text.into())].into());
        let mut driver = Driver::new();
        support_level_two(&mut driver);
        driver.start();
        driver.object_read(object);
        assert_eq!(pushed_levels(&driver), [pushed]);
    }
}

#[test]
fn level_that_only_the_nodes_remember_is_recorded_with_the_next_view() {
    for stored in [0, 2] {
        let mut driver = Driver::steady();
        support_level_two(&mut driver);
        driver.world.report_of(3).level = stored;
        driver.world.fail_to_start(1, "killed");
        driver.start();
        let annotations = driver
            .pending_write()
            .metadata
            .annotations
            .unwrap_or_default();
        let level = annotations.get(names::ANNOTATION_LEVEL);
        assert_eq!(level.map(String::as_str), (stored == 2).then_some("2"));
    }
}
