//! Also the catalogs of other modules' tests. An entry's time is ten times its index, and its mark
//! is its index.

use super::*;

pub fn at(index: u64) -> Position {
    Position::new(Epoch(1), Index(index))
}

pub fn base(history: u64, index: u64) -> Base {
    Base {
        history: Epoch(history),
        id: BaseId {
            index: Index(index),
            epoch: Epoch(1),
            unix_ms: 10 * index,
            attempt: 0,
        },
        manifest: Manifest {
            mark: index,
            parts: 1,
            ..Manifest::default()
        },
        verified_ms: None,
        stored_ms: 0,
    }
}

/// Makes the base backups at these indexes incomplete.
pub fn add_losses(catalog: &mut Catalog, indexes: &[u64]) {
    for index in indexes {
        let bases = &mut catalog.history_mut(Epoch(0)).bases;
        bases.get_mut(&base(0, *index).id).unwrap().manifest.losses = 1;
    }
}

pub fn log(first: u64, last: u64) -> LogId {
    LogId {
        first: Index(first),
        last: at(last),
        until_ms: 10 * last,
    }
}

pub fn tip(index: u64, sequence: u64, unix_ms: u64) -> TipId {
    TipId {
        index: Index(index),
        sequence,
        unix_ms,
    }
}

impl Catalog {
    pub(crate) fn without_part(mut self, index: u64) -> Self {
        self.history_mut(Epoch(0))
            .mark_damaged(base(0, index), Error::missing("part"));
        self
    }

    pub(crate) fn with(mut self, epoch: u64, bases: &[u64], logs: &[(u64, u64)]) -> Self {
        let history = self.history_mut(Epoch(epoch));
        let bases = bases.iter().map(|index| base(epoch, *index));
        history.bases.extend(bases.map(|base| (base.id, base)));
        history
            .logs
            .extend(logs.iter().map(|(first, last)| (log(*first, *last), 1)));
        self
    }
}

pub fn catalog(bases: &[u64], logs: &[(u64, u64)]) -> Catalog {
    Catalog {
        stored_ms: u64::MAX,
        ..Catalog::default()
    }
    .with(0, bases, logs)
}

fn spans(catalog: &Catalog) -> Vec<(u64, u64)> {
    let ranges = catalog.ranges().into_iter();
    ranges
        .map(|range| (range.from_ms, range.until_ms))
        .collect()
}

#[test]
fn a_gap_or_a_new_history_starts_a_range_and_overlaps_do_not() {
    let logs = [
        (1, 12),
        (11, 15),
        (11, 20),
        (13, 14),
        (21, 30),
        (35, 45),
        (46, 50),
    ];
    let catalog = catalog(&[10, 30, 40], &logs).with(7, &[48], &[]);
    assert_eq!(spans(&catalog), [(100, 300), (400, 500), (480, 480)]);
    let chain: Vec<_> = catalog.histories[&Epoch(0)].logs_after(Index(12)).collect();
    assert_eq!(chain, [log(11, 15), log(11, 20), log(21, 30)]);
}

#[test]
fn a_tip_extends_a_range_only_if_the_log_reaches_it() {
    for (index, until_ms) in [(20, 999), (21, 200)] {
        let mut catalog = catalog(&[10], &[(11, 20)]);
        catalog
            .history_mut(Epoch(0))
            .tips
            .insert(tip(index, 1, 999));
        assert_eq!(spans(&catalog), [(100, until_ms)]);
    }
}

#[test]
fn the_last_tip_counts_and_not_the_highest() {
    let mut catalog = catalog(&[10], &[(11, 20)]);
    catalog.history_mut(Epoch(0)).tips =
        [tip(20, 0, 88_000), tip(20, 1, 99_000), tip(20, 2, 300)].into();
    assert_eq!(spans(&catalog), [(100, 300)]);
}
