//! Runs the same scenarios of locks, elections and alarms on both servers, and compares what their
//! clients see.

use std::fmt::Debug;
use std::time::Duration;

use standby_etcd::pb::etcdserverpb::alarm_request::AlarmAction;
use standby_etcd::pb::etcdserverpb::kv_client::KvClient;
use standby_etcd::pb::etcdserverpb::lease_client::LeaseClient;
use standby_etcd::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use standby_etcd::pb::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest,
};
use standby_etcd::pb::v3electionpb::election_client::ElectionClient;
use standby_etcd::pb::v3electionpb::{
    CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest,
};
use standby_etcd::pb::v3lockpb::lock_client::LockClient;
use standby_etcd::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use standby_interface::Role;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::fresh;
use super::op::{Delete, Op, Put, Range};
use super::watch_stream::WAIT_LIMIT;
use crate::support::LocalServer;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LEASES: [i64; 4] = [1, 0x2b, -3, 4];

type Reply<T> = Result<Response<T>, Status>;

/// One server's connection, and what its clients saw.
struct Scenario {
    channel: Channel,
    seen: Vec<String>,
}

impl Scenario {
    async fn start(url: &str) -> Self {
        let endpoint = Channel::from_shared(url.to_owned()).expect("valid URL");
        let channel = endpoint.connect().await.expect("connect to the server");
        for id in LEASES {
            let mut leases = LeaseClient::new(channel.clone());
            let granted = leases.lease_grant(LeaseGrantRequest { id, ttl: 900 }).await;
            granted.expect("grant a lease");
        }
        let seen = Vec::new();
        Self { channel, seen }
    }

    /// Records the error of a reply, or a part of its message.
    fn see<T, P: Debug>(&mut self, reply: Reply<T>, part: impl FnOnce(T) -> P) -> Option<P> {
        let reply = reply.map(|response| part(response.into_inner()));
        self.seen.push(match &reply {
            Ok(part) => format!("{part:?}"),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        });
        reply.ok()
    }

