//! Merges of BTrees leaves, by example and against BTrees itself, which `merges.py` runs.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

use standby_venv::Venv;
use standby_zeo_protocol::limits::LEAF_BYTES_MAX;
use standby_zeo_protocol::{Value, record};

use crate::python::{Oracle, bytes};
use crate::records::compress;
use crate::unpickle;

/// A record of `BTrees.OOBTree.OOBucket` with these keys and values.
pub fn bucket(items: &[u8]) -> Vec<u8> {
    let class = b"\x80\x03cBTrees.OOBTree\nOOBucket\nq\0.\x80\x03(";
    [class, items, b"t\x85."].concat()
}

fn resolve(old: &[u8], committed: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    record::resolve_leaf(old, committed, new, |_| true).map(Vec::from)
}

/// The merge of two inserts into a bucket that has `value`.
fn with_value(value: &[u8]) -> Option<Vec<u8>> {
    let [old, committed, new] =
        [&b""[..], b"K\x02N", b"K\x03N"].map(|more| bucket(&[b"K\x01", value, more].concat()));
    resolve(&old, &committed, &new)
}

/// Merges three records, and returns what `compare` in `merges.py` says.
fn outcome(oracle: &Oracle, records: &Value) -> String {
    let Some([old, committed, new]) = records.as_slice() else {
        panic!("{records} are not three records");
    };
    let merged = record::resolve_leaf(bytes(old), bytes(committed), bytes(new), |_| true);
    let [outcome] = oracle.call("compare", (records, merged));
    outcome.as_str().expect("it is text").to_owned()
}

/// `BTREES_CASES` overrides the number of cases.
#[test]
fn every_merge_equals_that_of_btrees() {
    let cases = std::env::var("BTREES_CASES").map_or(4_000, |text| text.parse().unwrap());
    let oracle = Oracle::running(&Venv::zeo().unwrap(), "merges.py");
    let mut outcomes = BTreeMap::new();
    let mut covered = BTreeSet::new();
    for seed in 0..cases {
        let [records, features, may_decline] = oracle.call::<3>("conflict", (i64::from(seed),));
        let outcome = outcome(&oracle, &records);
        match outcome.as_str() {
            "merged" => covered.extend(features.as_slice().unwrap().iter().map(Value::to_string)),
            "refused" => {}
            "declined" if may_decline.is_true() => {}
            _ => panic!("seed {seed}: {outcome}"),
        }
        *outcomes.entry(outcome).or_insert(0_u32) += 1;
    }
    eprintln!("{outcomes:?}");
    // 21 families of 4 classes, 4 protocols, both Pythons, and each of the records compressed.
    assert_eq!(covered.len(), 21 * 4 + 4 + 2 + 3, "{covered:?}");
    assert!(outcomes["merged"] > cases / 4 && outcomes["refused"] > cases / 4);
}

#[test]
#[ignore = "installs and runs Plone; runs with --full"]
fn the_merges_of_a_plone_site_equal_those_of_btrees() {
    const SCRIPT: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../e2e/python/plone_conflicts.py"
    );
    let requirements = include_str!("../../../../../e2e/python/plone-requirements.txt");
    let venv = Venv::get("plone", requirements).unwrap();
    let run = venv.python().arg(SCRIPT).stderr(Stdio::inherit()).output();
    let run = run.unwrap();
    assert!(run.status.success(), "{SCRIPT} failed: {}", run.status);
    let oracle = Oracle::running(&venv, "merges.py");
    let mut outcomes = BTreeMap::new();
    let mut totals = BTreeMap::new();
    for records in unpickle(&run.stdout).unwrap().as_slice().unwrap() {
        let class = record::class_name(bytes(&records.as_slice().unwrap()[2])).unwrap();
        let outcome = outcome(&oracle, records);
        let is_right = ["merged", "declined", "refused"].contains(&outcome.as_str());
        assert!(is_right, "{class}: {outcome}");
        *totals.entry(outcome.clone()).or_insert(0_u32) += 1;
        *outcomes.entry((outcome, class)).or_insert(0_u32) += 1;
    }
    eprintln!("{totals:?}\n{outcomes:?}");
    let declined = totals.get("declined").unwrap_or(&0);
    assert!(totals["merged"] > 100.max(4 * declined));
}

