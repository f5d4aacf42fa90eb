//! The Election service. The head of a [`Queue`] is the leader.

use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;
use tonic::{Code, Request, Response, Status};

use super::queue::{Caller, Queue, QueueService, Ticket, Waiter, first_key, revision_of};
use crate::call::Reserved;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse};
use crate::pb::v3electionpb::election_server::Election;
use crate::pb::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";

fn ticket(leader: Option<LeaderKey>) -> Result<Ticket, Status> {
    let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
    Ok(Ticket {
        key: leader.key,
        created: leader.rev,
        lease: leader.lease,
    })
}

type Leaders = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

#[tonic::async_trait]
impl Election for QueueService {
    type ObserveStream = Leaders;

    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let waiter = Waiter {
            queue: caller.queue(&request.name)?,
            lease: request.lease,
            value: Some(request.value),
            lost: NOT_LEADER,
        };
        let (ticket, header) = caller.acquire(waiter).await?;
        let leader = Some(LeaderKey {
            name: request.name,
            key: ticket.key,
            rev: ticket.created,
            lease: ticket.lease,
        });
        Ok(Response::new(CampaignResponse { header, leader }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let mut ticket = ticket(request.leader)?;
        ticket.lease = caller.lease_or_new(ticket.lease).await?;
        let response = caller.update(&ticket, request.value).await?;
        if !response.succeeded {
            return Err(Status::unknown(NOT_LEADER));
        }
        let header = response.header;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let queue = caller.queue(&request.name)?;
        let mut head = caller.range(queue.head()).await?;
        let kv = head.get_mut().kvs.pop();
        let kv = kv.ok_or_else(|| Status::unknown(NO_LEADER))?;
        Ok(head.map(|head| LeaderResponse {
            header: head.header,
            kv: Some(kv),
        }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> Result<Response<Leaders>, Status> {
        let (caller, request) = Caller::of(self, request);
        let queue = caller.queue(&request.name)?;
        let mut first = caller.range(queue.head()).await?;
        // A response with memory has its first message encoded at once, which needs a leader.
        let has_leader = !first.get_ref().kvs.is_empty();
        let memory = Reserved::take(first.extensions_mut()).filter(|_| has_leader);
        let observer = Observer {
            caller,
            queue,
            seen: revision_of(first.get_ref().header),
            first: Some(first),
            leader: None,
            sent: None,
        };
        let leaders = futures::stream::try_unfold(observer, async |mut observer| {
            let leader = observer.next().await?;
            Ok(Some((leader, observer)))
        });
        let leaders: Leaders = Box::pin(leaders);
        Ok(Reserved::attach(Response::new(leaders), memory))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let (caller, request) = Caller::of(self, request);
        let header = caller.leave(&ticket(request.leader)?).await?.header;
        Ok(Response::new(ResignResponse { header }))
    }
}

/// Reads the leader at each revision that may have changed it.
struct Observer {
    caller: Caller,
    queue: Queue,
    /// The last revision read.
    seen: i64,
    /// The head when the call began, until it is handled.
    first: Option<Response<RangeResponse>>,
    /// The leader's key at `seen`. Later candidates queue behind it, so only its own change matters.
    leader: Option<Bytes>,
    /// The create and mod revisions of the last leader sent.
    sent: Option<(i64, i64)>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Status> {
        loop {
            let mut head = match self.first.take() {
                Some(first) => first,
                None => self.next_head().await?,
            };
            let memory = Reserved::take(head.extensions_mut());
            let mut head = head.into_inner();
            self.leader = first_key(&head);
            let Some(kv) = head.kvs.pop() else { continue };
            let version = (kv.create_revision, kv.mod_revision);
            if self.sent.replace(version) != Some(version) {
                let mut header = head.header.unwrap_or_default();
                header.revision = self.seen;
                if let Some(memory) = memory {
                    self.caller.hold_for_next_message(memory);
                }
                return Ok(LeaderResponse {
                    header: Some(header),
                    kv: Some(kv),
                });
            }
        }
    }

    async fn next_head(&mut self) -> Result<Response<RangeResponse>, Status> {
        loop {
            let (key, end) = match &self.leader {
                Some(leader) => (leader, &Bytes::new()),
                None => (&self.queue.start, &self.queue.end),
            };
            self.seen = self.caller.await_change(key, end, self.seen).await?;
            let request = RangeRequest {
                revision: self.seen,
                ..self.queue.head()
            };
            match self.caller.range(request).await {
                // A compaction passed the revision, so the next change is the current state.
                Err(status) if status.code() == Code::OutOfRange => {}
                head => return head,
            }
        }
    }
}
