//! Logs range deletions and auth changes. A proposed write may commit although its call is canceled
//! or times out, so it is logged as `unknown` unless its outcome arrives.

use standby_core::texts;
use standby_diagnosis::text::escape;
use standby_interface::request_log::{self, Kind, TARGET};
use tonic::{Code, Status};

use super::{Answer, Author, Trace, escape_nonempty};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{DeleteRangeRequest, RequestOp, TxnRequest, TxnResponse};

const APPLIED: &str = "applied";
const UNKNOWN: &str = "unknown";

/// The maximum number of deletions that are noted for one request. A bound is needed because the
/// request has not been validated yet. The log's rate limit would drop further lines anyway.
const PENDING_MAX: usize = 1_024;

/// Whether a write that failed with `code` may have been applied.
const fn is_in_doubt(code: Code) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(
        code,
        Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown
    )
}

/// The position of an operation in one transaction.
#[derive(Clone, Copy)]
pub(crate) struct TxnStep {
    in_success_branch: bool,
    index: usize,
}

struct Deletion {
    /// Its position in each enclosing transaction, from the outermost one inward.
    path: Vec<TxnStep>,
    key: String,
    range_end: String,
}

/// The range deletions of a request in progress.
pub(crate) struct Deletions<'a> {
    trace: &'a Trace,
    pending: Vec<Deletion>,
}

impl<'a> Deletions<'a> {
    pub(crate) const fn new(trace: &'a Trace) -> Self {
        let pending = Vec::new();
        Self { trace, pending }
    }

    pub(crate) fn add(&mut self, request: &DeleteRangeRequest, path: Option<&Path<'_>>) {
        if self.pending.len() < PENDING_MAX
            && let Some(range_end) = escape_nonempty(&request.range_end)
        {
            let steps = std::iter::successors(path, |place| place.parent);
            let mut path: Vec<_> = steps.map(|place| place.step).collect();
            path.reverse();
            self.pending.push(Deletion {
                path,
                key: escape(&request.key),
                range_end,
            });
        }
    }

    pub(crate) fn add_txn(&mut self, txn: &TxnRequest, parent: Option<&Path<'_>>) {
        for (in_success_branch, branch) in [(true, &txn.success), (false, &txn.failure)] {
            for (index, RequestOp { request }) in branch.iter().enumerate() {
                let step = TxnStep {
                    in_success_branch,
                    index,
                };
                let path = Some(&Path { parent, step });
                match request {
                    Some(Request::RequestDeleteRange(delete)) => self.add(delete, path),
                    Some(Request::RequestTxn(nested)) => self.add_txn(nested, path),
                    _ => {}
                }
            }
        }
    }

    /// Logs the deletions that removed any key. `count` returns the number of keys that the
    /// deletion at a path removed.
    pub(crate) fn applied(
        &mut self,
        revision: Option<i64>,
        count: impl Fn(&[TxnStep]) -> Option<i64>,
    ) {
        for deletion in std::mem::take(&mut self.pending) {
            if let count @ Some(1..) = count(&deletion.path) {
                self.log(deletion, APPLIED, Answer { count, revision });
            }
        }
    }

    /// Forgets the deletions if the request has certainly failed. Otherwise they are logged as
    /// `unknown`.
    pub(crate) fn failed(&mut self, status: &Status) {
        // This refusal has the code `Unavailable`, although nothing was proposed.
        let is_mirroring = || status.message().contains(texts::etcd::MIRRORING);
        if !is_in_doubt(status.code()) || is_mirroring() {
            self.pending.clear();
        }
    }

    fn log(&self, deletion: Deletion, outcome: &'static str, answer: Answer) {
        let Deletion { key, range_end, .. } = deletion;
        let Answer { count, revision } = answer;
        request_log::write(Kind::Deletion, || {
            let Author { address, user } = self.trace.author();
            move || {
                tracing::info!(target: TARGET, outcome, user, address, key, range_end, count,
                    revision, "range deletion");
            }
        });
    }
}

impl Drop for Deletions<'_> {
    fn drop(&mut self) {
        for deletion in std::mem::take(&mut self.pending) {
            self.log(deletion, UNKNOWN, Answer::default());
        }
    }
}

