//! What was acknowledged, and which differences from that a report of `repair` explains. The model
//! shares no code with the node: it knows the requests, and reads the report as an administrator would.

use std::collections::{BTreeMap, BTreeSet};

use crate::workload::etcd_key;

/// The key that stands for etcd's auth state. It exists while authentication is on, and lists the users.
pub const USERS: u64 = 1_000;

/// The current version of a key or an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The value without its padding, followed by the blob if there is one.
    pub value: String,
    /// The mod revision or the transaction ID.
    pub mark: u64,
    /// What etcd calls the version.
    pub number: i64,
    pub created: u64,
    pub lease: i64,
}

/// The acknowledged state after a log entry.
#[derive(Clone, Default)]
pub struct State {
    pub keys: BTreeMap<u64, Version>,
    /// The revision or the last transaction ID.
    pub mark: u64,
}

/// What a node answers for each key, or its error.
pub type Answers = BTreeMap<u64, Result<Option<Version>, String>>;

pub struct Model {
    /// The state at each log index.
    pub states: Vec<State>,
    /// The log is known to have reached this index. That is below its last only if the sync mark was
    /// damaged along with the log, which then looks like that of an older volume.
    pub proved_index: usize,
    pub has_damaged_records: bool,
}

/// The number at the start of `text`.
fn number(text: &str) -> Option<u64> {
    let word = text.split(|c: char| !c.is_ascii_alphanumeric()).next()?;
    match word.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => word.parse().ok(),
    }
}

fn after<'a>(line: &'a str, words: &str) -> Option<&'a str> {
    line.split_once(words).map(|(_, rest)| rest)
}

fn number_after(line: &str, words: &str) -> Option<u64> {
    number(after(line, words)?)
}

impl Model {
    pub fn last(&self) -> &State {
        self.states.last().expect("the empty state")
    }

    /// The keys that have their acknowledged value.
    pub fn recovered(&self, answers: &Answers) -> BTreeSet<u64> {
        let is_right = |key: &u64| {
            answers[key]
                .as_ref()
                .is_ok_and(|found| self.had_value(self.states.len() - 1, *key, found.as_ref()))
        };
        answers.keys().copied().filter(is_right).collect()
    }

    /// Requires that every answer other than an error is from the acknowledged state.
    pub fn check_exact(&self, answers: &Answers) -> Result<(), String> {
        let difference = |state: &State| {
            answers.iter().find_map(|(key, answer)| {
                let found = answer.as_ref().ok()?.as_ref();
                let expected = state.keys.get(key);
                (found != expected)
                    .then(|| format!("key {key} is {found:?} instead of {expected:?}"))
            })
        };
        let mut candidates = self.states[self.proved_index..].iter();
        if candidates.any(|state| difference(state).is_none()) {
            return Ok(());
        }
        difference(self.last()).map_or(Ok(()), Err)
    }

    /// Requires that `report` explains every difference from the acknowledged state.
    pub fn check_explained(&self, answers: &Answers, report: &str) -> Result<(), String> {
        let ends = report.lines().filter_map(|line| self.reported_end(line));
        let end = ends.fold(self.proved_index, usize::min);
        for (&key, answer) in answers {
            let Ok(found) = answer else { continue };
            let found = found.as_ref();
            if !self.had_value(end, key, found)
                && !report.lines().any(|line| self.explains(line, key, found))
            {
                let expected = self.last().keys.get(&key);
                return Err(format!(
                    "key {key} is {found:?} instead of {expected:?}, which is not reported"
                ));
            }
        }
        Ok(())
    }

    /// Whether `key` had the value and the lease of `found` at some index from `from` on.
    fn had_value(&self, from: usize, key: u64, found: Option<&Version>) -> bool {
        let contents = |version: &Version| (version.value.clone(), version.lease);
        let mut states = self.states[from..].iter();
        states.any(|state| state.keys.get(&key).map(contents) == found.map(contents))
    }

    fn has_changed(&self, key: u64, from: Option<u64>, through: Option<u64>) -> bool {
        let marks = from.expect("a first mark")..=through.expect("a last mark");
        let mut steps = self.states.windows(2);
        steps.any(|step| {
            marks.contains(&step[1].mark) && step[0].keys.get(&key) != step[1].keys.get(&key)
        })
    }

    /// The index after which `line` says that the writes are lost.
    fn reported_end(&self, line: &str) -> Option<usize> {
        if let Some(index) = number_after(line, "log entries after ") {
            return usize::try_from(index).ok();
        }
        let kept = if line.contains("later ones are lost") {
            number_after(line, "transaction ")?.saturating_sub(1)
        } else {
            number_after(line, "any writes after revision ")?
        };
        self.states.iter().rposition(|state| state.mark <= kept)
    }

    fn explains(&self, line: &str, key: u64, found: Option<&Version>) -> bool {
        if key == USERS {
            return line.contains("changes of users, passwords and roles may be lost")
                && (found.is_some() || line.contains("authentication will be OFF"));
        }
        if line.contains("may succeed or fail differently") {
            return self.names(line, key);
        }
        // Nothing else explains a value that was never acknowledged.
        if !self.had_value(0, key, found) {
            return false;
        }
        if let Some(rest) = after(line, "changes of revisions ") {
            let (ranges, rest) = rest.split_once(" may be lost").expect("a sentence");
            let is_lost = |range| self.has_changed(key, number(range), number_after(range, "-"));
            return ranges.split(", ").any(is_lost)
                && found.map(|found| found.mark) <= number_after(rest, "at most ");
        }
        if let Some(range) = after(line, "so transactions ") {
            return self.has_changed(key, number(range), number_after(range, " to "));
        }
        if let Some(first) = after(line, "in or right after transaction ") {
            return self.has_changed(key, number(first), Some(u64::MAX));
        }
        self.names(line, key)
            || (line.contains("may be back") && !self.last().keys.contains_key(&key))
            || (line.contains("goes unnoticed") && self.has_damaged_records)
    }

    fn names(&self, line: &str, key: u64) -> bool {
        let name = etcd_key(key);
        let is_in_range = |range: &str| {
            let words: Vec<_> = range.split('"').collect();
            (words[1]..words[3]).contains(&name.as_str())
        };
        let mut versions = self.states.iter().filter_map(|state| state.keys.get(&key));
        line.contains(&name)
            || line.contains(&format!("object 0x{key:016x}"))
            || line.split("the keys from ").skip(1).any(is_in_range)
            || versions.any(|old| line.contains(&format!("keys of lease {:016x}", old.lease)))
    }
}
