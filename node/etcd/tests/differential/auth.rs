//! Runs the same random auth changes, and requests by random users, against etcd and Standby.

use std::collections::HashMap;
use std::fmt::Debug;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use standby_etcd::pb::authpb::{Permission, UserAddOptions};
use standby_etcd::pb::etcdserverpb as pb;
use standby_etcd::pb::etcdserverpb::request_op::Request as Op;
use standby_etcd::pb::etcdserverpb::watch_request::RequestUnion;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::empty_etcd;
use crate::support::LocalServer;

const STEPS: u64 = 1_000;
/// The empty name makes requests without a token.
const USERS: [&str; 5] = ["root", "a", "b", "c", ""];
const ROLES: [&str; 5] = ["root", "r", "s", "t", ""];
const PASSWORDS: [&str; 2] = ["one", "two"];
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const ENDS: [&str; 7] = ["", "", "", "b", "d", "f", "\0"];
/// Each starts at another key, because etcd duplicates a permission that shares its key.
const GRANTS: [(&str, &str); 7] = [
    ("a", ""),
    ("b", "d"),
    ("d", "f"),
    ("e", "\0"),
    ("\0", "b"),
    ("z", "a"),
    ("", ""),
];

struct Server {
    grpc: Grpc<Channel>,
    tokens: HashMap<String, String>,
}

impl Server {
    async fn connect(url: &str) -> Self {
        let endpoint = Channel::from_shared(url.to_owned()).expect("valid URL");
        Self {
            grpc: Grpc::new(endpoint.connect().await.expect("connect to the server")),
            tokens: HashMap::from([("c".to_owned(), "wrong".to_owned())]),
        }
    }

    /// Returns the first response of any kind of call.
    async fn call<Q, A>(&mut self, user: &str, method: &str, message: Q) -> Result<A, Status>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        let mut request = Request::new(message);
        if let Some(token) = self.tokens.get(user) {
            let token = token.parse().expect("a token is ASCII");
            request.metadata_mut().insert("token", token);
        }
        let path = format!("/etcdserverpb.{method}").parse();
        let path = path.expect("a valid path");
        let codec = ProstCodec::<Q, A>::default();
        self.grpc.ready().await.expect("the channel is open");
        let responses = self.grpc.server_streaming(request, path, codec).await;
        let mut responses = responses?.into_inner();
        Ok(responses.message().await?.expect("a response or an error"))
    }
}

/// Renders a response without the numbers that differ between any two clusters.
fn render(response: Result<impl Debug, Status>) -> String {
    let mut text = match response {
        Ok(response) => format!("{response:?}"),
        Err(status) => return format!("{:?}: {}", status.code(), status.message()),
    };
    for field in ["cluster_id: ", "member_id: ", "raft_term: "] {
        let parts = text.split(field);
        text = parts
            .map(|part| part.trim_start_matches(char::is_numeric))
            .collect();
    }
    text
}

/// A response whose contents are not compared.
type Any = ();

struct Run {
    servers: [Server; 2],
    rng: StdRng,
    user: &'static str,
    steps: Vec<String>,
}