/// The position of an operation in nested transactions. It is a linked list on the stack, so that
/// visiting a transaction allocates nothing.
pub(crate) struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    step: TxnStep,
}

/// The keys that the deletion at `path` removed; `None` if its branch did not run.
pub(crate) fn deleted_at(txn: &TxnResponse, path: &[TxnStep]) -> Option<i64> {
    let (step, rest) = path.split_first()?;
    if txn.succeeded != step.in_success_branch {
        return None;
    }
    match txn.responses.get(step.index)?.response.as_ref()? {
        Response::ResponseDeleteRange(response) => Some(response.deleted),
        Response::ResponseTxn(nested) => deleted_at(nested, rest),
        _ => None,
    }
}

/// An auth change in progress. Its log line contains neither password hashes nor token keys.
pub(crate) struct AuthChange {
    /// `None` once the line was written, or the change has certainly failed.
    line: Option<AuthLine>,
}

#[derive(Default)]
struct AuthLine {
    author: Author,
    change: &'static str,
    target_user: Option<String>,
    role: Option<String>,
    permission: Option<&'static str>,
    key: Option<String>,
    range_end: Option<String>,
}

impl AuthChange {
    /// `trace` is `None` for the node's own changes.
    pub(crate) fn new(change: &Change, trace: Option<&Trace>) -> Self {
        let (name, user, role) = match change {
            Change::Enable(_) => ("AuthEnable", "", ""),
            Change::Disable(_) => ("AuthDisable", "", ""),
            Change::AddUser(add) => ("UserAdd", &*add.name, ""),
            Change::DeleteUser(name) => ("UserDelete", &**name, ""),
            Change::SetPassword(set) => ("UserChangePassword", &*set.name, ""),
            Change::GrantRole(grant) => ("UserGrantRole", &*grant.user, &*grant.role),
            Change::RevokeRole(revoke) => ("UserRevokeRole", &*revoke.name, &*revoke.role),
            Change::AddRole(name) => ("RoleAdd", "", &**name),
            Change::DeleteRole(name) => ("RoleDelete", "", &**name),
            Change::GrantPermission(grant) => ("RoleGrantPermission", "", &*grant.name),
            Change::RevokePermission(revoke) => ("RoleRevokePermission", "", &*revoke.role),
            Change::ManageRoot(_) => ("ManageRoot", crate::auth::ROOT, ""),
            Change::SetTokenKey(_) => ("SetTokenKey", "", ""),
        };
        let author = trace.map(Trace::author);
        let mut line = AuthLine {
            author: author.unwrap_or_default(),
            change: name,
            target_user: escape_nonempty(user.as_bytes()),
            role: escape_nonempty(role.as_bytes()),
            ..AuthLine::default()
        };
        if let Change::GrantPermission(grant) = change
            && let Some(permission) = &grant.perm
        {
            line.permission = Some(permission.perm_type().as_str_name());
            line.key = escape_nonempty(&permission.key);
            line.range_end = escape_nonempty(&permission.range_end);
        } else if let Change::RevokePermission(revoke) = change {
            line.key = escape_nonempty(&revoke.key);
            line.range_end = escape_nonempty(&revoke.range_end);
        }
        Self { line: Some(line) }
    }

    /// Logs the change with the auth revision after it, unless it has certainly failed.
    pub(crate) fn finish(mut self, result: Result<u64, Code>) {
        match result {
            Ok(revision) => self.log(APPLIED, Some(revision)),
            Err(code) if is_in_doubt(code) => self.log(UNKNOWN, None),
            Err(_) => self.line = None,
        }
    }

    fn log(&mut self, outcome: &'static str, auth_revision: Option<u64>) {
        let Some(line) = self.line.take() else {
            return;
        };
        let write = move || {
            tracing::info!(target: TARGET, outcome, change = line.change, user = line.author.user,
                address = line.author.address, target_user = line.target_user, role = line.role,
                permission = line.permission, key = line.key, range_end = line.range_end,
                auth_revision, "auth change");
        };
        request_log::write(Kind::Auth, || write);
    }
}

impl Drop for AuthChange {
    fn drop(&mut self) {
        self.log(UNKNOWN, None);
    }
}
