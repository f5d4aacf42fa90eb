//! Reads of an object that may not exist.
//!
//! kube's own `get_opt` takes every 404 for an absent object, also that of a missing CRD or of a
//! proxy. The operator acts on absence, so it needs the API server's word for it.

use std::fmt::Debug;

use kube::Resource;
use kube::api::{Api, PartialObjectMeta};
use serde::de::DeserializeOwned;

/// Reads that return `None` only if the API server says that the object does not exist.
pub trait Find<K> {
    /// Reads the whole object.
    async fn find(&self, name: &str) -> kube::Result<Option<K>>;

    /// Reads its metadata.
    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>>;
}

impl<K: Resource + Clone + DeserializeOwned + Debug> Find<K> for Api<K> {
    async fn find(&self, name: &str) -> kube::Result<Option<K>> {
        unless_absent(self.get(name).await)
    }

    async fn find_metadata(&self, name: &str) -> kube::Result<Option<PartialObjectMeta<K>>> {
        unless_absent(self.get_metadata(name).await)
    }
}

/// Whether the API server says that the object does not exist.
pub(super) fn is_absent(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.reason == "NotFound")
}

fn unless_absent<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::coordination::v1::Lease;
    use serde_json::json;

    use super::*;
    use crate::test_support::{failure, mock_client};

    #[tokio::test]
    async fn only_the_reason_not_found_means_that_an_object_is_absent() {
        for (body, is_absent) in [
            (failure(404, "NotFound"), true),
            (json!("404 page not found"), false),
        ] {
            let client = mock_client(move |_, _, _| Some((404, body.clone())));
            let leases: Api<Lease> = Api::default_namespaced(client);
            let expected = is_absent.then_some(true);
            let whole = leases.find("a").await.map(|found| found.is_none());
            let metadata = leases.find_metadata("a").await.map(|found| found.is_none());
            assert_eq!((whole.ok(), metadata.ok()), (expected, expected));
        }
    }
}
