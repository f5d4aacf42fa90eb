//! Tests of both directions without etcd. `tests/differential/snapshots.rs` has those with it.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;
use standby_bbolt::{Checksum, Database, Layout, Writer};
use standby_core::Position;
use standby_interface::StateMachine as _;

use super::*;
use crate::auth::ROOT;
use crate::auth::tests::run_as;
use crate::command;
use crate::pb::commandpb::auth_change::Change;
use crate::pb::commandpb::{Disable, ManageRoot};
use crate::pb::etcdserverpb::{AlarmMember, AlarmType, PutRequest};
use crate::pb::mvccpb::KeyValue;
use crate::state::tests::{Machine, delete, put, range};

// Snapshots that real versions of etcd wrote; see the README next to them.
const ETCD_3_4: &[u8] = include_bytes!("../../../tests/fixtures/etcd-3.4.23.db");
const ETCD_3_5: &[u8] = include_bytes!("../../../tests/fixtures/etcd-3.5.21.db");
const ETCD_3_6: &[u8] = include_bytes!("../../../tests/fixtures/etcd-3.6.8.db");

type Buckets = BTreeMap<&'static [u8], BTreeMap<Bytes, Bytes>>;

fn export(machine: &Machine) -> Vec<u8> {
    let export = Export::measure(machine.state.view().image().unwrap()).unwrap();
    let mut file = Vec::new();
    export.write_to(&mut file).unwrap();
    assert_eq!(file.len() as u64, export.bytes());
    file
}

fn import(file: Vec<u8>, check_hash: bool) -> Result<Machine, ImportError> {
    let mut machine = Machine::new();
    Import::check(file, check_hash)?.run(&mut machine.state)?;
    machine.reopen();
    Ok(machine)
}

fn refusal(file: Vec<u8>, check_hash: bool) -> String {
    let checked = Import::check(file, check_hash);
    checked.err().expect("the file is refused").to_string()
}

fn buckets_of(file: Vec<u8>) -> Buckets {
    let database = Database::open(file).unwrap();
    let names = [ALARM_BUCKET, KEY_BUCKET, LEASE_BUCKET, META_BUCKET];
    let names = names.into_iter().chain(AUTH_BUCKETS.map(|(name, _)| name));
    let pairs = |name| database.bucket(name).unwrap().unwrap().map(Result::unwrap);
    names.map(|name| (name, pairs(name).collect())).collect()
}

fn file_of(buckets: &Buckets) -> Vec<u8> {
    fn fill(mut writer: Writer<impl Write>, buckets: &Buckets) -> Layout {
        for (name, pairs) in buckets {
            writer.bucket(name).unwrap();
            for (key, value) in pairs {
                writer.put(key.clone(), value.clone()).unwrap();
            }
        }
        writer.finish().unwrap()
    }
    let mut file = Vec::new();
    let layout = fill(Writer::measuring(), buckets);
    fill(Writer::new(&mut file, layout).unwrap(), buckets);
    file
}

/// A state at revision 9 with leases, whose compaction at a deletion is not swept yet.
fn sample() -> Machine {
    let mut machine = Machine::new();
    for lease in [7, -7] {
        machine.grant(lease).unwrap();
        let key = format!("leased{lease}");
        let request = PutRequest {
            lease,
            ..put(&key, "1")
        };
        machine.put(request).unwrap();
    }
    for value in ["1", "2"] {
        machine.put(put("a", value)).unwrap();
    }
    machine.put(put("gone", "1")).unwrap();
    machine.delete(delete("gone", ""));
    machine.put(put("a", "3")).unwrap();
    machine.put(put("large", &"x".repeat(300_000))).unwrap();
    machine.compact(7).unwrap();
    machine
}

/// The sample as a file, with one more pair.
fn sample_with(bucket: &'static [u8], key: impl Into<Bytes>, value: impl Into<Bytes>) -> Vec<u8> {
    let mut buckets = buckets_of(export(&sample()));
    let pairs = buckets.entry(bucket).or_default();
    pairs.insert(key.into(), value.into());
    file_of(&buckets)
}

fn key_at(main: i64) -> Bytes {
    record_key(Rev { main, sub: 0 }, false)
}

