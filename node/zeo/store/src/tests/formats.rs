//! The stored formats. The fixtures are version 1 and must stay readable: never regenerate them.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use standby_core::{Entry, Epoch, Index, Position};
use standby_interface::{MachineError, StateMachine};
use standby_store::engine::{Content, Engine, MemoryEngine};
use standby_zeo_protocol::{Oid, Tid};

use super::model::{Model, blob, delete, iterated, put};
use super::node::{Node, tiny};
use crate::{Command, FileName, FileSystem, MemoryFiles, StageId, ZeoState};

/// Lines of a kind and hexadecimal fields, for the history of [`model`].
const FIXTURE: &str = include_str!("version-1.txt");

fn model() -> Model {
    let mut model = Model::default();
    model.push(&Command::BeginTerm);
    model.push(&Command::ReserveOids { end: Oid(100) });
    model.commit(&[put(0, "old"), put(2, "deleted later"), put(3, "garbage")]);
    let tid = model.commit_staged(&[put(0, "root"), blob(1, "contents")], 40);
    model.commit(&[delete(2)]);
    model.pack(tid, &[3]);
    let stage = model.stage(b"aborted");
    model.push(&Command::DropStage { stage });
    model.stage(b"open");
    model
}

fn lines(kind: &str) -> impl Iterator<Item = Vec<Bytes>> {
    lines_of(FIXTURE, kind)
}

fn lines_of(fixture: &'static str, kind: &str) -> impl Iterator<Item = Vec<Bytes>> {
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    let field = move |hex: &'static str| hex.as_bytes().chunks(2).map(byte).collect();
    let rests = fixture
        .lines()
        .filter_map(move |line| line.strip_prefix(kind));
    rests.map(move |rest| rest.split_whitespace().map(field).collect())
}

fn check(state: &ZeoState) {
    let model = model();
    let reader = state.reader();
    while state.maintenance().compact_step().unwrap() {}
    model.check_loads(&reader);
    assert_eq!(iterated(&reader), model.live());
    assert_eq!(
        (reader.last_tid(), reader.info().next_oid),
        (model.last, Oid(100))
    );
    assert_eq!(reader.read_stage(StageId(4), 0, 4).unwrap(), "open");
}

#[test]
fn version_1_commands_apply() {
    let mut stored = Model::default();
    for (fields, index) in lines("command").zip(1..) {
        let position = Position::new(Epoch(1), Index(index));
        stored.log.push(Entry::data(position, fields[0].clone()));
    }
    check(&Node::with(&stored).state);
}

#[test]
fn version_1_state_opens() {
    let content: Content = lines("index")
        .map(|fields| (fields[0].clone(), fields[1].clone()))
        .collect();
    let files = MemoryFiles::default();
    let names = [
        FileName::Records(0),
        FileName::Stage(3),
        FileName::Blob(Oid(1), Tid(20)),
    ];
    for (name, fields) in names.into_iter().zip(lines("file")) {
        files.create(name).unwrap().write_at(&fields[0], 0).unwrap();
    }
    let engine = MemoryEngine::with_content(Arc::new(content));
    check(&ZeoState::open(Arc::new(engine), Arc::new(files), tiny()).unwrap());
}

#[test]
fn version_1_resync_streams_are_received() {
    let mut state = Node::new(tiny()).state;
    state.begin_restore().unwrap();
    for fields in lines("chunk") {
        state.restore_chunk(fields[0].clone()).unwrap();
    }
    state
        .finish_restore(model().log.last().unwrap().position)
        .unwrap();
    check(&state);
}

/// A stream with a lost header, record and blob, and the index that its receiver wrote.
#[test]
fn losses_of_version_2_are_received_and_stored() {
    let fixture = include_str!("losses-2.txt");
    let mut node = Node::new(tiny());
    node.state.begin_restore().unwrap();
    for fields in lines_of(fixture, "chunk") {
        node.state.restore_chunk(fields[0].clone()).unwrap();
    }
    let position = Position::new(Epoch(1), Index(9));
    node.state.finish_restore(position).unwrap();
    node.crash(false);
    assert_eq!(node.state.losses(), 3);
    for fields in lines_of(fixture, "loss") {
        assert!(node.disk.get(&fields[0]).unwrap().is_some());
    }
    assert!(node.reader().record(Oid(1), Tid(20)).is_err());
    let intact = node.reader().record(Oid(3), Tid(30)).unwrap().unwrap();
    assert_eq!(intact.data.unwrap(), "last");
}

#[test]
fn newer_formats_are_not_damage() {
    let entry = Entry::data(
        Position::new(Epoch(1), Index(1)),
        Bytes::from_static(&[2, 1]),
    );
    let applied = Node::new(tiny()).state.apply(&[entry]);
    assert!(matches!(
        applied,
        Err(MachineError::Newer { found: 2, known: 1 })
    ));

    let engine = MemoryEngine::default();
    let mut batch = standby_store::engine::Batch::default();
    batch.put(vec![5], vec![2]);
    engine.write(batch).unwrap();
    let files = Arc::new(MemoryFiles::default());
    files.create(FileName::Records(0)).unwrap();
    let opened = ZeoState::open(Arc::new(engine), files.clone(), tiny());
    assert!(matches!(
        opened,
        Err(MachineError::Newer { found: 2, known: 1 })
    ));
    assert_eq!(files.names(), [FileName::Records(0)]);
}

proptest! {
    #[test]
    fn changed_bytes_never_cause_a_panic(at: prop::sample::Index, byte: u8) {
        let mut stream: Vec<u8> = lines("chunk").flatten().flatten().collect();
        *at.get_mut(&mut stream) = byte;
        let mut state = Node::new(tiny()).state;
        state.begin_restore().unwrap();
        let _ = state.restore_chunk(stream.into());
        prop_assert_eq!(state.reader().last_tid(), Tid::ZERO);

        for fields in lines("command") {
            let mut payload = fields[0].to_vec();
            *at.get_mut(&mut payload) = byte;
            if let Ok(command) = Command::decode(payload.clone().into()) {
                prop_assert_eq!(command.encode(), payload);
            }
        }
    }
}
