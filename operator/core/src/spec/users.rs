//! Validates `spec.etcd.users`. The list is no pod setting, because it reaches running nodes with
//! every view.
//!
//! Only an empty list removes the last user. Without the field the users are left alone, because an
//! older CRD hides it from the operator, as it does during a rollback.

use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use standby_api::{Client, EtcdUser, Interface, StandbyClusterSpec};

use super::certificates::is_dns_name;
use super::interface::leaves_compaction_to_clients;
use super::invalid::Invalid;

const FIELD: &str = "spec.etcd.users";
/// The list travels with every view, so it must delay no failover, nor fill a session's send buffer.
const LIST_BYTES_MAX: usize = 24 << 10;

/// The declared users.
#[derive(Debug, PartialEq, Eq)]
pub struct Users {
    /// A hash of the list, which nodes report once it is in effect. Never zero.
    pub id: u64,
    /// The users. `read_write` includes the prefix of a kube-apiserver.
    pub list: Vec<EtcdUser>,
    /// Whether `tls.clientCASecret` is set.
    pub has_other_clients: bool,
}

pub(super) fn validate(spec: &StandbyClusterSpec, errors: &mut Vec<Invalid>) -> Option<Arc<Users>> {
    let etcd = &spec.etcd;
    if etcd.tenant_quota.is_some() && etcd.auth.is_none() && etcd.users.is_none() {
        let problem = "needs etcd.auth or etcd.users, which tell tenants apart";
        errors.push(Invalid::field("spec.etcd.tenantQuota", problem));
    }
    let mut list = etcd.users.clone()?;
    let json = serde_json::to_vec(&list).expect("strings always serialize");
    let mut reject = |problem: String| errors.push(Invalid::field(FIELD, problem));
    if spec.interface != Interface::Etcd {
        reject("needs spec.interface: Etcd".into());
    }
    if !list.is_empty() && spec.tls.client != Client::Mutual {
        reject("needs spec.tls.client: Mutual".into());
    }
    if json.len() > LIST_BYTES_MAX {
        let bytes = json.len();
        reject(format!(
            "must be at most {LIST_BYTES_MAX} bytes of JSON, was {bytes}"
        ));
        return None;
    }
    for (at, user) in list.iter().enumerate() {
        let name = &user.name;
        // The Secret of a name that ends in -tls could be that of a group's node.
        if !is_dns_name(name) || name.contains('.') || name == "root" || name.ends_with("-tls") {
            reject(format!(
                "needs names that are DNS labels, are not root and do not end in -tls, was {name:?}"
            ));
        } else if list[..at].iter().any(|other| other.name == *name) {
            reject(format!("lists {name} twice"));
        }
        let prefixes = user.read.iter().chain(&user.read_write);
        let mut prefixes = prefixes.chain(&user.kube_apiserver_prefix);
        if prefixes.any(String::is_empty) {
            reject(format!("gives {name} an empty prefix"));
        }
        if user.kube_apiserver_prefix.is_some() && leaves_compaction_to_clients(etcd) {
            reject(format!(
                "needs an etcd.autoCompactionRetention above 0s, because {name} does not compact the store"
            ));
        }
    }
    for user in &mut list {
        // Without the slash, /red would also open the keys of /red2.
        let own = user.kube_apiserver_prefix.iter();
        let own = own.map(|prefix| format!("{}/", prefix.trim_end_matches('/')));
        user.read_write.extend(own);
    }
    let digest = Sha256::digest(json);
    let id = u64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes")) | 1;
    Some(Arc::new(Users {
        id,
        list,
        has_other_clients: spec.tls.client_ca_secret.is_some(),
    }))
}