#[test]
fn a_round_trip_keeps_history_compaction_and_leases() {
    let source = sample();
    let mut copy = import(export(&source), false).unwrap();
    for revision in 6..=10 {
        let mut all = range("\0", "\0");
        all.revision = revision;
        assert_eq!(copy.range(&all), source.range(&all));
        let [copy, source] = [&copy, &source].map(|machine| machine.state.view().hash_kv(revision));
        assert_eq!(copy, source);
    }
    assert!(copy.state.applied() > Position::START);
    assert_eq!(copy.state.view().grant(7).unwrap().ttl_s, 10);
    copy.revoke(-7).unwrap();
    assert_eq!(copy.get("leased-7"), None);
    assert_eq!(copy.revision(), 10);
}

#[test]
fn the_file_does_not_depend_on_the_sweep() {
    let mut machine = sample();
    assert!(machine.state.view().is_sweeping());
    let before = export(&machine);
    machine.run(command::sweep());
    assert!(!machine.state.view().is_sweeping());
    assert!(before == export(&machine));
}

#[test]
fn writes_and_compactions_do_not_affect_a_running_export() {
    let mut machine = sample();
    let expected = export(&machine);
    let running = Export::measure(machine.state.view().image().unwrap()).unwrap();
    machine.delete(delete("\0", "\0"));
    machine.compact(10).unwrap();
    machine.run(command::sweep());
    let mut file = Vec::new();
    running.write_to(&mut file).unwrap();
    assert!(file == expected);
}

#[test]
fn snapshots_of_older_etcds_have_the_same_hash_here() {
    assert_imported(ETCD_3_4, 170_283_632);
    assert_imported(ETCD_3_5, 1_967_590_732);
    assert_imported(ETCD_3_6, 49_102_066);
}

fn assert_imported(fixture: &[u8], etcds_hash: u32) {
    let machine = import(fixture.to_vec(), true).unwrap();
    let hash = machine.state.view().hash_kv(0).unwrap();
    assert_eq!((hash.hash_revision, hash.compact_revision), (7, 4));
    assert_eq!(hash.hash, etcds_hash);
    assert_eq!(machine.get("a").as_deref(), Some("3"));
    let [(id, lease)] = machine.state.view().leases()[..] else {
        panic!("the fixture has one lease");
    };
    assert_eq!(lease.ttl_s, 3_600);
    assert!(
        machine
            .state
            .view()
            .lease(id)
            .unwrap()
            .keys
            .contains(&b"leased"[..])
    );
    let [theirs, ours] = [fixture.to_vec(), export(&machine)].map(buckets_of);
    for (bucket, _) in AUTH_BUCKETS {
        assert!(!theirs[bucket].is_empty());
        assert_eq!(theirs[bucket], ours[bucket]);
    }
}

#[test]
fn etcds_initial_auth_state_is_not_imported() {
    let file = sample_with(b"auth", "authRevision", 1_u64.to_be_bytes().to_vec());
    let machine = import(file, false).unwrap();
    assert!(buckets_of(export(&machine))[&b"auth"[..]].is_empty());
}

#[test]
fn the_last_bump_is_hashed_and_exported_but_is_no_key() {
    let bumped = |empty_records: &[i64]| {
        let mut buckets = buckets_of(export(&sample()));
        let keys = buckets.get_mut(KEY_BUCKET).unwrap();
        keys.extend(empty_records.iter().map(|rev| (key_at(*rev), Bytes::new())));
        let meta = buckets.get_mut(META_BUCKET).unwrap();
        meta.insert(SCHEDULED_COMPACTION_KEY.into(), key_at(1_009));
        import(file_of(&buckets), false).unwrap()
    };
    let machine = bumped(&[509, 1_009]);
    let plain = bumped(&[]);
    assert_eq!(machine.revision(), 1_009);
    assert_eq!(machine.state.view().compacted_revision(), 1_009);
    assert_eq!(machine.range(&range("\0", "\0")).unwrap().count, 4);

    let mut expected = buckets_of(export(&plain));
    let keys = expected.get_mut(KEY_BUCKET).unwrap();
    keys.insert(key_at(1_009), Bytes::new());
    assert_eq!(buckets_of(export(&machine)), expected);

    let view = machine.state.view();
    let without = plain.state.view().hash_kv(0).unwrap();
    let with = crc32c::crc32c_append(without.hash, &key_at(1_009));
    assert_eq!(view.hash_kv(0).unwrap().hash, with);
    assert_eq!(view.hash_kv_paced(0, &mut |_| true).unwrap(), without);
}

