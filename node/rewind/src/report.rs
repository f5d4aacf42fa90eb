//! What a rewind changes. A report holds no value, and every name in it is escaped.

use serde::Serialize;
use standby_diagnosis::text::escape;

/// What happens to a key or object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Action {
    /// It is missing, and is created again.
    Create,
    /// It gets its old value.
    Update,
    /// It did not exist at the target. A ZODB object only becomes unreachable, until a pack removes it.
    Delete,
    /// It stays, because one of its two versions has a lease.
    Leased,
    /// It stays, because another client has changed it since the difference was saved.
    Conflict,
}

/// A key, or an object with its class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    /// What happens to it.
    pub action: Action,
    /// Its name.
    pub name: String,
    /// The size of its value before the rewind.
    pub bytes_before: Option<u64>,
    /// The size of its value at the target.
    pub bytes_after: Option<u64>,
}

/// A ZODB transaction after the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Transaction {
    /// Its ID.
    pub tid: String,
    /// When it was committed, by the primary's clock.
    pub time: String,
    /// Its user.
    pub user: String,
    /// Its description, which in Zope is the request's path.
    pub description: String,
}

/// The number of keys or objects for each [`Action`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[allow(missing_docs)]
pub struct Counts {
    pub create: u64,
    pub update: u64,
    pub delete: u64,
    pub leased: u64,
    pub conflict: u64,
}

/// The difference between a cluster and a target. A position is a revision or a transaction ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The position in the source, unless that is a file.
    pub target: Option<String>,
    /// The cluster's position before the rewind.
    pub before: String,
    /// The cluster's position after the rewind, if anything was written.
    pub after: Option<String>,
    /// How many keys or objects differ.
    pub counts: Counts,
    /// The size of the values to write.
    pub bytes: u64,
    /// The first keys or objects that change.
    pub changes: Vec<Row>,
    /// The first keys that differ from the target, but are left as they are.
    pub skipped: Vec<Row>,
    /// For ZEO, the number of transactions whose changes are reverted.
    pub transaction_count: u64,
    /// The oldest of the reverted transactions.
    pub transactions: Vec<Transaction>,
    /// What else the user should know.
    pub warnings: Vec<String>,
}

/// The size of a value before and after the rewind. `None` means that it does not exist.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub before: Option<u64>,
    pub after: Option<u64>,
}

impl Action {
    /// The action for a value that differs from the target.
    pub(crate) fn of(sizes: Sizes) -> Self {
        match (sizes.before, sizes.after) {
            (None, _) => Self::Create,
            (_, None) => Self::Delete,
            _ => Self::Update,
        }
    }
}

impl Report {
    /// The number of keys or objects that change.
    pub fn changed(&self) -> u64 {
        self.counts.create + self.counts.update + self.counts.delete
    }

    /// Counts a key or object, and lists it unless its list already has `rows` entries.
    pub(crate) fn add(&mut self, action: Action, name: &[u8], sizes: Sizes, rows: usize) {
        let counts = &mut self.counts;
        let (count, list) = match action {
            Action::Create => (&mut counts.create, &mut self.changes),
            Action::Update => (&mut counts.update, &mut self.changes),
            Action::Delete => (&mut counts.delete, &mut self.changes),
            Action::Leased => (&mut counts.leased, &mut self.skipped),
            Action::Conflict => (&mut counts.conflict, &mut self.skipped),
        };
        *count += 1;
        if matches!(action, Action::Create | Action::Update) {
            self.bytes += sizes.after.unwrap_or(0);
        }
        if list.len() < rows {
            list.push(Row {
                action,
                name: escape(name),
                bytes_before: sizes.before,
                bytes_after: sizes.after,
            });
        }
    }
}
