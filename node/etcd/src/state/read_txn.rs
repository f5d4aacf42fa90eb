//! Read-only transactions, served at one revision without blocking writes. The lock is held only
//! briefly, and records are fetched outside it.

use super::core::{Core, missing};
use super::index::{KeyRange, Located};
use super::listing::Listing;
use super::txn::{self, CompareSource};
use super::view::ReadView;
use crate::error::EtcdError;
use crate::limits::READ_ATTEMPTS;
use crate::memory::Allowance;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::response_op::Response;
use crate::pb::etcdserverpb::{
    RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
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

    /// Evaluates the comparisons of a read-only transaction, and begins the listing of the chosen
    /// branch. Returns whether they held. All its ranges must be [listable](super::is_listable).
    pub(crate) fn list_txn(&self, request: &TxnRequest) -> Result<(bool, Listing), EtcdError> {
        for _ in 0..READ_ATTEMPTS {
            let (pinned, mut listing) = {
                let core = self.readable()?;
                let both_branches = ranges_of(&request.success).chain(ranges_of(&request.failure));
                let named = both_branches.map(|range| range.revision);
                let readable = named.filter(|revision| *revision >= core.compacted.max(1));
                let oldest = readable.fold(core.readable, i64::min);
                (Pinned::at(self, &core), Listing::pin(self, &core, oldest))
            };
            let succeeded = match pinned.choose_branch(request) {
                Err(_) if pinned.is_invalidated() => continue,
                succeeded => succeeded?,
            };
            ranges_of(txn::branch(request, succeeded)).for_each(|range| listing.add(range));
            return Ok((succeeded, listing));
        }
        Err(EtcdError::Timeout)
    }

    /// Reads the values that a writing transaction would return now, to count them in `memory`.
    /// This must happen first, because a committed transaction can neither wait for memory nor be
    /// refused.
    pub(crate) fn try_txn(
        &self,
        request: &TxnRequest,
        memory: &mut Allowance,
    ) -> Result<(), EtcdError> {
        Pinned::now(self)?.try_ranges(request, memory)
    }
}

/// The ranges among a transaction's operations.
pub(crate) fn ranges_of(operations: &[RequestOp]) -> impl Iterator<Item = &RangeRequest> {
    operations.iter().filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        _ => None,
    })
}

impl<'a> Pinned<'a> {
    fn now(view: &'a ReadView) -> Result<Self, EtcdError> {
        Ok(Self::at(view, &*view.readable()?))
    }

    const fn at(view: &'a ReadView, core: &Core) -> Self {
        Self {
            view,
            revision: core.readable,
            compacted: core.compacted,
            restores: core.restores,
        }
    }

    /// Whether a compaction or restore may have removed data of this revision. Reads that succeeded
    /// are still correct.
    fn is_invalidated(&self) -> bool {
        self.view.is_changed_since(self.compacted, self.restores)
    }

    /// Returns whether the comparisons hold, and checks the revisions of the ranges in that branch.
    fn choose_branch(&self, request: &TxnRequest) -> Result<bool, EtcdError> {
        let succeeded = txn::succeeds(self, request)?;
        for range in ranges_of(txn::branch(request, succeeded)) {
            txn::check_range(range, self.revision, self.compacted)?;
        }
        Ok(succeeded)
    }

    fn run(&self, request: &TxnRequest, memory: &mut Allowance) -> Result<TxnResponse, EtcdError> {
        let succeeded = self.choose_branch(request)?;
        let responses = ranges_of(txn::branch(request, succeeded)).map(|range| {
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
