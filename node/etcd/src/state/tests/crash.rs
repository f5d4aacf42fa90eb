//! Tests crashes at any point: the engine keeps a prefix of its writes, and the rest is replayed
//! from the log.

use std::ops::Bound;
use std::sync::Mutex;

use proptest::prelude::*;
use standby_store::engine::{Batch, EngineError, EngineSnapshot, Pair, PairIter, Reclaimed};

use super::property::commands;
use super::*;

/// An engine that records its writes, so that a crash can lose the last ones.
#[derive(Default)]
struct CrashingEngine {
    inner: MemoryEngine,
    written: Mutex<Vec<Batch>>,
    durable: Mutex<usize>,
}

impl CrashingEngine {
    /// Returns the engine after a crash that loses up to `lost` unsynced batches.
    fn crashed(&self, lost: usize) -> Self {
        let written = self.written.lock().unwrap();
        let durable = *self.durable.lock().unwrap();
        let kept = written.len() - lost.min(written.len() - durable);
        let after = Self::default();
        for batch in &written[..kept] {
            after.write(batch.clone()).unwrap();
        }
        after.persist().unwrap();
        after
    }
}

impl Engine for CrashingEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.inner.get(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        self.inner.range(from, to)
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        self.inner.last(from, to)
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.written.lock().unwrap().push(batch.clone());
        self.inner.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        *self.durable.lock().unwrap() = self.written.lock().unwrap().len();
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.inner.snapshot()
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        unreachable!("this test restores no snapshot")
    }

    fn write_resync(&self, _: Batch) -> Result<(), EngineError> {
        unreachable!("this test restores no snapshot")
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        unreachable!("this test restores no snapshot")
    }

    fn disk_bytes(&self) -> u64 {
        self.inner.disk_bytes()
    }

    fn retained_bytes(&self) -> u64 {
        self.inner.retained_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.inner.free_bytes()
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.inner.reclaim()
    }
}

fn group() -> impl Strategy<Value = (Vec<Command>, bool, Option<usize>)> {
    let lost = prop::option::weighted(0.3, 0_usize..6);
    (
        prop::collection::vec(commands(), 1..5),
        prop::bool::weighted(0.3),
        lost,
    )
}

const CASES: u32 = if cfg!(feature = "system-tests") {
    200
} else {
    20
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES))]

    #[test]
    fn crash_recovery_applies_each_entry_exactly_once(
        groups in prop::collection::vec(group(), 1..20),
    ) {
        let mut engine = Arc::new(CrashingEngine::default());
        let open = |engine: &Arc<CrashingEngine>| {
            EtcdState::open(Arc::<CrashingEngine>::clone(engine)).unwrap()
        };
        let mut state = open(&engine);
        // The reference: the same log applied without crashes.
        let mut reference = Machine::new();
        let mut log = Vec::new();
        let mut outcomes = Vec::new();
        for (commands, checkpoint, lost) in groups {
            let entries: Vec<Entry> =
                (0..).zip(commands).map(|(n, c)| reference.entry(n, c)).collect();
            outcomes.extend(reference.state.apply(&entries).unwrap());
            state.apply(&entries).unwrap();
            log.extend(entries);
            if checkpoint {
                state.checkpoint().unwrap();
            }
            if let Some(lost) = lost {
                engine = Arc::new(engine.crashed(lost));
                state = open(&engine);
                let from = usize::try_from(state.applied().index.0).unwrap();
                let again = state.apply(&log[from..]).unwrap();
                prop_assert_eq!(&again[..], &outcomes[from..]);
            }
            let all = range("\0", "\0");
            let view = state.view();
            prop_assert_eq!(view.range(&all), reference.range(&all));
            prop_assert_eq!(view.compacted_revision(), reference.state.view().compacted_revision());
            prop_assert_eq!(view.lease(1), reference.state.view().lease(1));
            prop_assert_eq!(state.applied(), reference.state.applied());
        }
    }
}
