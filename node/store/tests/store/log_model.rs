//! Model-based tests of the log: random operations, crashes, kills and I/O errors, with the
//! contents checked after each recovery.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use proptest::prelude::*;
use standby_core::{Entry, Index, Position};
use standby_store::log::{LogError, LogReader, LogWriter};

use crate::support::{Fault, FaultyDisk, Rng, at, entry, open, read_all, try_open};

/// An operation or a fault.
#[derive(Clone, Debug)]
enum Step {
    Append {
        count: u64,
        size: usize,
        new_epoch: bool,
    },
    Sync,
    Mark,
    Truncate {
        back: u64,
    },
    Reset {
        ahead: u64,
    },
    Release {
        back: u64,
    },
    Read {
        back: u64,
    },
    Crash {
        seed: u64,
    },
    Kill,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1..8_u64, 0..3000_usize, prop::bool::weighted(0.2))
            .prop_map(|(count, size, new_epoch)| Step::Append { count, size, new_epoch }),
        6 => Just(Step::Sync),
        1 => Just(Step::Mark),
        2 => (0..12_u64).prop_map(|back| Step::Truncate { back }),
        1 => (0..30_u64).prop_map(|ahead| Step::Reset { ahead }),
        3 => (0..20_u64).prop_map(|back| Step::Release { back }),
        4 => (0..40_u64).prop_map(|back| Step::Read { back }),
        2 => any::<u64>().prop_map(|seed| Step::Crash { seed }),
        1 => Just(Step::Kill),
    ]
}

/// The expected contents of the log.
#[derive(Clone, Debug, Default)]
struct Model {
    base: Position,
    entries: BTreeMap<u64, Entry>,
    synced: u64,
    /// The epoch of the next entries.
    epoch: u64,
}

impl Model {
    fn last(&self) -> Position {
        self.entries
            .values()
            .next_back()
            .map_or(self.base, |entry| entry.position)
    }

    fn appended(&self, count: u64, size: usize, epoch: u64) -> Vec<Entry> {
        let next = self.last().index.0 + 1;
        (next..next + count)
            .map(|index| entry(epoch, index, size))
            .collect()
    }

    fn check(&self, reader: &LogReader) {
        assert_eq!((reader.base(), reader.last()), (self.base, self.last()));
        let all: Vec<_> = self.entries.values().cloned().collect();
        assert_eq!(read_all(reader), all);
        let mut epochs = Vec::new();
        for Entry { position, .. } in &all {
            if epochs
                .last()
                .is_none_or(|(epoch, _)| *epoch != position.epoch)
            {
                epochs.push((position.epoch, position.index));
            }
        }
        assert_eq!(reader.epochs(), epochs);
        for index in self.base.index.0..=self.last().index.0 {
            let expected = self
                .entries
                .get(&index)
                .map_or(self.base, |entry| entry.position);
            assert_eq!(reader.position_of(Index(index)), Some(expected));
        }
    }

    /// Checks what survived a crash, and drops the lost unsynced entries from the model.
    fn adopt_survivors(&mut self, reader: &LogReader) {
        let last = reader.last().index.0;
        assert!(
            last >= self.synced,
            "synced {} and found {last}",
            self.synced
        );
        assert!(
            last <= self.last().index.0,
            "{last} was never written or was truncated"
        );
        self.entries.retain(|index, _| *index <= last);
        self.synced = last;
        self.check(reader);
    }

    fn release_to(&mut self, base: Position) {
        self.base = base;
        self.entries.retain(|index, _| *index > base.index.0);
    }
}

/// Applies the step to the log and the model. The model applies it even if the log fails.
fn apply_step(step: &Step, model: &mut Model, log: &mut LogWriter) -> Result<(), LogError> {
    match step {
        Step::Append {
            count,
            size,
            new_epoch,
        } => {
            model.epoch = model.epoch.max(1) + u64::from(*new_epoch);
            let new = model.appended(*count, *size, model.epoch);
            model.entries.extend(
                new.iter()
                    .map(|entry| (entry.position.index.0, entry.clone())),
            );
            log.append(&new)
        }
        Step::Sync | Step::Mark => {
            if matches!(step, Step::Sync) {
                log.sync()?;
            } else {
                log.mark()?;
            }
            model.synced = model.last().index.0;
            Ok(())
        }
        Step::Truncate { back } => {
            let index = model
                .last()
                .index
                .0
                .saturating_sub(*back)
                .max(model.base.index.0);
            let truncates = index < model.last().index.0;
            model.entries.retain(|kept, _| *kept <= index);
            model.synced = model.synced.min(index);
            model.epoch += 1;
            log.truncate_after(Index(index))?;
            model.synced = if truncates { index } else { model.synced };
            Ok(())
        }
        Step::Reset { ahead } => {
            model.epoch += 1;
            let base = at(model.epoch, model.last().index.0 + ahead);
            *model = Model {
                base,
                synced: base.index.0,
                epoch: model.epoch,
                ..Model::default()
            };
            log.reset(base)
        }
        Step::Release { back } => {
            let below = model.last().index.0.saturating_sub(*back);
            log.release_excess(Index(below), 0)?;
            assert!(log.base().index.0 < below.max(model.base.index.0 + 1));
            model.release_to(log.base());
            Ok(())
        }
        Step::Read { .. } | Step::Crash { .. } | Step::Kill => Ok(()),
    }
}

