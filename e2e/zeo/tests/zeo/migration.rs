//! Moving a database in and out, with ZODB's own storages and tools on the other side.

use standby_venv::Venv;

use crate::support::{node_binary, python, run, share_cpus, zeo_6_3};

/// `MIGRATION_NODE` names another binary, such as a release build for a measurement.
fn cases(venv: &Venv, cases: &[&str]) {
    let _cpus = share_cpus();
    let node = std::env::var_os("MIGRATION_NODE").unwrap_or_else(|| node_binary().into());
    run(python(venv, "migration")
        .arg("--node")
        .arg(node)
        .args(cases));
}

fn other_storages() -> Venv {
    Venv::get_with(
        &standby_venv::python_for_relstorage().expect("find a Python"),
        "relstorage",
        include_str!("../../requirements/relstorage.txt"),
    )
    .expect("install RelStorage and zc.zlibstorage")
}

#[test]
fn an_import_follows_commits_but_not_aborts() {
    cases(&zeo_6_3(), &["follow.commits_but_not_aborts"]);
}

#[test]
fn a_pack_or_another_writer_stops_an_import_that_follows() {
    cases(
        &zeo_6_3(),
        &[
            "follow.changed_source",
            "follow.changed_target",
            "follow.undo_of_what_the_target_collected",
        ],
    );
}

#[test]
fn an_export_appends_everything_or_nothing() {
    cases(
        &zeo_6_3(),
        &["append.continues_the_file", "append.refusals"],
    );
}

#[test]
fn a_torn_ending_is_left_out_on_request() {
    cases(&zeo_6_3(), &["sources.torn"]);
}

#[test]
#[ignore = "a measurement, of the size in MIGRATION_GB; runs with --full"]
fn a_large_import_ends_soon_after_the_last_commit() {
    cases(&zeo_6_3(), &["follow.large"]);
}

#[test]
#[ignore = "waits between backups; runs with --full"]
fn repozo_backups_are_imported() {
    cases(&zeo_6_3(), &["sources.repozo"]);
}

#[test]
#[ignore = "installs zc.zlibstorage; runs with --full"]
fn compressed_records_move_in_and_back() {
    cases(&other_storages(), &["sources.compressed"]);
}

#[test]
#[ignore = "starts PostgreSQL; runs with --full"]
fn a_live_relstorage_moves_in() {
    cases(
        &other_storages(),
        &[
            "sources.relstorage_with_history",
            "sources.relstorage_without_history",
        ],
    );
}

#[test]
#[ignore = "installs Python 2.7; runs with --full"]
fn a_python_2_client_commits_merges_and_undoes() {
    cases(&zeo_6_3(), &["clients.python_2"]);
}

#[test]
#[ignore = "merges for 20 s; runs with --full"]
fn a_long_merge_commits_beside_an_editor() {
    cases(&zeo_6_3(), &["clients.long_merge"]);
}
