//! Random requests get the same replies from a node as from stock `runzeo`.

use crate::support::run_with_node;

/// Outcomes that a run must have compared, so that a change of the generator cannot empty the test.
const REQUIRED: &str = "commit commit:resolved commit:ConflictError commit:ReadConflictError undo \
                        undo:UndoError blob history iterate pack restart loadBefore:POSKeyError \
                        copy_out";

fn compare(arguments: &str) {
    let line = format!("{arguments} --require {REQUIRED}");
    run_with_node("differential", &line.split(' ').collect::<Vec<_>>());
}

#[test]
fn replies_equal_those_of_runzeo() {
    compare("--runs 2 --steps 500");
}

#[test]
#[ignore = "takes minutes; runs with --full"]
fn replies_equal_those_of_runzeo_in_long_runs() {
    compare("--seed 2 --runs 20 --steps 1000");
}