    /// Waits until the queue `q` has `count` keys.
    async fn until_queued(&self, count: i64) {
        let mut kv = KvClient::new(self.channel.clone());
        let queue = RangeRequest {
            key: "q/".into(),
            range_end: "q0".into(),
            ..RangeRequest::default()
        };
        let queued = async {
            while kv.range(queue.clone()).await.expect("read").get_ref().count != count {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let queued = timeout(WAIT_LIMIT, queued).await;
        queued.unwrap_or_else(|_| panic!("the queue never had {count} keys: {:?}", self.seen));
    }

    fn lock(&self, lease: i64) -> JoinHandle<Reply<LockResponse>> {
        let mut locks = LockClient::new(self.channel.clone());
        let name = "q".into();
        tokio::spawn(async move { locks.lock(LockRequest { name, lease }).await })
    }

    async fn see_lock(&mut self, call: JoinHandle<Reply<LockResponse>>) {
        let reply = finished(call).await;
        self.see(reply, |lock| {
            (lock.key, lock.header.map(|header| header.revision))
        });
    }

    async fn unlock(&mut self, key: &'static str) {
        let mut locks = LockClient::new(self.channel.clone());
        let reply = locks.unlock(UnlockRequest { key: key.into() }).await;
        self.see(reply, |unlocked| {
            unlocked.header.map(|header| header.revision)
        });
    }

    async fn revoke(&self, id: i64) {
        let mut leases = LeaseClient::new(self.channel.clone());
        let revoked = leases.lease_revoke(LeaseRevokeRequest { id }).await;
        revoked.expect("revoke a lease");
    }
}

async fn finished<T>(call: JoinHandle<T>) -> T {
    let joined = timeout(WAIT_LIMIT, call).await.expect("the call returns");
    joined.expect("the call does not panic")
}

async fn locks(url: &str) -> Vec<String> {
    let mut scenario = Scenario::start(url).await;
    for lease in [99, 1, 1] {
        scenario.see_lock(scenario.lock(lease)).await;
    }
    let canceled = scenario.lock(0x2b);
    scenario.until_queued(2).await;
    let second = scenario.lock(-3);
    scenario.until_queued(3).await;
    let expired = scenario.lock(4);
    scenario.until_queued(4).await;
    canceled.abort();
    scenario.revoke(4).await;
    scenario.until_queued(2).await;
    assert!(!second.is_finished(), "two clients hold the lock");
    scenario.unlock("q/1").await;
    scenario.see_lock(second).await;
    scenario.revoke(-3).await;
    scenario.see_lock(expired).await;
    for key in ["q/1", ""] {
        scenario.unlock(key).await;
    }
    // The server chooses the lease, and so the key.
    let reply = finished(scenario.lock(0)).await;
    scenario.see(reply, |lock| lock.key.starts_with(b"q/"));
    scenario.seen
}

async fn elections(url: &str) -> Vec<String> {
    let mut scenario = Scenario::start(url).await;
    let mut client = ElectionClient::new(scenario.channel.clone());
    let name = || LeaderRequest { name: "q".into() };
    let candidate = client.clone();
    let campaign = |lease, value: &'static str| {
        let mut client = candidate.clone();
        let name = "q".into();
        let value = value.into();
        tokio::spawn(async move {
            client
                .campaign(CampaignRequest { name, lease, value })
                .await
        })
    };
    let proclaim = |leader, value: &'static str| ProclaimRequest {
        leader,
        value: value.into(),
    };
    scenario.see(client.leader(name()).await, |leader| leader.kv);
    let first = scenario.see(finished(campaign(1, "a")).await, |won| won.leader);
    let first = first.expect("the first candidate wins");
    let mut leaders = client.observe(name()).await.expect("observe").into_inner();
    let mut observed = vec![leaders.message().await.expect("receive a leader")];
    let second = campaign(0x2b, "x");
    scenario.until_queued(2).await;
    scenario.see(client.proclaim(proclaim(first.clone(), "b")).await, drop);
    scenario.see(finished(campaign(1, "c")).await, |won| won.leader);
    scenario.see(client.leader(name()).await, |leader| leader.kv);
    assert!(!second.is_finished(), "the election has two leaders");
    for leader in [first.clone(), first.clone(), None] {
        let reply = client.resign(ResignRequest { leader }).await;
        scenario.see(reply, |resigned| {
            resigned.header.map(|header| header.revision)
        });
    }
    scenario.see(finished(second).await, |won| won.leader);
    for leader in [first, None] {
        scenario.see(client.proclaim(proclaim(leader, "d")).await, drop);
    }
    for _ in 0..3 {
        let leader = timeout(WAIT_LIMIT, leaders.message()).await;
        observed.push(leader.expect("a leader arrives").expect("receive a leader"));
    }
    let observed = observed.into_iter().flatten();
    let observed = observed.map(|leader| format!("{:?}", leader.kv));
    scenario.seen.extend(observed);
    scenario.seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_match_etcd() {
    let servers = fresh().await;
    let real = locks(&servers.real.urls[0]).await;
    assert_eq!(locks(&servers.ours.url).await, real);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elections_match_etcd() {
    let servers = fresh().await;
    let real = elections(&servers.real.urls[0]).await;
    assert_eq!(elections(&servers.ours.url).await, real);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_keeps_its_place_through_a_change_of_primary() {
    let server = LocalServer::start().await;
    let mut scenario = Scenario::start(&server.url).await;
    scenario.see_lock(scenario.lock(1)).await;
    let interrupted = scenario.lock(4);
    scenario.until_queued(2).await;
    server.replication.set_role(Role::Follower, true);
    let code = finished(interrupted).await.unwrap_err().code();
    assert!([Code::Unavailable, Code::FailedPrecondition].contains(&code));
    server.replication.set_role(Role::Primary, true);
    let later = scenario.lock(0x2b);
    scenario.until_queued(3).await;
    let retried = scenario.lock(4);
    scenario.unlock("q/1").await;
    assert_eq!(finished(retried).await.unwrap().get_ref().key, "q/4");
    assert!(!later.is_finished());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canceled_call_does_not_release_the_lock_of_its_retry() {
    let server = LocalServer::start().await;
    let mut scenario = Scenario::start(&server.url).await;
    for _ in 0..20 {
        finished(scenario.lock(1)).await.unwrap();
        let canceled = scenario.lock(4);
        scenario.until_queued(2).await;
        let retried = scenario.lock(4);
        scenario.until_queued(2).await;
        canceled.abort();
        scenario.unlock("q/1").await;
        finished(retried).await.unwrap();
        scenario.until_queued(1).await;
        scenario.unlock("q/4").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alarms_match_etcd() {
    use AlarmAction::{Activate, Deactivate, Get};
    use AlarmType::{Corrupt, Nospace};
    let mut servers = fresh().await;
    for (action, member_id, alarm) in [
        (Activate, 1, AlarmType::None),
        (Activate, 1, Nospace),
        (Activate, 1, Nospace),
        (Activate, 2, Corrupt),
        (Get, 0, Corrupt),
        (Deactivate, 1, Corrupt),
        (Deactivate, 2, Corrupt),
        (Get, 0, AlarmType::None),
        (Deactivate, 1, Nospace),
    ] {
        let request = AlarmRequest {
            action: action.into(),
            member_id,
            alarm: alarm.into(),
        };
        let mut alarms = Vec::new();
        for url in [&servers.real.urls[0], &servers.ours.url] {
            let mut client = MaintenanceClient::connect(url.clone()).await.unwrap();
            alarms.push(client.alarm(request).await.unwrap().into_inner().alarms);
        }
        assert_eq!(alarms[0], alarms[1], "{request:?}");
        let key = || "a".to_owned();
        for op in [
            Op::Put(Put {
                key: key(),
                ..Put::default()
            }),
            Op::Range(Range {
                key: key(),
                ..Range::default()
            }),
            Op::Delete(Delete {
                key: key(),
                ..Delete::default()
            }),
            Op::Grant {
                ttl_s: 900,
                lease: 1,
            },
            Op::Revoke { lease: 1 },
        ] {
            if let Err(difference) = servers.pair.step(&op).await {
                panic!("{} after {request:?}: {}", op.line(), difference.0);
            }
        }
    }
}
