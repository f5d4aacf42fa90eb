//! Validates `spec.etcd.users`. The list is no pod setting, because it reaches running nodes with
//! every view.

use std::collections::BTreeSet;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use standby_api::{Client, EtcdUser, Interface, Metadata, StandbyClusterSpec};

use super::certificates::is_dns_name;
use super::groups::member_of;
use super::interface::leaves_compaction_to_clients;
use super::invalid::Invalid;
use super::metadata;

const FIELD: &str = "spec.etcd.users";
/// The list travels with every view, so it must delay no failover, nor fill a session's send buffer.
const LIST_BYTES_MAX: usize = 24 << 10;

/// The declared users.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Users {
    /// A hash of the list, which nodes report once it is in effect. Never zero.
    pub id: u64,
    /// The names and permissions. `read_write` includes the prefix of a kube-apiserver.
    pub list: Vec<EtcdUser>,
    /// The Secret of each user.
    pub secrets: Vec<UserSecret>,
    /// Whether `tls.clientCASecret` is set.
    pub has_other_clients: bool,
}

/// The Secret with a user's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserSecret {
    /// The user's name.
    pub user: String,
    /// The Secret's name.
    pub name: String,
    /// Its additional labels and annotations.
    pub metadata: Metadata,
}

impl UserSecret {
    /// The name of the Secret of `user`, unless the spec gives another.
    #[must_use]
    pub fn default_name(cluster: &str, user: &str) -> String {
        format!("{cluster}-user-{user}")
    }
}

impl Users {
    /// The permissions of `given`, without Secrets, or its size in bytes if that is too large.
    pub(crate) fn of(given: &[EtcdUser]) -> Result<Self, usize> {
        let permissions = given.iter().map(|user| EtcdUser {
            certificate_version: None,
            secret: None,
            ..user.clone()
        });
        let mut list = Vec::from_iter(permissions);
        let json = serde_json::to_vec(&list).expect("strings always serialize");
        if json.len() > LIST_BYTES_MAX {
            return Err(json.len());
        }
        for user in &mut list {
            // Without the slash, /red would also open the keys of /red2.
            let own = user.kube_apiserver_prefix.iter();
            let own = own.map(|prefix| format!("{}/", prefix.trim_end_matches('/')));
            user.read_write.extend(own);
        }
        let digest = Sha256::digest(json);
        Ok(Self {
            id: u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes")) | 1,
            list,
            ..Self::default()
        })
    }

    /// Each pair of users that can use a common key, in both orders.
    pub(crate) fn overlaps(&self) -> BTreeSet<(&str, &str)> {
        let prefixes = self.list.iter().flat_map(|user| {
            let all = user.read.iter().chain(&user.read_write);
            all.map(|prefix| (prefix.as_str(), user.name.as_str()))
        });
        let prefixes = BTreeSet::from_iter(prefixes);
        let mut pairs = BTreeSet::new();
        for &(prefix, user) in &prefixes {
            let within = prefixes.range((prefix, user)..);
            let within = within.take_while(|(longer, _)| longer.starts_with(prefix));
            for &(_, other) in within.filter(|(_, other)| *other != user) {
                pairs.extend([(user, other), (other, user)]);
            }
        }
        pairs
    }
}

