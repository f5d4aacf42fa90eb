//! Checks that under any sequence of operations each watcher receives exactly its filtered history:
//! in order, once, and in whole revisions.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::harness::Harness;
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::pb::mvccpb::event::EventType;
use crate::watch::WatchCore;
use crate::watch::queue::ItemKind;

#[derive(Clone, Debug)]
enum Step {
    Apply {
        changes: Vec<(u8, bool)>,
        with_events: bool,
    },
    Create {
        key: u8,
        span: u8,
        back: i64,
        filter: Option<bool>,
    },
    Cancel(i64),
    /// Takes a number of items (the first field), each within a size in bytes (the second).
    Take(usize, usize),
    Read(usize),
    Rewind,
    /// Rewinds between planning and completing a read.
    RewindDuringRead,
    Compact(i64),
    Progress,
    Tick,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (vec((0u8..6, any::<bool>()), 1..4), prop::bool::weighted(0.8))
            .prop_map(|(changes, with_events)| Step::Apply { changes, with_events }),
        3 => (0u8..6, 0u8..6, -3i64..20, any::<Option<bool>>())
            .prop_map(|(key, span, back, filter)| Step::Create { key, span, back, filter }),
        1 => (0i64..8).prop_map(Step::Cancel),
        4 => (0usize..6, 0usize..2_000).prop_map(|(items, bytes)| Step::Take(items, bytes)),
        1 => Just(Step::Rewind),
        1 => Just(Step::RewindDuringRead),
        3 => (1usize..6).prop_map(Step::Read),
        1 => (0i64..10).prop_map(Step::Compact),
        1 => Just(Step::Progress),
        1 => Just(Step::Tick),
    ]
}

/// The test's record of one watch.
struct Expected {
    request: WatchCreateRequest,
    /// The first revision it should receive.
    from: i64,
    /// Events received: revision, key, and whether it was a put.
    seen: Vec<(i64, String, bool)>,
    /// The revision up to which the server has claimed to have sent everything.
    reported: i64,
    canceled: bool,
    compacted: bool,
}

impl Expected {
    fn wants(&self, key: &str, is_put: bool) -> bool {
        let end = std::str::from_utf8(&self.request.range_end).unwrap();
        let first = std::str::from_utf8(&self.request.key).unwrap();
        let inside = match end {
            "" => key == first,
            "\0" => key >= first,
            end => key >= first && key < end,
        };
        let filter = if is_put {
            FilterType::Noput
        } else {
            FilterType::Nodelete
        };
        inside && !self.request.filters.contains(&filter.into())
    }
}

struct Run {
    harness: Harness,
    /// In creation order. A watch ID refers to the last watch created with it.
    watches: Vec<Expected>,
    names: BTreeMap<i64, usize>,
    requested: Vec<WatchCreateRequest>,
}

impl Run {
    fn new() -> Self {
        Self {
            harness: Harness::new(),
            watches: Vec::new(),
            names: BTreeMap::new(),
            requested: Vec::new(),
        }
    }

