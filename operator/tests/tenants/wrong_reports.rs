//! Replaces random fields of a report with edge values. It reads the protocol's definition, so a new
//! field is covered at once.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use standby_control::v1;

/// A node repeats a lie for this many reports of all nodes, so that the operator acts on it.
const REPORTS_PER_LIE: u64 = 48;
const NUMBERS: [u64; 9] = [
    0,
    1,
    2,
    7,
    1 << 32,
    (1 << 62) - 1,
    (1 << 63) - 1,
    1 << 63,
    u64::MAX,
];
const TEXTS: [&str; 8] = [
    "",
    "a",
    "db-1",
    "db-2",
    "db-3",
    "db-far-1",
    "db-1/a",
    "\u{0}\n\u{1f4be}",
];

pub struct WrongReports {
    seed: u64,
    report: MessageDescriptor,
    has_begun: AtomicBool,
    count: AtomicU64,
}

impl WrongReports {
    pub fn new(seed: u64) -> Self {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/control/proto");
        let files = protox::compile(["control.proto"], [directory]).unwrap();
        let pool = DescriptorPool::decode(files.encode_to_vec().as_slice()).unwrap();
        let report = pool
            .all_messages()
            .find(|message| message.name() == "Report")
            .unwrap();
        Self {
            seed,
            report,
            has_begun: AtomicBool::new(false),
            count: AtomicU64::new(0),
        }
    }

    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub fn falsify(&self, cluster: &str, report: &mut v1::Report) {
        if !self.has_begun.load(Ordering::Relaxed) {
            return;
        }
        let period = self.count.fetch_add(1, Ordering::Relaxed) / REPORTS_PER_LIE;
        let node = report.node.as_ref().map(|node| node.name.clone());
        let mut message =
            DynamicMessage::decode(self.report.clone(), report.encode_to_vec().as_slice()).unwrap();
        // The nodes of a cluster agree on some lies, and add their own.
        for liar in [None, node] {
            let mut hasher = DefaultHasher::new();
            (self.seed, cluster, period, liar).hash(&mut hasher);
            let mut random = StdRng::seed_from_u64(hasher.finish());
            for _ in 0..random.random_range(0..5) {
                change_field(&mut message, &mut random);
            }
        }
        *report = v1::Report {
            answers: report.answers,
            ..message.transcode_to().unwrap()
        };
    }
}

fn change_field(message: &mut DynamicMessage, random: &mut StdRng) {
    let fields: Vec<_> = prost_reflect::ReflectMessage::descriptor(message)
        .fields()
        .collect();
    // Nested messages hold most of what decisions depend on.
    let weight = |field: &FieldDescriptor| {
        if field.kind().as_message().is_some() {
            5
        } else {
            1
        }
    };
    let Ok(field) = fields.choose_weighted(random, weight) else {
        return;
    };
    if random.random_ratio(1, 10) {
        return message.clear_field(field);
    }
    match message.get_field_mut(field) {
        Value::List(entries) if entries.is_empty() || random.random() => {
            let template = entries
                .first()
                .cloned()
                .unwrap_or_else(|| Value::default_value(&field.kind()));
            for _ in 0..[1, 2, 11, 300].choose(random).copied().unwrap() {
                let mut entry = template.clone();
                change_value(&mut entry, &field.kind(), random);
                entries.push(entry);
            }
        }
        Value::List(entries) => change_value(&mut entries[0], &field.kind(), random),
        value => change_value(value, &field.kind(), random),
    }
}

fn change_value(value: &mut Value, kind: &Kind, random: &mut StdRng) {
    let number = *NUMBERS.choose(random).unwrap();
    match value {
        Value::Message(message) => {
            for _ in 0..random.random_range(1..5) {
                change_field(message, random);
            }
        }
        Value::Bool(flag) => *flag = !*flag,
        Value::U64(old) if random.random() => {
            *old = old.wrapping_add_signed(random.random_range(-2..3));
        }
        Value::U64(old) => *old = number,
        Value::I64(old) => *old = number.cast_signed(),
        Value::U32(old) => *old = u32::try_from(number).unwrap_or(u32::MAX),
        Value::EnumNumber(old) => *old = random.random_range(-1..12),
        Value::String(old) if random.random_ratio(1, 20) => {
            *old = "\u{e9}".repeat(random.random_range(0..2_000));
        }
        Value::String(old) => (*TEXTS.choose(random).unwrap()).clone_into(old),
        _ => panic!("the protocol has a new kind of field: {kind:?}"),
    }
}
