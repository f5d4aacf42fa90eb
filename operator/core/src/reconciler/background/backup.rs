//! The lane of the pods that archive, verify and restore.

use std::collections::BTreeMap;

use standby_core::Micros;

use super::inputs::{WriteError, WriteResult};
use super::work::BackgroundWork;
use crate::backup::TaskAction;
use crate::model::Event;
use crate::resources::backup::Task;

/// The outcome of a batch.
#[derive(Debug, Default)]
pub struct BackupsDone {
    /// Each action, with its result.
    pub actions: Vec<(TaskAction, WriteResult)>,
    /// Warnings about the pods that were created.
    pub warnings: Vec<Event>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct BackupLane {
    pub batches: BackgroundWork<TaskAction>,
    /// Why the API server rejected pods of the last batch.
    pub rejections: BTreeMap<Task, String>,
}

impl BackupLane {
    pub fn start(&mut self, mut actions: Vec<TaskAction>, now: Micros) -> Option<Vec<TaskAction>> {
        actions.retain(|action| !self.batches.uncached(now).any(|done| done == action));
        (!actions.is_empty() && self.batches.try_start(now)).then_some(actions)
    }

    pub fn finish(&mut self, results: Vec<(TaskAction, WriteResult)>, now: Micros) -> Vec<Event> {
        let succeeded = results.iter().all(|(_, result)| result.is_ok());
        let mut executed = Vec::new();
        let mut events = Vec::new();
        self.rejections.clear();
        for result in results {
            match result {
                (action, Ok(())) => executed.push(action),
                (TaskAction::Create(task, _), Err(WriteError::Refused(event))) => {
                    self.rejections.insert(task, event.message.clone());
                    events.push(event);
                }
                (_, Err(_)) => {}
            }
        }
        self.batches.finish(succeeded, executed, now);
        events
    }
}