impl Run {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).expect("there are choices")
    }

    fn name(&mut self, names: &[&str]) -> String {
        self.pick(names).to_owned()
    }

    fn range(&mut self) -> (Bytes, Bytes) {
        let key = self.pick(&KEYS);
        let end = self.pick(&ENDS);
        let is_valid = key < end || end == "\0";
        (key.into(), if is_valid { end } else { "" }.into())
    }

    fn compare(&mut self, step: &str, [real, ours]: [String; 2]) {
        self.steps.push(format!("{:?} {step}: {real}", self.user));
        assert!(real == ours, "{}\nStandby: {ours}", self.steps.join("\n"));
    }

    async fn both<A>(
        &mut self,
        method: &str,
        request: impl prost::Message + Clone + Debug + 'static,
    ) where
        A: prost::Message + Default + Debug + 'static,
    {
        let [real, ours] = &mut self.servers;
        let real = real.call::<_, A>(self.user, method, request.clone()).await;
        let ours = ours.call::<_, A>(self.user, method, request.clone()).await;
        self.compare(&format!("{method} {request:?}"), [real, ours].map(render));
    }

    async fn log_in(&mut self, name: &str, password: &str) {
        let name = name.to_owned();
        let password = password.to_owned();
        let request = pb::AuthenticateRequest { name, password };
        let mut texts = [String::new(), String::new()];
        for (server, text) in self.servers.iter_mut().zip(&mut texts) {
            let response = server.call("", "Auth/Authenticate", request.clone()).await;
            *text = render(response.map(|response: pb::AuthenticateResponse| {
                server.tokens.insert(request.name.clone(), response.token);
            }));
        }
        self.compare(&format!("{request:?}"), texts);
    }

    async fn manage_users(&mut self) {
        let name = self.name(&USERS);
        let role = self.name(&ROLES);
        let password = self.name(&PASSWORDS);
        match self.rng.random_range(0..12) {
            0..3 => {
                let no_password = name != "root" && self.rng.random_ratio(1, 5);
                let request = pb::AuthUserAddRequest {
                    name,
                    password,
                    options: no_password.then_some(UserAddOptions { no_password }),
                    hashed_password: String::new(),
                };
                self.both::<Any>("Auth/UserAdd", request).await;
            }
            3 => {
                let request = pb::AuthUserDeleteRequest { name };
                self.both::<Any>("Auth/UserDelete", request).await;
            }
            4 => {
                let request = pb::AuthUserChangePasswordRequest {
                    name,
                    password,
                    hashed_password: String::new(),
                };
                self.both::<Any>("Auth/UserChangePassword", request).await;
            }
            5 => {
                let request = pb::AuthUserRevokeRoleRequest { name, role };
                self.both::<Any>("Auth/UserRevokeRole", request).await;
            }
            6 => {
                let request = pb::AuthUserGetRequest { name };
                (self.both::<pb::AuthUserGetResponse>("Auth/UserGet", request)).await;
                (self.both::<pb::AuthUserListResponse>("Auth/UserList", ())).await;
            }
            _ => {
                // Other users with the root role would rarely be refused.
                let role = match (name.as_str(), role.as_str()) {
                    ("root", _) => name.clone(),
                    ("a" | "b", "root") => "r".to_owned(),
                    _ => role,
                };
                let request = pb::AuthUserGrantRoleRequest { user: name, role };
                self.both::<Any>("Auth/UserGrantRole", request).await;
            }
        }
    }

    async fn manage_roles(&mut self) {
        let (role, (key, end)) = (self.name(&ROLES), self.pick(&GRANTS));
        let key = Bytes::from(key);
        let range_end = Bytes::from(end);
        match self.rng.random_range(0..24) {
            0..4 => {
                let request = pb::AuthRoleAddRequest { name: role };
                self.both::<Any>("Auth/RoleAdd", request).await;
            }
            4 => {
                let request = pb::AuthRoleDeleteRequest { role };
                self.both::<Any>("Auth/RoleDelete", request).await;
            }
            5..7 => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role,
                    key,
                    range_end,
                };
                self.both::<Any>("Auth/RoleRevokePermission", request).await;
            }
            7..10 => {
                let request = pb::AuthRoleGetRequest { role };
                (self.both::<pb::AuthRoleGetResponse>("Auth/RoleGet", request)).await;
                (self.both::<pb::AuthRoleListResponse>("Auth/RoleList", ())).await;
            }
            _ => {
                let perm = self.rng.random_ratio(19, 20).then(|| Permission {
                    perm_type: self.pick(&[0, 1, 2, 2]),
                    key,
                    range_end,
                });
                let request = pb::AuthRoleGrantPermissionRequest { name: role, perm };
                self.both::<Any>("Auth/RoleGrantPermission", request).await;
            }
        }
    }

    fn op(&mut self) -> Op {
        let ((key, range_end), prev_kv) = (self.range(), self.rng.random());
        match self.rng.random_range(0..6) {
            0..3 => Op::RequestPut(pb::PutRequest {
                key,
                prev_kv,
                lease: self.pick(&[0, 0, 1, 2]),
                ..pb::PutRequest::default()
            }),
            3 => Op::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                range_end,
                prev_kv,
            }),
            _ => Op::RequestRange(pb::RangeRequest {
                key,
                range_end,
                ..pb::RangeRequest::default()
            }),
        }
    }

    fn txn(&mut self, op: Op) -> pb::TxnRequest {
        let (key, range_end) = self.range();
        let compare = self.rng.random_bool(0.5).then(|| pb::Compare {
            key,
            range_end,
            ..pb::Compare::default()
        });
        let mut txn = pb::TxnRequest {
            compare: compare.into_iter().collect(),
            success: vec![pb::RequestOp { request: Some(op) }],
            failure: Vec::new(),
        };
        if self.rng.random() {
            std::mem::swap(&mut txn.success, &mut txn.failure);
        }
        txn
    }

    async fn use_keys(&mut self) {
        match (self.op(), self.rng.random_range(0..5)) {
            (mut op, depth @ (0 | 1)) => {
                if depth == 1 {
                    op = Op::RequestTxn(self.txn(op));
                }
                let request = self.txn(op);
                self.both::<pb::TxnResponse>("KV/Txn", request).await;
            }
            (Op::RequestPut(put), _) => self.both::<pb::PutResponse>("KV/Put", put).await,
            (Op::RequestDeleteRange(delete), _) => {
                (self.both::<pb::DeleteRangeResponse>("KV/DeleteRange", delete)).await;
            }
            (Op::RequestRange(range), 2) => {
                self.both::<Any>("KV/RangeStream", range.clone()).await;
                self.both::<pb::RangeResponse>("KV/Range", range).await;
            }
            _ => {
                let (key, range_end) = self.range();
                let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                    key,
                    range_end,
                    ..pb::WatchCreateRequest::default()
                }));
                let request = pb::WatchRequest { request_union };
                self.both::<pb::WatchResponse>("Watch/Watch", request).await;
            }
        }
    }

    async fn use_leases(&mut self) {
        let id = self.pick(&[1, 2]);
        match self.rng.random_range(0..8) {
            0..3 => {
                let request = pb::LeaseGrantRequest { id, ttl: 3_600 };
                self.both::<Any>("Lease/LeaseGrant", request).await;
            }
            3 => {
                let request = pb::LeaseRevokeRequest { id };
                self.both::<Any>("Lease/LeaseRevoke", request).await;
            }
            4..6 => {
                let request = pb::LeaseKeepAliveRequest { id };
                (self.both::<pb::LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", request)).await;
            }
            _ => {
                let keys = self.rng.random();
                let request = pb::LeaseTimeToLiveRequest { id, keys };
                self.both::<Any>("Lease/LeaseTimeToLive", request).await;
                self.both::<Any>("Lease/LeaseLeases", ()).await;
            }
        }
    }

    async fn step(&mut self) {
        let kind = self.rng.random_range(0..100);
        let as_root = kind < 32 && self.rng.random_ratio(4, 5);
        self.user = if as_root { "root" } else { self.pick(&USERS) };
        match kind {
            0 if self.rng.random_ratio(1, 4) => self.both::<Any>("Auth/AuthDisable", ()).await,
            0..4 => self.both::<Any>("Auth/AuthEnable", ()).await,
            4..18 => self.manage_users().await,
            18..32 => self.manage_roles().await,
            32..40 => {
                for password in PASSWORDS {
                    self.log_in(self.user, password).await;
                }
            }
            40..44 => {
                (self.both::<pb::AuthStatusResponse>("Auth/AuthStatus", ())).await;
                let request = pb::CompactionRequest {
                    revision: i64::MAX,
                    physical: false,
                };
                self.both::<Any>("KV/Compact", request).await;
                for method in ["Status", "Alarm", "Hash", "HashKV"] {
                    self.both::<Any>(&format!("Maintenance/{method}"), ()).await;
                }
                self.both::<Any>("Cluster/MemberList", ()).await;
            }
            44..58 => self.use_leases().await,
            _ => self.use_keys().await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_matches_etcd() {
    let ours = LocalServer::start().await;
    let real = empty_etcd().await;
    let mut run = Run {
        servers: [
            Server::connect(&real.urls[0]).await,
            Server::connect(&ours.url).await,
        ],
        rng: StdRng::seed_from_u64(super::number("STANDBY_DIFFERENTIAL_SEED", 1)),
        user: "",
        steps: Vec::new(),
    };
    for _ in 0..super::number("STANDBY_DIFFERENTIAL_STEPS", STEPS) {
        run.step().await;
    }
    let denied = |step: &&String| step.ends_with("permission denied");
    let denied = run.steps.iter().filter(denied).count();
    assert!(denied > run.steps.len() / 100, "only {denied} were denied");
}