fn run(steps: &[Step]) {
    let disk = FaultyDisk::default();
    let mut model = Model::default();
    let (mut log, mut reader, _) = open(&disk);
    for step in steps {
        apply_step(step, &mut model, &mut log).unwrap();
        match step {
            Step::Read { back } => {
                let from = Index(model.last().index.0.saturating_sub(*back));
                if from > model.base.index {
                    let read = reader.read(from, 5000).unwrap();
                    let expected = model.entries.range(from.0..).take(read.len());
                    assert!(read.iter().eq(expected.map(|(_, entry)| entry)));
                    assert!(!read.is_empty());
                }
            }
            Step::Crash { .. } | Step::Kill => {
                drop(log);
                match step {
                    Step::Crash { seed } => disk.crash(&mut Rng::new(*seed)),
                    _ => disk.kill(),
                }
                let recovered;
                (log, reader, recovered) = open(&disk);
                assert_eq!(recovered.damaged, None);
                model.adopt_survivors(&reader);
                model.epoch = model.epoch.max(reader.last().epoch.0);
            }
            _ => assert_eq!((log.base(), log.last()), (model.base, model.last())),
        }
    }
    model.check(&reader);
}

/// Runs the steps with one failing disk access, simulates a power loss or a kill, and checks that
/// the log is in the state before or after the failed step. Returns whether the fault was hit.
fn run_with_fault(steps: &[Step], access: u64, fault: Fault, seed: u64) -> bool {
    let disk = FaultyDisk::default();
    disk.fail_at(access, fault);
    let mut model = Model::default();
    let mut before = model.clone();
    let mut after = model.clone();
    let mut failed = false;
    if let Ok((mut log, ..)) = try_open(&disk) {
        for step in steps {
            before = model.clone();
            let outcome = apply_step(step, &mut model, &mut log);
            after = model.clone();
            if outcome.is_err() {
                failed = true;
                assert!(matches!(log.sync(), Err(LogError::Poisoned)), "{outcome:?}");
                assert!(matches!(log.append(&[]), Err(LogError::Poisoned)));
                assert!(matches!(
                    log.reset(Position::START),
                    Err(LogError::Poisoned)
                ));
                break;
            }
            before = after.clone();
        }
    } else {
        failed = true;
    }
    let mut rng = Rng::new(seed);
    if rng.below(2) == 0 {
        disk.kill();
    } else {
        disk.crash(&mut rng);
    }
    let (_, reader, recovered) = open(&disk);
    assert_eq!(recovered.damaged, None);
    check_either(&before, &after, &reader);
    failed
}

fn check_either(before: &Model, after: &Model, reader: &LogReader) {
    let base = reader.base();
    let last = reader.last();
    let found = read_all(reader);
    let fits = |model: &Model| {
        let known = found
            .iter()
            .all(|entry| model.entries.get(&entry.position.index.0) == Some(entry));
        // A release may have stopped after any segment.
        let based = base == model.base
            || model
                .entries
                .get(&base.index.0)
                .is_some_and(|entry| entry.position == base);
        known && based && last.index.0 >= model.synced && last.index <= model.last().index
    };
    assert!(
        fits(before) || fits(after),
        "{base}..{last}\nbefore {before:?}\nafter {after:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn log_matches_the_model(steps in prop::collection::vec(step(), 1..60)) {
        run(&steps);
    }

    #[test]
    fn any_failing_access_leaves_the_log_before_or_after_the_step(
        steps in prop::collection::vec(step(), 1..30),
        access in 0..150_u64,
        torn in prop::option::of(0..5000_usize),
        seed in any::<u64>(),
    ) {
        let fault = torn.map_or(Fault::Fails(ErrorKind::Other), Fault::Torn);
        run_with_fault(&steps, access, fault, seed);
    }
}

#[test]
fn log_recovers_from_a_failure_of_each_disk_access() {
    let append = |count, size| Step::Append {
        count,
        size,
        new_epoch: false,
    };
    let steps = [
        append(5, 900),
        Step::Sync,
        append(30, 900),
        Step::Sync,
        Step::Release { back: 10 },
        append(3, 10),
        Step::Mark,
        Step::Truncate { back: 7 },
        append(20, 900),
        Step::Sync,
        Step::Truncate { back: 15 },
        Step::Reset { ahead: 10 },
        append(10, 900),
        Step::Sync,
    ];
    for fault in [
        Fault::Fails(ErrorKind::Other),
        Fault::Torn(0),
        Fault::Torn(1),
        Fault::Torn(4097),
    ] {
        let mut access = 0;
        while run_with_fault(&steps, access, fault, access) {
            access += 1;
        }
        assert!(access > 30, "only {access} accesses were tried");
    }
}
