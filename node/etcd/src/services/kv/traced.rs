//! Notes the keys and the results of KV calls in their traces.

use prost::Message;
use tonic::{Request, Response, Status};

use crate::call::Call;
use crate::listing::ListingBody;
use crate::pb::etcdserverpb::kv_server::Kv;
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, request_op,
};
use crate::trace::{Answer, Deletions, TxnStep, deleted_at};

type Reply<T> = Result<Response<T>, Status>;
/// A request's `key` and `range_end`.
type Range<'a> = (&'a [u8], &'a [u8]);

/// A KV service whose calls are traced.
pub(crate) struct Traced<K>(pub K);

/// A request with one response.
trait Unary: Message {
    type Response: Message;

    fn range(&self) -> Option<Range<'_>>;

    fn answer(response: &Self::Response) -> Answer;

    fn find_deletions(&self, _found: &mut Deletions<'_>) {}

    /// The keys that the deletion at `path` removed.
    fn deleted(response: &Self::Response, _path: &[TxnStep]) -> Option<i64> {
        Self::answer(response).count
    }
}

fn answer(header: Option<ResponseHeader>, count: Option<i64>) -> Answer {
    let revision = header.map(|header| header.revision);
    Answer { count, revision }
}

impl Unary for RangeRequest {
    type Response = RangeResponse;

    fn range(&self) -> Option<Range<'_>> {
        Some((&self.key, &self.range_end))
    }

    fn answer(response: &RangeResponse) -> Answer {
        answer(response.header, response.kvs.len().try_into().ok())
    }
}

impl Unary for PutRequest {
    type Response = PutResponse;

    fn range(&self) -> Option<Range<'_>> {
        Some((&self.key, &[]))
    }

    fn answer(response: &PutResponse) -> Answer {
        answer(response.header, None)
    }
}

impl Unary for DeleteRangeRequest {
    type Response = DeleteRangeResponse;

    fn range(&self) -> Option<Range<'_>> {
        Some((&self.key, &self.range_end))
    }

    fn answer(response: &DeleteRangeResponse) -> Answer {
        answer(response.header, Some(response.deleted))
    }

    fn find_deletions(&self, found: &mut Deletions<'_>) {
        found.add(self, None);
    }
}

impl Unary for TxnRequest {
    type Response = TxnResponse;

    /// That of its first operation, or else of its first comparison.
    fn range(&self) -> Option<Range<'_>> {
        let mut ops = self.success.iter().chain(&self.failure);
        let first = ops.find_map(|op| match op.request.as_ref()? {
            request_op::Request::RequestRange(range) => range.range(),
            request_op::Request::RequestPut(put) => put.range(),
            request_op::Request::RequestDeleteRange(delete) => delete.range(),
            request_op::Request::RequestTxn(nested) => nested.range(),
        });
        first.or_else(|| {
            let compare = self.compare.first()?;
            Some((&compare.key[..], &compare.range_end[..]))
        })
    }

    fn answer(response: &TxnResponse) -> Answer {
        answer(response.header, None)
    }

    fn find_deletions(&self, found: &mut Deletions<'_>) {
        found.add_txn(self, None);
    }

    fn deleted(response: &TxnResponse, path: &[TxnStep]) -> Option<i64> {
        deleted_at(response, path)
    }
}

async fn traced<Q: Unary, F>(
    request: Request<Q>,
    serve: impl FnOnce(Request<Q>) -> F,
) -> Reply<Q::Response>
where
    F: Future<Output = Reply<Q::Response>>,
{
    let call = request.extensions().get::<Call>().cloned();
    let Some(trace) = call.as_ref().and_then(Call::trace) else {
        return serve(request).await;
    };
    let message = request.get_ref();
    let mut deletions = Deletions::new(trace);
    if let Some((key, range_end)) = message.range() {
        trace.note_range(key, range_end);
    }
    trace.note_request_size(|| message.encoded_len());
    message.find_deletions(&mut deletions);
    let reply = serve(request).await;
    match &reply {
        Ok(response) => {
            let message = response.get_ref();
            let listed = response.extensions().get::<ListingBody>();
            let mut answer = Q::answer(message);
            deletions.applied(answer.revision, |path| Q::deleted(message, path));
            let sections = listed.map_or(&[][..], |body| body.listing.sections());
            // The message of a listing is only its outline.
            if let (Some(count), [section]) = (&mut answer.count, sections) {
                *count = section.keys.try_into().unwrap_or(i64::MAX);
            }
            trace.note_response(answer, || {
                let kvs_bytes: usize = sections.iter().map(|section| section.kvs_bytes).sum();
                message.encoded_len() + kvs_bytes
            });
        }
        Err(status) => deletions.failed(status),
    }
    reply
}

#[tonic::async_trait]
impl<K: Kv> Kv for Traced<K> {
    type RangeStreamStream = K::RangeStreamStream;

    async fn range(&self, request: Request<RangeRequest>) -> Reply<RangeResponse> {
        traced(request, |request| self.0.range(request)).await
    }

    async fn range_stream(&self, request: Request<RangeRequest>) -> Reply<K::RangeStreamStream> {
        if let Some(trace) = Call::trace_of(request.extensions()) {
            let range = request.get_ref();
            trace.note_range(&range.key, &range.range_end);
        }
        self.0.range_stream(request).await
    }

    async fn put(&self, request: Request<PutRequest>) -> Reply<PutResponse> {
        traced(request, |request| self.0.put(request)).await
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Reply<DeleteRangeResponse> {
        traced(request, |request| self.0.delete_range(request)).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Reply<TxnResponse> {
        traced(request, |request| self.0.txn(request)).await
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Reply<CompactionResponse> {
        self.0.compact(request).await
    }
}