#[test]
fn a_missing_or_wrong_checksum_is_refused_unless_skipped() {
    let mut file = export(&sample());
    assert!(refusal(file.clone(), true).contains("does not end with a checksum"));
    file.extend(Checksum::default().finish());
    assert!(refusal(file.clone(), true).contains("checksum does not match"));
    assert_eq!(import(file, false).unwrap().revision(), 9);
}

#[test]
fn foreign_and_inconsistent_files_are_named() {
    let record = |mod_revision, version| {
        let kv = KeyValue {
            key: "k".into(),
            create_revision: 10,
            mod_revision,
            version,
            ..KeyValue::default()
        };
        sample_with(KEY_BUCKET, key_at(10), kv.encode_to_vec())
    };
    assert!(Import::check(record(10, 1), false).is_ok());
    let corrupt = AlarmMember {
        member_id: 1,
        alarm: AlarmType::Corrupt.into(),
    };
    for (file, expected) in [
        (b"FS30".repeat(3_000), "not a bbolt database"),
        (ETCD_3_4[..10_000].to_vec(), "truncated"),
        (file_of(&Buckets::new()), "it has no bucket \"key\""),
        (
            sample_with(META_BUCKET, STORAGE_VERSION_KEY, "3.8.0"),
            "version \"3.8.0\"",
        ),
        (
            sample_with(ALARM_BUCKET, corrupt.encode_to_vec(), ""),
            "CORRUPT alarm",
        ),
        (
            sample_with(KEY_BUCKET, "x\n", ""),
            "\"x\\n\" is not a revision",
        ),
        (
            sample_with(KEY_BUCKET, key_at(i64::MAX), ""),
            "is not a revision",
        ),
        (
            sample_with(KEY_BUCKET, key_at(7), ""),
            "7.0 is out of order",
        ),
        (
            sample_with(KEY_BUCKET, key_at(10), vec![0xff]),
            "10.0 cannot be decoded",
        ),
        (record(11, 1), "10.0 has no key, or contradicts"),
        (record(10, 0), "10.0 has no key, or contradicts"),
        (sample_with(LEASE_BUCKET, vec![1; 8], ""), "is invalid"),
    ] {
        let refusal = refusal(file, false);
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn a_file_that_breaks_during_the_import_leaves_the_state_empty() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = export(&sample());
    std::fs::write(&file, &bytes).unwrap();
    let checked = Import::check(file.reopen().unwrap(), false).unwrap();
    // The leases follow the records, of which a chunk is written by then.
    let lease = EtcdLease { id: 7, ttl_s: 10 }.encode_to_vec();
    let at = bytes
        .windows(lease.len())
        .rposition(|window| window == lease);
    std::os::unix::fs::FileExt::write_all_at(file.as_file(), &[0xff], at.unwrap() as u64).unwrap();
    let mut machine = Machine::new();
    assert!(checked.run(&mut machine.state).is_err());
    let machine = Machine::on(Arc::clone(&machine.engine));
    assert_eq!(machine.state.applied(), Position::START);
    assert_eq!(machine.range(&range("\0", "\0")).unwrap().count, 0);
}

proptest! {
    #[test]
    fn a_mutated_file_is_refused_or_gives_a_working_state(
        // The fixture's data is at the start of its pages.
        changes in vec((2..9_usize, 0..600_usize, any::<u8>()), 1..4),
    ) {
        let mut file = ETCD_3_4.to_vec();
        for (page, at, byte) in changes {
            file[page * 4096 + at] = byte;
        }
        if let Ok(checked) = Import::check(file, false) {
            let mut machine = Machine::new();
            checked.run(&mut machine.state).unwrap();
            // The fixture has auth enabled, and the mutation may have damaged root.
            let root = ManageRoot::default();
            machine.run(command::auth(Change::ManageRoot(root)));
            run_as(&mut machine, ROOT, command::auth(Change::Disable(Disable {})));
            machine.put(put("a", "4")).unwrap();
            machine.delete(delete("\0", "\0"));
            machine.compact(machine.revision()).unwrap();
            machine.run(command::sweep());
            prop_assert!(import(export(&machine), false).is_ok());
        }
    }
}
