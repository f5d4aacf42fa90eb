//! Validates the additional names in `spec.tls`.

use std::net::IpAddr;

use standby_api::{Tls, names};

use super::groups::member_of;
use super::invalid::Invalid;

const NAME_LENGTH_MAX: usize = 253;
const LABEL_LENGTH_MAX: usize = 63;

/// What the server certificates need beyond their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// Additional DNS names and IP addresses, in canonical form.
    pub extra_names: Vec<String>,
    /// The DNS domain of the Kubernetes cluster, if it is not `cluster.local`.
    pub cluster_domain: Option<String>,
    /// The value of the request to revoke all certificates.
    pub revocation: Option<String>,
}

/// Whether `name` is a lower-case DNS name without a trailing dot.
#[must_use]
pub fn is_dns_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| {
        (1..=LABEL_LENGTH_MAX).contains(&label.len())
            && label.bytes().all(is_allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A numeric last label is a mistyped IP address.
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= NAME_LENGTH_MAX
        && name.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

/// The valid names of `tls.extraNames`, in canonical form.
pub(super) fn extra_names(cluster: &str, tls: &Tls, errors: &mut Vec<Invalid>) -> Vec<String> {
    let mut extra_names = Vec::new();
    for given in &tls.extra_names {
        match canonical_name(cluster, given) {
            Ok(name) => extra_names.push(name),
            Err(expected) => errors.push(Invalid::form("spec.tls.extraNames", expected, given)),
        }
    }
    extra_names
}

/// Refuses the names by which nodes and the operator recognize each other, because every node
/// would get them.
fn canonical_name(cluster: &str, given: &str) -> Result<String, &'static str> {
    if let Ok(address) = given.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = given.to_ascii_lowercase();
    if !is_dns_name(name.strip_prefix("*.").unwrap_or(&name)) {
        return Err("a DNS name or an IP address");
    }
    if name.ends_with(&format!(".{}", names::GROUP)) {
        return Err("outside standby.dev");
    }
    let serial = name.strip_prefix(&format!("{cluster}-"));
    if serial.is_some_and(|serial| serial.parse::<u32>().is_ok())
        || member_of(cluster, &name).is_some()
    {
        return Err("other than the name of a node");
    }
    Ok(name)
}