    fn take(&mut self, max_bytes: usize) -> Result<bool, TestCaseError> {
        let Some(item) = self.harness.core.take(self.harness.stream, max_bytes) else {
            return Ok(false);
        };
        match &item.kind {
            ItemKind::Created => {
                let request = self.requested.remove(0);
                let start = request.start_revision;
                let from = if start == 0 { item.revision + 1 } else { start };
                self.names.insert(item.watch_id, self.watches.len());
                let seen = Vec::new();
                let reported = from - 1;
                self.watches.push(Expected {
                    request,
                    from,
                    seen,
                    reported,
                    canceled: false,
                    compacted: false,
                });
            }
            ItemKind::Rejected(_) => drop(self.requested.remove(0)),
            ItemKind::Canceled => self.watches[self.names[&item.watch_id]].canceled = true,
            ItemKind::Compacted(_) => {
                self.watches[self.names[&item.watch_id]].compacted = true;
            }
            ItemKind::Progress if item.watch_id == -1 => {
                for at in self.names.values() {
                    let watch = &mut self.watches[*at];
                    if watch.canceled || watch.compacted {
                        continue;
                    }
                    watch.reported = watch.reported.max(item.revision);
                }
            }
            ItemKind::Progress => self.watches[self.names[&item.watch_id]].reported = item.revision,
            ItemKind::Events(_, events) => {
                let watch = &mut self.watches[self.names[&item.watch_id]];
                prop_assert!(
                    !watch.canceled && !watch.compacted,
                    "events arrived after the watch ended"
                );
                for event in events {
                    let kv = event.kv.as_ref().unwrap();
                    prop_assert!(
                        kv.mod_revision > watch.reported,
                        "an event arrived after progress past its revision"
                    );
                    let key = String::from_utf8(kv.key.to_vec()).unwrap();
                    watch
                        .seen
                        .push((kv.mod_revision, key, event.r#type == EventType::Put as i32));
                }
                // A response holds whole revisions, so no more events of these may follow.
                watch.reported = item.revision;
            }
        }
        Ok(true)
    }

    fn create(&mut self, key: u8, span: u8, back: i64, filter: Option<bool>) {
        let revision = self.harness.core.revision();
        let range_end = match span {
            0 => String::new(),
            1 => "\0".to_owned(),
            span => name(key.saturating_add(span)),
        };
        let start_revision = if back == 0 {
            0
        } else {
            (revision - back).max(0)
        };
        let filters = filter
            .map(|puts| {
                if puts {
                    FilterType::Noput
                } else {
                    FilterType::Nodelete
                }
                .into()
            })
            .into_iter()
            .collect();
        let request = WatchCreateRequest {
            key: name(key).into(),
            range_end: range_end.into(),
            start_revision,
            filters,
            progress_notify: back % 2 == 0,
            ..WatchCreateRequest::default()
        };
        self.requested.push(request.clone());
        self.harness.create_as(&request);
    }

    fn step(&mut self, step: Step) -> Result<(), TestCaseError> {
        match step {
            Step::Apply {
                changes,
                with_events,
            } => {
                let mut keys: Vec<String> = changes
                    .iter()
                    .map(|(key, is_put)| {
                        if *is_put {
                            name(*key)
                        } else {
                            format!("-{}", name(*key))
                        }
                    })
                    .collect();
                keys.sort_by_key(|key| key.trim_start_matches('-').to_owned());
                keys.dedup_by_key(|key| key.trim_start_matches('-').to_owned());
                if with_events {
                    self.harness.apply(&keys.join(" "));
                } else {
                    self.harness.apply_without_events(&keys.join(" "));
                }
            }
            Step::Create {
                key,
                span,
                back,
                filter,
            } => self.create(key, span, back, filter),
            Step::Cancel(watch_id) => self.harness.core.cancel(self.harness.stream, watch_id),
            Step::Take(items, max_bytes) => {
                for _ in 0..items {
                    self.take(max_bytes)?;
                }
            }
            Step::Read(limit) => drop(self.harness.read(limit)),
            Step::Rewind => self.harness.core.rewind(self.harness.stream),
            Step::RewindDuringRead => drop(self.harness.read_after(3, WatchCore::rewind)),
            Step::Compact(back) => {
                let at = self.harness.core.revision() - back;
                self.harness.history.compacted = self.harness.history.compacted.max(at);
            }
            Step::Progress => self.harness.core.progress(self.harness.stream),
            Step::Tick => self.harness.core.tick(self.harness.stream),
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TestCaseError> {
        loop {
            while self.take(usize::MAX)? {}
            if !self.harness.read(3) {
                break;
            }
        }
        for watch in &self.watches {
            let all: Vec<(i64, String, bool)> = self
                .harness
                .history
                .revisions
                .iter()
                .filter(|past| past.revision >= watch.from)
                .flat_map(|past| past.events.iter().map(|event| (past.revision, event)))
                .map(|(revision, event)| {
                    let key = event.kv.as_ref().unwrap().key.to_vec();
                    let is_put = event.r#type == EventType::Put as i32;
                    (revision, String::from_utf8(key).unwrap(), is_put)
                })
                .filter(|(_, key, is_put)| watch.wants(key, *is_put))
                .collect();
            if watch.canceled || watch.compacted {
                prop_assert!(
                    all.starts_with(&watch.seen),
                    "{:?} is not a prefix of {all:?}",
                    watch.seen
                );
            } else {
                prop_assert_eq!(&watch.seen, &all);
            }
            let due = all.iter().filter(|event| event.0 <= watch.reported).count();
            prop_assert!(
                watch.seen.len() >= due,
                "progress was reported past undelivered events"
            );
        }
        Ok(())
    }
}

fn name(key: u8) -> String {
    char::from(b'a' + key).to_string()
}

proptest! {
    #[test]
    fn every_watcher_sees_the_filtered_history_from_its_start(steps in vec(step(), 0..80)) {
        let mut run = Run::new();
        for step in steps {
            run.step(step)?;
        }
        run.finish()?;
    }
}
