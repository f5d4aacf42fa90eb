//! Reads what a KV call returns, within the memory budget.

use crate::call::{Call, Effort, Pieces};
use crate::error::EtcdError;
use crate::limits::POINT_READS_MAX;
use crate::memory::Allowance;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use crate::state::ReadView;

/// Lets a large `response` to `request` be read again at its revision.
pub(super) fn allow_range_reload(
    call: &Call,
    view: &ReadView,
    request: &RangeRequest,
    response: &RangeResponse,
) {
    call.allow_reload(|| {
        let (view, mut request, header) = (view.clone(), request.clone(), response.header);
        if request.revision <= 0 {
            request.revision = header.unwrap_or_default().revision;
        }
        move || {
            let again = view.range_within(&request, &mut Allowance::up_to(u64::MAX));
            Some(Pieces::of(&RangeResponse {
                header,
                ..again.ok()?
            }))
        }
    });
}

/// The same for a read-only transaction.
pub(super) fn allow_txn_reload(
    call: &Call,
    view: &ReadView,
    request: &TxnRequest,
    response: &TxnResponse,
) {
    call.allow_reload(|| {
        let (view, request, header) = (view.clone(), request.clone(), response.header);
        move || {
            let again = view.txn_at(&request, header?.revision);
            Some(Pieces::of(&TxnResponse {
                header,
                ..again.ok()?
            }))
        }
    });
}

/// Reserves the memory for the values that a write will return, by reading them with `read`. Errors
/// other than a lack of memory are left to applying.
pub(super) async fn reserve_for_write(
    call: &Call,
    (view, effort): (&ReadView, Effort),
    read: impl Fn(&mut Allowance) -> Result<(), EtcdError>,
) -> Result<(), EtcdError> {
    // Single keys are reserved afterwards, which spares the usual transaction a read.
    if effort == Effort::Point && view.memory().limit().is_none() {
        return Ok(());
    }
    let count = |memory: &mut Allowance| match read(memory) {
        Err(EtcdError::ResponseTooLarge) => Err(EtcdError::ResponseTooLarge),
        _ => Ok(()),
    };
    call.read((effort, view.memory().half_response_max()), count)
        .await?;
    call.end_turn();
    Ok(())
}

/// The effort of reading what a transaction compares and returns; `None` if it returns no value.
pub(super) fn effort(request: &TxnRequest) -> Option<Effort> {
    let operations = request.success.iter().chain(&request.failure);
    let efforts = operations.filter_map(|op| match op.request.as_ref()? {
        Request::RequestRange(it) => Some(Effort::of_range(&it.range_end)),
        Request::RequestDeleteRange(it) => it.prev_kv.then(|| Effort::of_range(&it.range_end)),
        Request::RequestPut(it) => it.prev_kv.then_some(Effort::Point),
        Request::RequestTxn(nested) => effort(nested).map(|it| it.max(Effort::Range)),
    });
    let summed = |(count, effort)| {
        if count < POINT_READS_MAX {
            effort
        } else {
            Effort::Range.max(effort)
        }
    };
    let most = efforts.enumerate().map(summed).max();
    most.map(|effort| effort.max(compare_effort(request)))
}

pub(super) fn compare_effort(request: &TxnRequest) -> Effort {
    let is_point = request.compare.iter().all(|it| it.range_end.is_empty());
    if is_point {
        Effort::Point
    } else {
        Effort::Scan
    }
}
