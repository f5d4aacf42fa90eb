//! Random commits, packs, resyncs and crashes at any disk operation, on two nodes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use proptest::prelude::*;
use standby_interface::StateMachine;
use standby_zeo_protocol::Tid;

use super::model::{Model, Write, blob, delete, iterated, put};
use super::node::{Node, tiny};
use crate::{Command, FileName};

#[derive(Clone, Debug)]
enum Step {
    Commit(Vec<Write>, usize),
    Pack {
        keep: u64,
        garbage: Vec<u64>,
    },
    /// Applies up to this many entries or parts of one.
    Apply(usize, usize),
    Checkpoint(usize),
    Compact(usize, usize),
    Resync {
        fast: bool,
        chunks: usize,
    },
    FailAfter(usize, u64),
    Crash(usize, bool),
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..120);
    let write = prop_oneof![
        6 => (0..6u64, bytes()).prop_map(|(oid, data)| put(oid, data)),
        2 => (0..6u64, bytes()).prop_map(|(oid, data)| blob(oid, data)),
        1 => (0..6u64).prop_map(delete),
    ];
    let staged = prop_oneof![Just(0), 0..400usize];
    prop_oneof![
        8 => (prop::collection::vec(write, 0..5), staged).prop_map(|(writes, staged)| Step::Commit(writes, staged)),
        2 => (0..30u64, prop::collection::vec(0..6u64, 0..2)).prop_map(|(keep, garbage)| Step::Pack { keep, garbage }),
        4 => (0..3usize, 1..20usize).prop_map(|(node, count)| Step::Apply(node / 2, count)),
        1 => (0..2usize).prop_map(Step::Checkpoint),
        3 => (0..2usize, 1..8usize).prop_map(|(node, count)| Step::Compact(node, count)),
        4 => (prop::bool::weighted(0.2), 1..30usize).prop_map(|(fast, chunks)| Step::Resync { fast, chunks }),
        2 => (0..2usize, 0..12u64).prop_map(|(node, count)| Step::FailAfter(node, count)),
        1 => (0..2usize, any::<bool>()).prop_map(|(node, synced)| Step::Crash(node, synced)),
    ]
}

/// Returns `false` if an injected failure ended the step.
fn run(step: &Step, model: &mut Model, nodes: &mut [Node; 2]) -> bool {
    match step {
        Step::Commit(writes, staged) => {
            model.commit_staged(writes, *staged);
        }
        Step::Pack { keep, garbage } => {
            let tid = Tid(model.last.0.saturating_sub(*keep)).max(model.packed);
            model.pack(tid, garbage);
        }
        Step::Apply(node, count) => {
            let state = &mut nodes[*node].state;
            return (0..*count).all(|_| {
                let next = model
                    .log
                    .get(usize::try_from(state.applied().index.0).unwrap());
                next.is_none_or(|entry| state.apply(std::slice::from_ref(entry)).is_ok())
            });
        }
        Step::Checkpoint(node) => return nodes[*node].state.checkpoint().is_ok(),
        Step::Compact(node, count) => {
            let maintenance = nodes[*node].state.maintenance();
            return (0..*count).all(|_| maintenance.compact_step().is_ok());
        }
        Step::Resync { fast, chunks } => {
            let [source, receiver] = nodes;
            source.disk.operations_left.store(u64::MAX, Relaxed);
            source.replay(model).unwrap();
            if receiver.options.fast_recovery != *fast {
                receiver.options.fast_recovery = *fast;
                receiver.crash(true);
            }
            return receiver.resync(source, *chunks).is_ok();
        }
        Step::FailAfter(node, count) => nodes[*node].disk.operations_left.store(*count, Relaxed),
        Step::Crash(node, synced) => nodes[*node].crash(*synced),
    }
    true
}

fn check_compacted(model: &Model, node: &mut Node, may_have_holes: bool) {
    node.compact();
    node.state.checkpoint().unwrap();
    node.crash(false);
    let reader = node.reader();
    assert!(!reader.info().compacting);
    model.check_loads(&reader);
    let held = iterated(&reader);
    if !may_have_holes {
        assert_eq!(held, model.live());
    }
    let blobs = held
        .iter()
        .filter(|key| model.revisions[key].blob.is_some());
    let blobs: BTreeSet<_> = blobs.map(|(oid, tid)| FileName::Blob(*oid, *tid)).collect();
    let mut files = node.disk.files.names();
    files.retain(|name| !matches!(name, FileName::Records(_)));
    assert!(
        files.iter().all(|name| matches!(name, FileName::Blob(..))),
        "{files:?}"
    );
    assert!(blobs.iter().all(|name| files.contains(name)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn nodes_match_the_model(steps in prop::collection::vec(step(), 1..50), by_log: bool) {
        let mut model = Model::default();
        let mut nodes = [Node::new(tiny()), Node::new(tiny())];
        for (number, step) in steps.iter().enumerate() {
            if !run(step, &mut model, &mut nodes) {
                let failed = nodes.iter_mut().filter(|node| node.disk.operations_left.load(Relaxed) == 0);
                prop_assert!(failed.map(|node| node.crash(number % 2 == 0)).count() > 0);
            }
            if !matches!(step, Step::Commit(..) | Step::Pack { .. } | Step::FailAfter(..)) {
                for node in &nodes {
                    model.check_loads(&node.reader());
                }
            }
        }
        model.push(&Command::BeginTerm);
        let [source, receiver] = &mut nodes;
        source.disk.operations_left.store(u64::MAX, Relaxed);
        receiver.disk.operations_left.store(u64::MAX, Relaxed);
        source.replay(&model).unwrap();
        if by_log {
            receiver.replay(&model).unwrap();
        } else {
            receiver.resync(source, usize::MAX).unwrap();
        }
        let fast = steps.iter().any(|step| matches!(step, Step::Resync { fast: true, .. }));
        check_compacted(&model, source, false);
        check_compacted(&model, receiver, fast);
        prop_assert_eq!(receiver.reader().info().next_oid, source.reader().info().next_oid);
    }
}
