//! The gateway's paths, and the gRPC methods that they stand for.

use std::collections::HashMap;
use std::sync::Arc;

use http::Uri;
use prost_reflect::{DescriptorPool, MessageDescriptor};

/// For each service, its paths after the version and their methods. `RangeStream` has none in etcd.
const PATHS: &[(&str, &[(&str, &str)])] = &[
    (
        "etcdserverpb.KV",
        &[
            ("kv/range", "Range"),
            ("kv/put", "Put"),
            ("kv/deleterange", "DeleteRange"),
            ("kv/txn", "Txn"),
            ("kv/compaction", "Compact"),
        ],
    ),
    ("etcdserverpb.Watch", &[("watch", "Watch")]),
    (
        "etcdserverpb.Lease",
        &[
            ("lease/grant", "LeaseGrant"),
            ("lease/revoke", "LeaseRevoke"),
            ("lease/keepalive", "LeaseKeepAlive"),
            ("lease/timetolive", "LeaseTimeToLive"),
            ("lease/leases", "LeaseLeases"),
            ("kv/lease/revoke", "LeaseRevoke"),
            ("kv/lease/timetolive", "LeaseTimeToLive"),
            ("kv/lease/leases", "LeaseLeases"),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("cluster/member/add", "MemberAdd"),
            ("cluster/member/remove", "MemberRemove"),
            ("cluster/member/update", "MemberUpdate"),
            ("cluster/member/list", "MemberList"),
            ("cluster/member/promote", "MemberPromote"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("maintenance/alarm", "Alarm"),
            ("maintenance/status", "Status"),
            ("maintenance/defragment", "Defragment"),
            ("maintenance/hash", "Hash"),
            ("maintenance/hashkv", "HashKV"),
            ("maintenance/snapshot", "Snapshot"),
            ("maintenance/transfer-leadership", "MoveLeader"),
            ("maintenance/downgrade", "Downgrade"),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("auth/enable", "AuthEnable"),
            ("auth/disable", "AuthDisable"),
            ("auth/status", "AuthStatus"),
            ("auth/authenticate", "Authenticate"),
            ("auth/user/add", "UserAdd"),
            ("auth/user/get", "UserGet"),
            ("auth/user/list", "UserList"),
            ("auth/user/delete", "UserDelete"),
            ("auth/user/changepw", "UserChangePassword"),
            ("auth/user/grant", "UserGrantRole"),
            ("auth/user/revoke", "UserRevokeRole"),
            ("auth/role/add", "RoleAdd"),
            ("auth/role/get", "RoleGet"),
            ("auth/role/list", "RoleList"),
            ("auth/role/delete", "RoleDelete"),
            ("auth/role/grant", "RoleGrantPermission"),
            ("auth/role/revoke", "RoleRevokePermission"),
        ],
    ),
    (
        "v3lockpb.Lock",
        &[("lock/lock", "Lock"), ("lock/unlock", "Unlock")],
    ),
    (
        "v3electionpb.Election",
        &[
            ("election/campaign", "Campaign"),
            ("election/proclaim", "Proclaim"),
            ("election/leader", "Leader"),
            ("election/observe", "Observe"),
            ("election/resign", "Resign"),
        ],
    ),
];

/// A gRPC method.
pub(super) struct Route {
    /// Absolute, as a forwarded call needs it.
    pub(super) uri: Uri,
    pub(super) request: MessageDescriptor,
    pub(super) response: MessageDescriptor,
    pub(super) streams_requests: bool,
    pub(super) streams_responses: bool,
    /// Whether it only reads, and its response grows with the data.
    pub(super) is_large_read: bool,
}

/// The gateway's methods.
pub(super) struct Routes {
    by_path: HashMap<&'static str, Arc<Route>>,
    /// The message of a listing's records.
    pub(super) key_value: MessageDescriptor,
}

impl Routes {
    pub(super) fn new() -> Self {
        let pool = DescriptorPool::decode(crate::pb::DESCRIPTORS);
        let pool = pool.expect("the build writes valid descriptors");
        let mut routes = HashMap::new();
        for (service_name, paths) in PATHS {
            let service = pool.get_service_by_name(service_name);
            let service = service.expect("each listed service is in the descriptors");
            for (path, name) in *paths {
                let method = service.methods().find(|method| method.name() == *name);
                let method = method.expect("each listed method is in its service");
                let uri = format!("http://localhost/{service_name}/{name}").parse();
                let route = Route {
                    uri: uri.expect("names are valid in a path"),
                    request: method.input(),
                    response: method.output(),
                    streams_requests: method.is_client_streaming(),
                    streams_responses: method.is_server_streaming(),
                    is_large_read: matches!(*name, "Range" | "LeaseTimeToLive" | "LeaseLeases"),
                };
                routes.insert(*path, Arc::new(route));
            }
        }
        let key_value = pool.get_message_by_name("mvccpb.KeyValue");
        Self {
            by_path: routes,
            key_value: key_value.expect("`KeyValue` is in the descriptors"),
        }
    }

    pub(super) fn find(&self, path: &str) -> Option<&Arc<Route>> {
        self.by_path.get(without_version(path)?)
    }
}

/// What follows the version in one of the gateway's paths, such as `kv/put`.
pub(crate) fn without_version(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))
}

#[cfg(test)]
mod tests;
