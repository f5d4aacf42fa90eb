//! The add-ons of every local cluster: storage classes and DNS.

use super::layout::Layout;

/// The default storage class. Each volume is an ext4 image of the PVC's size on its pod's host.
pub const STORAGE_CLASS: &str = "standby-local";
/// The storage class whose volumes can be expanded while mounted. They use XFS.
pub const EXPANDABLE_CLASS: &str = "standby-expandable";

const DOCUMENTS: &str = include_str!("../../manifests/cluster.yaml");

/// The manifests, as one multi-document YAML string.
pub fn all(layout: Layout) -> String {
    DOCUMENTS
        .replace("@STORAGE_CLASS@", STORAGE_CLASS)
        .replace("@EXPANDABLE_CLASS@", EXPANDABLE_CLASS)
        .replace("@DNS_ADDRESS@", &layout.dns_address())
}
