//! What implements Services and `NetworkPolicies` on the hosts.

use std::path::PathBuf;

use crate::error::{Error, Result, ensure};
use crate::paths::cache_directory;

const VARIABLE: &str = "STANDBY_DATA_PLANE";

/// The hosts' data plane. The switch always has kube-proxy with nftables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataPlane {
    /// kube-proxy in this mode, a bridge, and kube-network-policies.
    KubeProxy(&'static str),
    /// Cilium alone, as `e2e/cilium/build.sh` has left it in this directory.
    Cilium(PathBuf),
}

impl DataPlane {
    /// The one that `STANDBY_DATA_PLANE` selects.
    pub fn selected() -> Result<Self> {
        match std::env::var(VARIABLE).unwrap_or_default().as_str() {
            "" | "nftables" => Ok(Self::KubeProxy("nftables")),
            "iptables" => Ok(Self::KubeProxy("iptables")),
            "cilium" => {
                let directory = cache_directory().join("cilium");
                ensure(directory.join("bin/cilium-cni").exists(), || {
                    "Cilium is not built: run e2e/cilium/build.sh".to_owned()
                })?;
                Ok(Self::Cilium(directory))
            }
            other => Err(Error::Unexpected(format!(
                "{VARIABLE} must be nftables, iptables or cilium, was {other:?}"
            ))),
        }
    }
}
