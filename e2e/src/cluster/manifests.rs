//! The add-ons of every local cluster: a storage class and DNS.

use super::layout::Layout;

/// The storage class. Each volume is an ext4 image of the PVC's size on its pod's host.
pub const STORAGE_CLASS: &str = "standby-local";

const DOCUMENTS: &str = include_str!("../../manifests/cluster.yaml");

/// The manifests, as one multi-document YAML string.
pub fn all(layout: Layout) -> String {
    DOCUMENTS
        .replace("@STORAGE_CLASS@", STORAGE_CLASS)
        .replace("@DNS_ADDRESS@", &layout.dns_address())
}