/// The users of `cluster`, unless the field is absent or invalid.
pub(super) fn validate(
    cluster: &str,
    spec: &StandbyClusterSpec,
    errors: &mut Vec<Invalid>,
) -> Option<Arc<Users>> {
    let etcd = &spec.etcd;
    if etcd.tenant_quota.is_some() && etcd.auth.is_none() && etcd.users.is_none() {
        let problem = "needs etcd.auth or etcd.users, which tell tenants apart";
        errors.push(Invalid::field("spec.etcd.tenantQuota", problem));
    }
    let given = etcd.users.as_deref()?;
    let errors_before = errors.len();
    let mut reject = |problem: String| errors.push(Invalid::field(FIELD, problem));
    if spec.interface != Interface::Etcd {
        reject("needs spec.interface: Etcd".into());
    }
    if !given.is_empty() && spec.tls.client != Client::Mutual {
        reject("needs spec.tls.client: Mutual".into());
    }
    let too_large = |bytes| format!("must be at most {LIST_BYTES_MAX} bytes of JSON, was {bytes}");
    let mut users = Users::of(given)
        .map_err(|bytes| reject(too_large(bytes)))
        .ok()?;
    for (at, user) in users.list.iter().enumerate() {
        let name = &user.name;
        // The Secret of a name that ends in -tls could be that of a group's node.
        if !is_dns_name(name) || name.contains('.') || name == "root" || name.ends_with("-tls") {
            reject(format!(
                "needs names that are DNS labels, are not root and do not end in -tls, was {name:?}"
            ));
        } else if given[..at].iter().any(|other| other.name == *name) {
            reject(format!("lists {name} twice"));
        }
        let prefixes = || user.read.iter().chain(&user.read_write);
        if prefixes().any(String::is_empty) || user.kube_apiserver_prefix.as_deref() == Some("") {
            reject(format!("gives {name} an empty prefix"));
        }
        if let Some(prefix) = prefixes().find(|prefix| prefix.contains('*')) {
            reject(format!(
                "gives {name} the prefix {prefix:?}, but * is no wildcard: a prefix already covers \
                 all keys that begin with it"
            ));
        }
        if user.kube_apiserver_prefix.is_some() && leaves_compaction_to_clients(etcd) {
            reject(format!(
                "needs an etcd.autoCompactionRetention above 0s, because {name} does not compact the store"
            ));
        }
    }
    users.secrets = secrets(cluster, given, errors);
    users.has_other_clients = spec.tls.client_ca_secret.is_some();
    (errors.len() == errors_before).then(|| Arc::new(users))
}

fn secrets(cluster: &str, users: &[EtcdUser], errors: &mut Vec<Invalid>) -> Vec<UserSecret> {
    let mut secrets = Vec::<UserSecret>::new();
    for EtcdUser { name, secret, .. } in users {
        let field = format!("{FIELD}[{name}].secret");
        let given = secret.clone().unwrap_or_default();
        let is_reserved = |name: &str| !is_dns_name(name) || is_operators(cluster, name);
        if let Some(reserved) = given.name.as_deref().filter(|name| is_reserved(name)) {
            let problem = format!(
                "must be a DNS name that the operator uses for no other Secret, was {reserved:?}"
            );
            errors.push(Invalid::field(format!("{field}.name"), problem));
        }
        let metadata = Metadata {
            labels: given.labels,
            annotations: given.annotations,
        };
        let secret = UserSecret {
            user: name.clone(),
            name: (given.name).unwrap_or_else(|| UserSecret::default_name(cluster, name)),
            metadata: metadata::additional(&field, metadata, errors),
        };
        let is_same = |other: &&UserSecret| other.name == secret.name && other.user != *name;
        if let Some(other) = secrets.iter().find(is_same) {
            let problem = format!("gives {} and {name} the Secret {}", other.user, other.name);
            errors.push(Invalid::field(FIELD, problem));
        }
        secrets.push(secret);
    }
    secrets
}

/// Whether `cluster` has, or may get, a Secret with this name for another holder than a user.
fn is_operators(cluster: &str, secret: &str) -> bool {
    let Some(rest) = secret
        .strip_prefix(cluster)
        .and_then(|rest| rest.strip_prefix('-'))
    else {
        return false;
    };
    let is_holder = |holder: &str| {
        ["client", "operator", "backup", "mirror"].contains(&holder)
            || holder.parse::<u32>().is_ok()
            || member_of(cluster, &format!("{cluster}-{holder}")).is_some()
    };
    ["ca", "feed-ca"].contains(&rest)
        || rest.starts_with("site-")
        || rest.strip_suffix("-tls").is_some_and(is_holder)
}
