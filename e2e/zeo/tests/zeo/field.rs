//! Situations that users of ZODB servers have reported, scaled to a small machine.

use standby_testkit::{Certificates, Tmpfs};
use standby_venv::Venv;

use crate::driver::Scenario;
use crate::support::{run, zeo_5_2};

const SHORT_LOG: &[&str] = &["--log-retain-bytes=1048576"];

/// <https://github.com/zopefoundation/zc.zrs/issues/8>
#[test]
#[ignore = "writes a gigabyte; runs with --full"]
fn blobs_are_copied_to_a_replica_once() {
    Scenario::new("blobs.copied_once", 3).flags(SHORT_LOG).run();
}

/// <https://github.com/zopefoundation/ZEO/issues/150>
#[test]
fn many_large_blobs_commit_in_one_transaction() {
    Scenario::new("blobs.many_in_one_transaction", 2).run();
}

/// <https://github.com/plone/Products.CMFPlone/issues/3660>
#[test]
fn an_old_client_never_stores_interleaved_blobs() {
    Scenario::new("blobs.from_an_old_client", 1).run_with(&zeo_5_2());
}

/// <https://github.com/isawnyu/pleiades-gazetteer/issues/19>
#[test]
#[ignore = "writes two gigabytes; runs with --full"]
fn a_500_mb_transaction_commits_next_to_small_ones() {
    let scenario = Scenario::new("sizes.large_transaction", 2);
    scenario.flags(&["--memory-limit=256Mi"]).run();
}

#[test]
fn concurrent_changes_of_a_catalog_are_merged_in_the_server() {
    Scenario::new("catalog.merged_in_the_server", 2).run();
}

/// <https://github.com/zodb/relstorage/issues/325>
#[test]
fn packing_under_writes_keeps_every_reachable_object() {
    Scenario::new("packing.under_writes", 2).run();
}

/// <https://github.com/zodb/relstorage/issues/505>
#[test]
#[ignore = "kills the primary ten times; runs with --full"]
fn interrupted_packs_keep_every_reachable_blob() {
    Scenario::new("packing.interrupted", 2).run();
}

/// <https://github.com/zopefoundation/ZODB/issues/21>
#[test]
#[ignore = "fills 768 MiB of memory; runs with --full"]
fn a_volume_that_is_90_percent_full_is_packed() {
    let volume = Tmpfs::mount(768);
    let scenario = Scenario::new("packing.nearly_full_volume", 1);
    scenario.flags(SHORT_LOG).on(volume.path()).run();
}

/// <https://github.com/zopefoundation/ZODB/issues/274>
#[test]
#[ignore = "writes 200,000 records; runs with --full"]
fn a_start_does_not_read_the_data() {
    let scenario = Scenario::new("sizes.start_does_not_read_the_data", 1);
    // The records are not pickles, and nothing refers to them.
    let flags = [SHORT_LOG, &["--zeo-pack-gc=false"]].concat();
    scenario.flags(&flags).run();
}

/// <https://github.com/zopefoundation/ZEO/issues/155>
#[test]
#[ignore = "opens hundreds of clients; runs with --full"]
fn published_race_reproducers_pass_on_a_replicated_primary() {
    Scenario::new("caches.published_races", 2).run();
}

/// <https://github.com/zopefoundation/ZEO/issues/166>
#[test]
#[ignore = "nine clients follow three changes of the primary; runs with --full"]
fn loads_do_not_race_with_invalidations_through_failovers() {
    Scenario::new("caches.races_through_failovers", 3).run();
}

/// <https://github.com/zodb/relstorage/issues/436>
#[test]
fn persistent_caches_are_dropped_after_a_forced_promotion() {
    Scenario::new("caches.after_forced_promotion", 2).run();
}

/// <https://github.com/zopefoundation/ZEO/issues/137>
#[test]
fn connections_without_a_handshake_are_counted_and_not_logged() {
    Scenario::new("probes.counted_and_not_logged", 2).run();
}

#[test]
fn the_plone_sample_keeps_the_settings_of_the_official_image() {
    let requirements = include_str!("../../../python/zope-requirements.txt");
    let zope = Venv::get("zope", requirements).expect("install Zope");
    let home = tempfile::tempdir().unwrap();
    let certificates = Certificates::make().unwrap();
    certificates.for_peer("zope", home.path()).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../python/plone_image.py");
    run(zope.python().arg(script).current_dir(&home));
}
