//! Read-only transactions, served at one revision without blocking writes. The lock is held only
//! briefly, and records are fetched outside it.

use super::core::missing;
use super::index::{KeyRange, Located};
use super::txn::{self, CompareSource};
use super::view::ReadView;
use crate::error::EtcdError;
use crate::limits::READ_ATTEMPTS;
use crate::memory::Reservation;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, ResponseOp, TxnRequest, TxnResponse};
use crate::pb::mvccpb::KeyValue;

/// The revision at which a transaction reads.
struct Pinned<'a> {
    view: &'a ReadView,
    revision: i64,
    compacted: i64,
    restores: u64,
}

impl ReadView {
    /// Serves a read-only transaction (see [`txn::is_read_only`]) at one revision.
    ///
    /// # Errors
    /// As for [`ReadView::range`]. Also the learner error if the transaction writes, and a timeout
    /// if compactions invalidate every attempt.
    pub fn txn(&self, request: &TxnRequest) -> Result<TxnResponse, EtcdError> {
        if !txn::is_read_only(request) {
            return Err(EtcdError::NotSupportedForLearner);
        }
        for _ in 0..READ_ATTEMPTS {
            let pinned = Pinned::now(self)?;
            match pinned.run(request) {
                Err(_) if pinned.is_invalidated() => {}
                response => return response,
            }
        }
        Err(EtcdError::Timeout)
    }

    /// Whether the ranges that a writing transaction would return now fit in memory. Once it is
    /// committed, it can no longer be refused. Other errors are left to applying.
    pub(crate) fn fits_txn(&self, request: &TxnRequest) -> bool {
        let memory = &mut self.memory().half_response();
        memory.is_none()
            || Pinned::now(self).and_then(|it| it.try_ranges(request, memory))
                != Err(EtcdError::ResponseTooLarge)
    }

    /// Like [`ReadView::fits_txn`], for one range that a write returns.
    pub(crate) fn fits_range(&self, request: &RangeRequest) -> bool {
        let memory = &mut self.memory().half_response();
        memory.is_none() || self.range_within(request, memory) != Err(EtcdError::ResponseTooLarge)
    }
}

/// Whether one of the transaction's operations can return several keys.
pub(crate) fn returns_ranges(request: &TxnRequest) -> bool {
    request
        .success
        .iter()
        .chain(&request.failure)
        .any(|op| match &op.request {
            Some(Request::RequestRange(it)) => {
                !it.range_end.is_empty() && !it.count_only && it.limit != 1
            }
            Some(Request::RequestDeleteRange(it)) => !it.range_end.is_empty() && it.prev_kv,
            Some(Request::RequestTxn(nested)) => returns_ranges(nested),
            Some(Request::RequestPut(_)) | None => false,
        })
}

impl<'a> Pinned<'a> {
    fn now(view: &'a ReadView) -> Result<Self, EtcdError> {
        let core = view.readable()?;
        Ok(Self {
            view,
            revision: core.readable,
            compacted: core.compacted,
            restores: core.restores,
        })
    }

    /// Whether a compaction or restore may have removed data of this revision. Reads that succeeded
    /// are still correct.
    fn is_invalidated(&self) -> bool {
        self.view.is_changed_since(self.compacted, self.restores)
    }

    fn run(&self, request: &TxnRequest) -> Result<TxnResponse, EtcdError> {
        let succeeded = txn::succeeds(self, request)?;
        let ranges = txn::branch(request, succeeded)
            .iter()
            .filter_map(|op| match &op.request {
                Some(Request::RequestRange(range)) => Some(range),
                _ => None,
            });
        for range in ranges.clone() {
            txn::check_range(range, self.revision, self.compacted)?;
        }
        let memory = &mut self.view.memory().response();
        let responses = ranges.map(|range| {
            let response = Some(Response::ResponseRange(self.range(range, memory)?));
            Ok(ResponseOp { response })
        });
        Ok(TxnResponse {
            header: txn::header(self.revision),
            succeeded,
            responses: responses.collect::<Result<_, EtcdError>>()?,
        })
    }

    /// Reads the ranges that a writing transaction returns.
    fn try_ranges(
        &self,
        request: &TxnRequest,
        memory: &mut Option<Reservation>,
    ) -> Result<(), EtcdError> {
        for op in txn::branch(request, txn::succeeds(self, request)?) {
            match &op.request {
                Some(Request::RequestRange(range)) => drop(self.range(range, memory)?),
                Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
                    self.range(&txn::deleted_range(delete), memory)?;
                }
                Some(Request::RequestTxn(nested)) => self.try_ranges(nested, memory)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn range(
        &self,
        request: &RangeRequest,
        memory: &mut Option<Reservation>,
    ) -> Result<RangeResponse, EtcdError> {
        let mut request = request.clone();
        if request.revision <= 0 {
            request.revision = self.revision;
        }
        let response = self.view.range_within(&request, memory)?;
        Ok(RangeResponse {
            header: txn::header(self.revision),
            ..response
        })
    }
}

impl CompareSource for Pinned<'_> {
    fn find(&self, range: KeyRange<'_>) -> Result<Vec<Located>, EtcdError> {
        let core = self.view.readable()?;
        if core.compacted > self.revision {
            return Err(EtcdError::Compacted);
        }
        Ok(core.index.find_all(range, self.revision))
    }

    fn record(&self, located: Located) -> Result<KeyValue, EtcdError> {
        let rev = located.modified;
        let record = self.view.record(rev)?;
        record.ok_or_else(|| missing(rev))
    }
}
