//! Checks the Secrets and `ConfigMap`s that the spec names. A pod that lacks one only stays in
//! `ContainerCreating`, and its status does not say why. Nor does the operator renew the certificates in them.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use rustls::InconsistentKeys;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use standby_operator_core::resources::expiry::{Expiry, Supplied};
use standby_operator_core::resources::secret::{KEY_CERTIFICATE, KEY_PRIVATE};
use standby_operator_core::resources::{meta, pod};
use standby_operator_core::spec::pod_template;
use standby_operator_core::spec::references::{Kind, Reference};
use standby_operator_core::spec::validate::ValidatedCluster;

use super::{StepError, objects};
use crate::context::Context;

type Data = BTreeMap<String, ByteString>;

/// Fails if an object is missing, lacks a key that the pods mount, or has another certificate's key.
pub(super) async fn check(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    for (field, Reference { kind, name, keys }) in pod::references(&cluster.pod) {
        let data = read(context, &cluster.namespace, kind, name).await?;
        // The operator does not know what the user's containers read.
        let checks_values = field != pod_template::ROOT;
        if let Some(problem) = problem(data, &keys, checks_values) {
            let name = name.clone();
            return Err(StepError::UserObject {
                field,
                kind,
                name,
                problem,
            });
        }
    }
    Ok(())
}

/// The data of an object, if it exists.
async fn read(
    context: &Context,
    namespace: &str,
    kind: Kind,
    name: &str,
) -> Result<Option<Data>, StepError> {
    Ok(match kind {
        Kind::Secret => {
            let found = objects::read::<Secret>(context, namespace, name).await?;
            found.map(|secret| secret.data.unwrap_or_default())
        }
        Kind::ConfigMap => {
            let found = objects::read::<ConfigMap>(context, namespace, name).await?;
            found.map(|map| {
                let texts = map.data.into_iter().flatten();
                let texts = texts.map(|(key, text)| (key, ByteString(text.into())));
                texts.chain(map.binary_data.unwrap_or_default()).collect()
            })
        }
    })
}

/// Reads when the `supplied` certificates expire, leaving out those that the operator renews.
pub async fn expiries(
    context: &Context,
    cluster: &ValidatedCluster,
    supplied: &[Supplied],
) -> Result<Vec<(Supplied, Expiry)>, StepError> {
    let mut read = Vec::new();
    for place in supplied {
        let found = objects::read::<Secret>(context, &cluster.namespace, &place.secret).await?;
        let foreign = found.filter(|found| !meta::is_own(cluster, &found.metadata));
        let expiry = foreign.and_then(|found| place.expiry(&found));
        read.extend(expiry.map(|expiry| (place.clone(), expiry)));
    }
    Ok(read)
}

fn problem(data: Option<Data>, keys: &[&str], checks_values: bool) -> Option<String> {
    let Some(data) = data else {
        return Some("does not exist".to_owned());
    };
    let is_empty = |value: &ByteString| checks_values && value.0.is_empty();
    let is_missing = |key: &&&str| data.get(**key).is_none_or(is_empty);
    if let Some(missing) = keys.iter().find(is_missing) {
        return Some(format!("has no {missing}"));
    }
    let pair = data.get(KEY_CERTIFICATE).zip(data.get(KEY_PRIVATE));
    let (certificate, key) = pair.filter(|_| checks_values && keys.contains(&KEY_PRIVATE))?;
    is_mismatch(&certificate.0, &key.0).then(|| {
        format!(
            "has a {KEY_PRIVATE} that does not belong to the first certificate in {KEY_CERTIFICATE}"
        )
    })
}

/// Running nodes would keep their previous certificate, however old. A node supports more kinds of keys
/// than the operator, so one that cannot be read here is no mismatch.
fn is_mismatch(certificate: &[u8], key: &[u8]) -> bool {
    let certificate = CertificateDer::from_pem_slice(certificate).ok();
    let pair = certificate.zip(PrivateKeyDer::from_pem_slice(key).ok());
    pair.is_some_and(|(certificate, key)| {
        let provider = standby_operator_nodes::tls::provider();
        let loaded = CertifiedKey::from_der(vec![certificate], key, &provider);
        loaded.err() == Some(InconsistentKeys::KeyMismatch.into())
    })
}

#[cfg(test)]
mod tests;
