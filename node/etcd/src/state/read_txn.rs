//! Read-only transactions, served at one revision without blocking writes. The lock is held only
//! briefly, and records are fetched outside it.

use super::core::missing;
use super::index::{KeyRange, Located};
use super::txn::{self, CompareSource};
use super::view::ReadView;
use crate::error::EtcdError;
use crate::limits::READ_ATTEMPTS;
use crate::memory::Allowance;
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
        self.txn_within(request, &mut Allowance::up_to(self.memory().response_max()))
    }

    /// Like [`ReadView::txn`], within `memory`.
    pub(crate) fn txn_within(
        &self,
        request: &TxnRequest,
        memory: &mut Allowance,
    ) -> Result<TxnResponse, EtcdError> {
        if !txn::is_read_only(request) {
            return Err(EtcdError::NotSupportedForLearner);
        }
        for _ in 0..READ_ATTEMPTS {
            let pinned = Pinned::now(self)?;
            match pinned.run(request, memory) {
                Err(_) if pinned.is_invalidated() => memory.rewind_to(0),
                response => return response,
            }
        }
        Err(EtcdError::Timeout)
    }

    /// Serves a read-only transaction again at the `revision` at which it was served.
    pub(crate) fn txn_at(
        &self,
        request: &TxnRequest,
        revision: i64,
    ) -> Result<TxnResponse, EtcdError> {
        let pinned = Pinned {
            revision,
            ..Pinned::now(self)?
        };
        pinned.run(request, &mut Allowance::up_to(u64::MAX))
    }

    /// Reads the values that a writing transaction would return now, to count them in `memory`. Once
    /// it is committed, it can no longer wait or be refused.
    pub(crate) fn try_txn(
        &self,
        request: &TxnRequest,
        memory: &mut Allowance,
    ) -> Result<(), EtcdError> {
        Pinned::now(self)?.try_ranges(request, memory)
    }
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

    fn run(&self, request: &TxnRequest, memory: &mut Allowance) -> Result<TxnResponse, EtcdError> {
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
    fn try_ranges(&self, request: &TxnRequest, memory: &mut Allowance) -> Result<(), EtcdError> {
        for op in txn::branch(request, txn::succeeds(self, request)?) {
            match &op.request {
                Some(Request::RequestRange(range)) => drop(self.range(range, memory)?),
                Some(Request::RequestDeleteRange(delete)) if delete.prev_kv => {
                    self.range(&txn::deleted_range(delete), memory)?;
                }
                Some(Request::RequestPut(put)) if put.prev_kv => {
                    self.range(&txn::replaced_range(put), memory)?;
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
        memory: &mut Allowance,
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