#[test]
fn strings_of_python_2_stay_as_they_are_and_are_not_mixed_with_text() {
    let set = |keys: &[u8]| [b"cBTrees.OOBTree\nOOSet\n.((", keys, b"tt."].concat();
    let old = set(b"U\x01a");
    let committed = set(b"U\x01aU\x01\xff");
    assert_eq!(
        resolve(&old, &committed, &set(b"U\x01aU\x01b")),
        Some(set(b"U\x01aU\x01bU\x01\xff"))
    );
    assert_eq!(resolve(&old, &committed, &set(b"U\x01aX\x01\0\0\0b")), None);
}

#[test]
fn the_metadata_of_a_zope_catalog_is_merged_unless_it_names_other_classes() {
    let date = b"cDateTime.DateTime\nDateTime\n)\x81K\x07\x89X\x03\0\0\0UTC\x87b";
    let message = b"czope.i18nmessageid.message\nMessage\n(X\x04\0\0\0PageNNNNNNtR";
    let with = |last: &[u8]| with_value(&[date, &message[..], last, b"\x87"].concat());
    let merged = with(b"cMissing\nV\n").unwrap();
    let items = [
        b"K\x01",
        &date[..],
        message,
        b"cMissing\nV\n\x87K\x02NK\x03Nt\x85.",
    ];
    assert!(merged.ends_with(&items.concat()));
    for other in [&b"capp\nV\n"[..], b"capp\nPage\n)\x81", b"}"] {
        assert_eq!(with(other), None);
    }
}

#[test]
fn only_the_classes_of_btrees_itself_are_merged() {
    for (class, is_merged) in [
        ("BTrees.IIBTree\nIISet", true),
        ("BTrees.IIBTree\nIISetPy", false),
        ("BTrees.IIBTree\nIOSet", false),
        ("BTrees.fsBTree\nfsSet", false),
        ("app.IIBTree\nIISet", false),
    ] {
        let set = format!("c{class}\n.((K\x01tt.").into_bytes();
        assert_eq!(record::is_btrees(&set), is_merged, "{class}");
        assert_eq!(resolve(&set, &set, &set).is_some(), is_merged, "{class}");
    }
}

#[test]
fn the_result_is_compressed_only_if_the_new_record_is() {
    let plain = bucket(&[&b"K\x01C\xc8"[..], &[0; 200]].concat());
    let packed = compress(&plain);
    let merged = resolve(&packed, &packed, &plain).unwrap();
    let compressed = resolve(&plain, &plain, &packed).unwrap();
    assert!(!record::is_compressed(&merged) && record::is_compressed(&compressed));
    assert_eq!(record::decompress(&compressed).unwrap(), merged);
}

#[test]
fn values_that_would_take_unbounded_time_or_memory_are_declined() {
    let nested = |depth| [&b"N"[..], &b"\x85".repeat(depth)].concat();
    let doubled = |times| [&b"N"[..], &b"q\x01h\x01\x86".repeat(times)].concat();
    let long = |size: usize| {
        let length = u32::try_from(size).unwrap().to_le_bytes();
        [&b"B"[..], &length, &vec![0; size]].concat()
    };
    for (fine, excessive) in [
        (nested(50), nested(100_000)),
        (doubled(5), doubled(60)),
        (long(LEAF_BYTES_MAX - 100), long(LEAF_BYTES_MAX)),
        (b"]q\x01Na".to_vec(), b"]q\x01h\x01a".to_vec()),
        (b"Nr\x01\0\0\0".to_vec(), b"Nr\xff\xff\xff\xff".to_vec()),
    ] {
        assert!(with_value(&fine).is_some());
        assert_eq!(with_value(&excessive), None);
    }
    let bomb = compress(&bucket(&[&b"K\x01"[..], &long(8 << 20)].concat()));
    assert_eq!(resolve(&bomb, &bomb, &bomb), None);
}

#[test]
fn any_refused_reservation_declines_the_merge() {
    let leaf = compress(&bucket(b"K\x01N"));
    let with_grants = |mut left: i32| {
        record::resolve_leaf(&leaf, &leaf, &leaf, |_| {
            left -= 1;
            left != -1
        })
    };
    // The zlib state, three inflated records, and the graph.
    assert!((0..5).all(|grants| with_grants(grants).is_none()));
    assert!(with_grants(5).is_some());
}
