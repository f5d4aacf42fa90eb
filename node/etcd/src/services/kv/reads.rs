//! Reads what a KV call returns, within the memory budget.

use tokio::sync::OwnedSemaphorePermit;
use tonic::Response;

use crate::call::{Call, Effort, Reserved};
use crate::error::EtcdError;
use crate::limits::POINT_READS_MAX;
use crate::listing;
use crate::memory::{Allowance, Attempt};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use crate::state::{Listing, ReadView, is_listable, ranges_of};

/// How a large range reaches the client.
#[derive(Clone, Copy)]
pub(super) enum Delivery {
    OneMessage,
    Stream,
}

/// Serves a range: inline if it is small, and otherwise as a listing if it can be one. `header` gives
/// the response's header for a revision.
pub(super) async fn range(
    call: &Call,
    view: &ReadView,
    request: &RangeRequest,
    delivery: Delivery,
    header: impl Fn(i64) -> ResponseHeader,
) -> Result<Response<RangeResponse>, EtcdError> {
    let effort = Effort::of_range(&request.range_end);
    let read = |memory: &mut Allowance| {
        let mut response = view.range_within(request, memory)?;
        response.header = response.header.map(|read_at| header(read_at.revision));
        Ok(response)
    };
    if !call.is_from_client() || !is_listable(request) {
        return call.read(effort, view.memory().response_max(), read).await;
    }
    if view.estimate_bytes(request) <= call.inline_bytes_max()
        && let Attempt::Finished(response) = call.read_inline(effort, read).await
    {
        return response;
    }
    let begin = || Ok(((), view.list(request)?));
    let respond = |(), listing: Listing| {
        let header = header(listing.revision());
        match delivery {
            Delivery::OneMessage => listing::range_response(listing, header),
            Delivery::Stream => Ok(listing::stream_response(listing, header)),
        }
    };
    listing::serve(call, begin, respond).await
}

/// Like [`range`], for a transaction that only reads.
pub(super) async fn txn(
    call: &Call,
    view: &ReadView,
    request: &TxnRequest,
    header: impl Fn(i64) -> ResponseHeader,
) -> Result<Response<TxnResponse>, EtcdError> {
    let effort = effort(request).unwrap_or_else(|| compare_effort(request));
    let read = |memory: &mut Allowance| {
        let mut response = view.txn_within(request, memory)?;
        response.header = response.header.map(|read_at| header(read_at.revision));
        Ok(response)
    };
    let mut ranges = ranges_of(&request.success).chain(ranges_of(&request.failure));
    if !call.is_from_client() || !ranges.all(is_listable) {
        return call.read(effort, view.memory().response_max(), read).await;
    }
    // With comparisons, it is unknown which ranges will be read.
    let first_range = ranges_of(&request.success).next();
    let certain = first_range.filter(|_| request.compare.is_empty());
    if certain.is_none_or(|range| view.estimate_bytes(range) <= call.inline_bytes_max())
        && let Attempt::Finished(response) = call.read_inline(effort, read).await
    {
        return response;
    }
    let respond = |succeeded, listing: Listing| {
        let header = header(listing.revision());
        listing::txn_response(listing, header, succeeded)
    };
    listing::serve(call, || view.list_txn(request), respond).await
}

/// Reserves the memory for the values that a write will return, by reading them with `read`. Any
/// error other than a lack of memory is ignored, because applying the write reports it.
pub(super) async fn reserve_for_write(
    call: &Call,
    view: &ReadView,
    effort: Effort,
    read: impl Fn(&mut Allowance) -> Result<(), EtcdError>,
) -> Result<Option<OwnedSemaphorePermit>, EtcdError> {
    // Without a memory limit, the memory for single keys is reserved after the write. That saves
    // the usual transaction a read.
    if effort == Effort::Point && view.memory().limit().is_none() {
        return Ok(None);
    }
    let count = |memory: &mut Allowance| {
        let _ = read(memory);
        Ok(())
    };
    let max_bytes = view.memory().half_response_max();
    let mut counted = call.read(effort, max_bytes, count).await?;
    // The write may wait for long, so the memory of the read returns to the budget now.
    match Reserved::take(counted.extensions_mut()).map(|memory| memory.bytes()) {
        // Boxed, so that the futures of other writes stay small.
        Some(bytes) => Box::pin(call.admit_returned_values(bytes)).await,
        None => Ok(None),
    }
}

/// The effort of reading what a transaction compares and returns; `None` if it returns no value.
pub(super) fn effort(request: &TxnRequest) -> Option<Effort> {
    let operations = request.success.iter().chain(&request.failure);
    let efforts = operations.filter_map(|op| match op.request.as_ref()? {
        Request::RequestRange(range) => Some(Effort::of_range(&range.range_end)),
        Request::RequestDeleteRange(delete) => {
            delete.prev_kv.then(|| Effort::of_range(&delete.range_end))
        }
        Request::RequestPut(put) => put.prev_kv.then_some(Effort::Point),
        Request::RequestTxn(nested) => effort(nested).map(|effort| effort.max(Effort::Range)),
    });
    let mut most = efforts.clone().max()?;
    if efforts.count() > POINT_READS_MAX {
        most = most.max(Effort::Range);
    }
    Some(most.max(compare_effort(request)))
}

fn compare_effort(request: &TxnRequest) -> Effort {
    let is_point = request
        .compare
        .iter()
        .all(|compare| compare.range_end.is_empty());
    if is_point {
        Effort::Point
    } else {
        Effort::Scan
    }
}
