use standby_core::{Epoch, Index};

use super::*;
use crate::catalog::tests::{add_losses, catalog};

const POLICY: Policy = Policy {
    window_ms: 100_000,
    delay_ms: 10_000,
    keep_verified: false,
};

fn end(index: u64) -> End {
    End {
        index: Index(index),
        ..End::default()
    }
}

fn links(ids: &[&str]) -> Links {
    ids.iter()
        .map(|id| ((*id).to_owned(), Some(end(1))))
        .collect()
}

/// A cluster that replaces `own`, and archives with the ones that they replace. None has grown.
fn kin(own: &[&str], others: &[(&str, &[&str])]) -> Kin {
    let neighbor = |(id, replaces): &(&str, &[&str])| Neighbor {
        id: (*id).to_owned(),
        links: links(replaces),
        end: end(1),
        has_data: true,
        has_base: true,
        until_ms: 1_000,
        stored_ms: 1_000,
        is_hibernated: false,
    };
    Kin {
        links: links(own),
        neighbors: others.iter().map(neighbor).collect(),
    }
}

fn chain() -> Kin {
    kin(&["b"], &[("a", &[]), ("b", &["a"])])
}

fn at(unix_ms: u64) -> Now {
    let steady_ms = u64::MAX;
    Now { unix_ms, steady_ms }
}

fn due(kin: &Kin, now_ms: u64) -> Vec<Expiry> {
    kin.expiry(&catalog(&[1], &[]), POLICY, at(now_ms))
}

#[test]
fn every_archive_is_unrelated_that_the_cluster_does_not_supersede() {
    let others: [(&str, &[&str]); 6] = [
        ("a", &[]),
        ("b", &["a"]),
        ("sibling", &["b"]),
        ("drill", &["own"]),
        ("empty", &[]),
        ("$(odd)", &[]),
    ];
    let mut kin = kin(&["b"], &others);
    kin.neighbors[4].has_data = false;
    assert_eq!(kin.unrelated(), ["sibling", "drill"]);
    kin.neighbors[1].end = end(2);
    assert_eq!(kin.unrelated(), ["b", "sibling", "drill"]);
    kin.links = [("b".to_owned(), None)].into();
    assert_eq!(kin.unrelated(), ["sibling", "drill"]);
    kin.links = links(&["sibling", "drill"]);
    assert_eq!(kin.unrelated(), ["b"]);
}

#[test]
fn a_chain_expires_oldest_first_and_is_deleted_after_the_delay() {
    let mut kin = chain();
    assert_eq!(due(&kin, 101_000), []);
    assert_eq!(due(&kin, 101_001), [Expiry::Retire("a".into())]);
    (kin.neighbors[0].has_base, kin.neighbors[0].stored_ms) = (false, 200_000);
    assert_eq!(due(&kin, 210_000), []);
    assert_eq!(due(&kin, 210_001), [Expiry::Delete("a".into())]);
    kin.neighbors.remove(0);
    assert_eq!(due(&kin, 210_001), [Expiry::Retire("b".into())]);
}

#[test]
fn only_what_is_known_to_be_superseded_expires() {
    let mut grown = chain();
    grown.neighbors[1].end = end(2);
    let mut unrecorded = chain();
    unrecorded.links = [("b".to_owned(), None)].into();
    let mut needed_as_link = chain();
    needed_as_link.neighbors[1].links = [("a".to_owned(), None)].into();
    let unrelated = kin(&["elsewhere"], &[("a", &[])]);
    for kin in [grown, unrecorded, needed_as_link, unrelated] {
        assert_eq!(due(&kin, 900_000), [], "{kin:?}");
    }
}

#[test]
fn old_volumes_that_replaced_their_successor_do_not_block_the_expiry() {
    let mut kin = kin(&["a"], &[("a", &["b"]), ("b", &["a"])]);
    kin.neighbors[0].end = end(2);
    kin.links.insert("a".into(), Some(end(2)));
    assert_eq!(due(&kin, 900_000), [Expiry::Retire("b".into())]);
}

#[test]
fn nothing_expires_before_the_cluster_has_a_proven_base_backup() {
    let strict = Policy {
        keep_verified: true,
        ..POLICY
    };
    let count = |own: &Catalog, policy| chain().expiry(own, policy, at(900_000)).len();
    let mut own = catalog(&[1], &[]);
    assert_eq!(count(&catalog(&[], &[]), POLICY), 0);
    assert_eq!(count(&own, strict), 0);
    for base in own.history_mut(Epoch(0)).bases.values_mut() {
        base.verified_ms = Some(1);
    }
    assert_eq!(count(&own, strict), 1);
    add_losses(&mut own, &[1]);
    assert_eq!(count(&own, strict), 0);
}

#[test]
fn b7_no_single_clock_expires_an_archive() {
    let mut own = catalog(&[1], &[]);
    let stepped = Now {
        steady_ms: 0,
        ..at(900_000)
    };
    assert_eq!(chain().expiry(&own, POLICY, stepped), []);
    own.stored_ms = 2_000;
    assert_eq!(chain().expiry(&own, POLICY, at(900_000)), []);
    let mut young = chain();
    young.neighbors[0].until_ms = 850_000;
    assert_eq!(due(&young, 900_000), []);
}

#[test]
fn the_archive_of_a_hibernated_cluster_does_not_expire() {
    let mut kin = chain();
    let late_ms = 2_000 + POLICY.window_ms;
    assert_eq!(due(&kin, late_ms), [Expiry::Retire("a".to_owned())]);
    kin.neighbors[0].is_hibernated = true;
    assert_eq!(due(&kin, late_ms), []);
}
