//! The format level is recorded beside the view before any node receives it.

use standby_api::{StandbyView, StandbyViewSpec, names};
use standby_operator_core::reconciler::{Effect, Input, ViewWrite};
use standby_operator_core::resources::view;

use super::driver::Driver;
use crate::support::{ObservationExt, healthy_view, observed};

fn pushed_levels(driver: &Driver) -> Vec<u32> {
    let level = |effect: &Effect| match effect {
        Effect::CommandNodes(commands) => Some(commands.level),
        _ => None,
    };
    driver.effects.iter().filter_map(level).collect()
}

fn support_level_six(driver: &mut Driver) {
    (1..=3).for_each(|serial| driver.world.report_of(serial).level_max = 6);
}

#[test]
fn level_is_pushed_only_once_it_is_recorded() {
    let mut driver = Driver::steady();
    support_level_six(&mut driver);
    driver.start();
    assert_eq!(pushed_levels(&driver), [5]);

    driver.world.cluster.desired.format_level = 6;
    driver.start();
    assert_eq!(pushed_levels(&driver), [0; 0]);
    let written = driver.pending_write();
    assert_eq!(view::level(&written), 6);
    driver.world.nodes = observed(Some(driver.pending_view())).nodes;
    support_level_six(&mut driver);
    driver.send(Input::ViewWritten(Ok(written)));
    assert_eq!(pushed_levels(&driver), [6]);
    driver.requeue_ms();
}

#[test]
fn new_leader_reads_the_level_from_the_view_and_ignores_a_malformed_one() {
    for (text, pushed) in [("6", 6), ("1", 5), ("six", 5)] {
        let mut object = StandbyView::new("db", StandbyViewSpec::from(&healthy_view()));
        object.metadata.annotations = Some([(names::ANNOTATION_LEVEL.into(), text.into())].into());
        let mut driver = Driver::new();
        support_level_six(&mut driver);
        driver.start();
        driver.object_read(object);
        assert_eq!(pushed_levels(&driver), [pushed]);
    }
}

#[test]
fn level_that_only_the_nodes_remember_is_recorded_with_the_next_view() {
    for (stored, recorded) in [(1, "5"), (6, "6")] {
        let mut driver = Driver::steady();
        support_level_six(&mut driver);
        driver.world.report_of(3).level = stored;
        driver.world.fail_to_start(1, "killed");
        driver.start();
        let annotations = driver
            .pending_write()
            .metadata
            .annotations
            .unwrap_or_default();
        let level = annotations.get(names::ANNOTATION_LEVEL);
        assert_eq!(level.map(String::as_str), Some(recorded));
    }
}

#[test]
fn the_first_view_has_level_5_despite_an_outdated_pod_and_a_lower_spec() {
    let mut driver = Driver::new();
    driver.world = observed(None);
    driver.world.cluster.desired.format_level = 1;
    driver.world.pod_of(2).built_from = Some("old".into());
    driver.start();
    // The view is read again before it is written.
    for _ in 0..2 {
        driver.send(Input::ViewRead {
            result: Ok(None),
            watermark: None,
        });
    }
    let Some(Effect::WriteView(ViewWrite::Create(object))) = driver.effects.last() else {
        panic!("no first view: {:?}", driver.effects);
    };
    assert_eq!(view::level(object), 5);
}
