//! The mark of an import in progress.

use standby_core::{Epoch, Index, Position};
use standby_interface::{Rebase, StateMachine};

use super::model::{Model, put};
use super::node::{Node, tiny};
use crate::Command;

fn importing() -> Model {
    let mut model = Model::default();
    model.push(&Command::set_importing(true));
    model.commit(&[put(0, "root")]);
    model.push(&Command::BeginTerm);
    model
}

#[test]
fn the_mark_is_written_as_version_1_stage_commands() {
    for (importing, kind) in [(true, 3), (false, 4)] {
        let expected = [&[1, kind][..], &[0xff; 8]].concat();
        assert_eq!(Command::set_importing(importing).encode(), expected);
    }
}

#[test]
fn a_resync_sets_and_clears_the_mark() {
    let mut model = importing();
    let mut receiver = Node::new(tiny());
    for expected in [true, false] {
        receiver.resync(&Node::with(&model), usize::MAX).unwrap();
        receiver.crash(false);
        assert_eq!(receiver.reader().info().importing, expected);
        model.push(&Command::set_importing(false));
    }
}

#[test]
fn the_mark_survives_a_forced_promotion_and_a_restore() {
    let mut model = importing();
    model.force_promotion(2);
    let mut node = Node::new(tiny());
    node.resync(&Node::with(&model), usize::MAX).unwrap();
    let position = Position::new(Epoch(0), Index(100));
    node.state
        .rebase(Rebase {
            position,
            jump: None,
        })
        .unwrap();
    node.crash(false);
    assert!(node.reader().info().importing);
}
