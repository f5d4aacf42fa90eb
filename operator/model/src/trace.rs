//! Describes the steps of a counterexample in English.

use crate::log::Log;
use crate::state::{Epoch, Id, NodeSet, State};
use crate::steps::Action;
use crate::views::{Change, PackedView};

fn name(id: Id) -> String {
    format!("db-{}", id + 1)
}

fn names(set: NodeSet) -> String {
    let names: Vec<String> = set.iter().map(name).collect();
    if names.is_empty() {
        "none".into()
    } else {
        names.join(", ")
    }
}

fn view(epoch: Epoch, view: PackedView) -> String {
    let with = if view.alone() {
        "alone".to_owned()
    } else {
        format!("with synchronous {}", names(view.synchronous()))
    };
    format!(
        "epoch {epoch}: {} is primary {with}, complete {}",
        name(view.primary()),
        names(view.complete())
    )
}

fn log(log: Log) -> String {
    let entries: Vec<String> = (1..8)
        .flat_map(|epoch| (0..log.count(epoch)).map(move |at| (epoch, at)))
        .map(|(epoch, at)| match at {
            0 => format!("open@{epoch}"),
            _ => format!("write@{epoch}"),
        })
        .collect();
    format!("[{}]", entries.join(" "))
}

/// Describes a step from `before` to `after`.
#[must_use]
pub fn step(before: &State, action: Action, after: &State) -> String {
    let recorded = || view(after.recorded, after.view(after.recorded));
    let log_of = |id: Id| log(after.node(id).log);
    match action {
        Action::First(_) => format!("an operator records the first view, {}", recorded()),
        Action::Record(Change::Promote(id)) => {
            format!(
                "an operator promotes {} and records {}",
                name(id),
                recorded()
            )
        }
        Action::Record(_) => format!("an operator records {}", recorded()),
        Action::Recover(_) => format!(
            "an operator queries every node and recovers the view: {}",
            recorded()
        ),
        Action::Commit(id) => format!(
            "{}; the acknowledged log is {}",
            action_text(action, before),
            log(after.node(id).committed_log())
        ),
        Action::Adopt(id, _) if after.node(id).leads => {
            format!(
                "{} and opens the epoch: {}",
                action_text(action, before),
                log_of(id)
            )
        }
        Action::Mutated(..) if after.recorded > before.recorded => {
            format!("a mutant operator records {}", recorded())
        }
        Action::Write(id)
        | Action::Mutated(id, _)
        | Action::Truncate(id, _)
        | Action::Append(id, _)
        | Action::FeedEntry(id, _)
        | Action::Restart(id, _)
        | Action::LoseTail(id)
        | Action::RollBack(id) => {
            format!("{}: its log is {}", action_text(action, before), log_of(id))
        }
        _ => action_text(action, before),
    }
}

/// Describes the step that caused the violation.
#[must_use]
pub fn last(action: Action, before: &State) -> String {
    match action {
        Action::First(_) | Action::Record(_) | Action::Recover(_) => {
            format!(
                "an operator records a view on top of epoch {}",
                before.recorded
            )
        }
        _ => action_text(action, before),
    }
}

fn action_text(action: Action, before: &State) -> String {
    let epoch = |id: Id| before.node(id).epoch;
    match action {
        Action::First(id) => format!("an operator makes {} the first primary", name(id)),
        Action::Record(_) => "an operator records a view".into(),
        Action::Recover(id) => format!("an operator recovers the view with {}", name(id)),
        Action::Adopt(id, to) => format!("{} stores the view of epoch {to}", name(id)),
        Action::Write(id) => format!("{} accepts a write in epoch {}", name(id), epoch(id)),
        Action::Truncate(id, from) => format!(
            "{} truncates the tail that diverges from {}",
            name(id),
            name(from)
        ),
        Action::Append(id, from) => format!(
            "{} persists an entry from {} and acknowledges it in epoch {}",
            name(id),
            name(from),
            epoch(from)
        ),
        Action::Commit(id) => {
            format!("{} commits and responds in epoch {}", name(id), epoch(id))
        }
        Action::AwaitStandby(id, other) => {
            format!(
                "{} starts waiting for pending standby {}",
                name(id),
                name(other)
            )
        }
        Action::Restart(id, _) => format!("{} restarts", name(id)),
        Action::LoseVolume(id) => format!(
            "the volume of {} is lost and replaced by an empty one",
            name(id)
        ),
        Action::RollBack(id) => format!(
            "the volume of {} is rolled back to before it stored its view",
            name(id)
        ),
        Action::StepDown(id) => format!("{} steps down", name(id)),
        Action::LoseTail(id) => format!("{} restarts without the tail of its log", name(id)),
        Action::Confirm(id, by) => format!("{} confirms the log of {}", name(by), name(id)),
        Action::Discard(id, by) => format!("{} makes {} discard its data", name(by), name(id)),
        Action::Restore(0) => "the view object is lost".into(),
        Action::Restore(to) => format!("the view object is restored to epoch {to}"),
        Action::Grant(id, to) => {
            format!(
                "{} grants {} a lease in epoch {}",
                name(id),
                name(to),
                epoch(to)
            )
        }
        Action::FeedView(id, from) => format!("{} feeds {} its view", name(from), name(id)),
        Action::FeedEntry(id, from) => format!("{} feeds {} an entry", name(from), name(id)),
        Action::EndWait(id, by) => {
            format!(
                "{} learns from {} that no lease is left",
                name(id),
                name(by)
            )
        }
        Action::ExpireLeases => "the oldest leases expire".into(),
        Action::ProveStopped(id) => format!(
            "{} receives proof that the primary of epoch {} has stopped",
            name(id),
            epoch(id).saturating_sub(1)
        ),
        Action::Mutated(id, other) if id == other => format!("{} takes a mutant step", name(id)),
        Action::Mutated(id, other) => {
            format!("{} takes a mutant step toward {}", name(id), name(other))
        }
    }
}
