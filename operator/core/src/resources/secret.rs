//! The TLS Secrets of a cluster. Their contents come from [`super::pki`].

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use standby_api::{Metadata, names};

use super::meta;
use super::pki::{Authority, Issued};
use super::pod::short_hash;
pub use super::secret_keys::{KEY_CA, KEY_CERTIFICATE, KEY_FEED_CA, KEY_PRIVATE};
use super::secret_keys::{KEY_FEED_CERTIFICATE, KEY_FEED_PRIVATE, KEY_SITE_SECRETS};
use crate::spec::users::UserSecret;
use crate::spec::validate::ValidatedCluster;

/// The name of the Secret that holds the cluster's CA with its key; only the operator reads it.
#[must_use]
pub fn authority_name(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The name of the Secret that holds the feed CA with its key.
#[must_use]
pub fn feed_authority_name(cluster: &str) -> String {
    format!("{cluster}-feed-ca")
}

/// The name of the Secret that applications use.
#[must_use]
pub fn client_name(cluster: &str) -> String {
    format!("{cluster}-client-tls")
}

/// The name of the Secret that the operator authenticates to nodes with.
#[must_use]
pub fn operator_name(cluster: &str) -> String {
    format!("{cluster}-operator-tls")
}

/// The name of the Secret of the archiver's control port.
#[must_use]
pub fn archiver_name(cluster: &str) -> String {
    format!("{cluster}-backup-tls")
}

/// The name of the mirror's Secret.
#[must_use]
pub fn mirror_name(cluster: &str) -> String {
    format!("{cluster}-mirror-tls")
}

/// The name of a node's Secret.
#[must_use]
pub fn node_name(pod: &str) -> String {
    format!("{pod}-tls")
}

/// The Secret of the cluster's CA.
#[must_use]
pub fn authority(cluster: &ValidatedCluster, authority: &Authority) -> Secret {
    named_authority(cluster, authority_name(&cluster.name), authority)
}

/// The Secret `name`, which holds a CA. If it is retained, it has no owner, so that clients
/// and other sites can keep their certificates after a deletion.
#[must_use]
pub fn named_authority(cluster: &ValidatedCluster, name: String, authority: &Authority) -> Secret {
    let data = [
        (KEY_CERTIFICATE, authority.certificate_pem()),
        (KEY_PRIVATE, authority.key_pem()),
    ];
    let mut secret = secret(cluster, name, &data);
    // A pending revocation counts as finished, because a new CA has issued nothing to revoke.
    secret.metadata.annotations = cluster.certificates.revocation.as_ref().map(|request| {
        let keys = [
            names::ANNOTATION_REVOCATION_STARTED,
            names::ANNOTATION_REVOCATION_FINISHED,
        ];
        keys.map(|key| (key.to_owned(), request.clone())).into()
    });
    if cluster.retains() {
        secret.metadata.owner_references = None;
        let labels = secret.metadata.labels.get_or_insert_default();
        labels.remove(meta::LABEL_RELEASE);
    }
    secret
}

/// A node's Secret.
#[must_use]
pub fn node(cluster: &ValidatedCluster, pod: &str, issued: &Issued) -> Secret {
    let mut secret = leaf(cluster, node_name(pod), issued);
    secret.metadata.labels = Some(meta::instance_labels(cluster, pod));
    secret
}

/// Adds the site's secrets to a node's Secret.
pub fn add_site_secrets(node: &mut Secret, authority: &Authority) {
    let secrets = ByteString(authority.site_secrets().into_bytes());
    let data = node.data.get_or_insert_default();
    data.insert(KEY_SITE_SECRETS.to_owned(), secrets);
}

/// Adds the feed port's certificate to a node's Secret.
pub fn add_feed(node: &mut Secret, issued: &Issued) {
    let data = [
        (KEY_FEED_CERTIFICATE, &issued.certificate_pem),
        (KEY_FEED_PRIVATE, &issued.key_pem),
        (KEY_FEED_CA, &issued.ca_pem),
    ];
    let data = data.map(|(key, text)| (key.to_owned(), ByteString(text.as_bytes().to_vec())));
    node.data.get_or_insert_default().extend(data);
}

/// The Secret `name`, which holds a certificate, its key and the CAs to trust.
#[must_use]
pub fn leaf(cluster: &ValidatedCluster, name: String, issued: &Issued) -> Secret {
    let data = [
        (KEY_CERTIFICATE, issued.certificate_pem.as_str()),
        (KEY_PRIVATE, issued.key_pem.as_str()),
        (KEY_CA, issued.ca_pem.as_str()),
    ];
    let mut secret = secret(cluster, name, &data);
    secret.metadata.annotations = Some(BTreeMap::from([(
        names::ANNOTATION_RENEW_AT.to_owned(),
        issued.renew_at.to_string(),
    )]));
    secret
}

/// A declared user's Secret.
#[must_use]
pub fn user(cluster: &ValidatedCluster, wanted: &UserSecret, issued: &Issued) -> Secret {
    let mut secret = leaf(cluster, wanted.name.clone(), issued);
    let Metadata {
        labels,
        annotations,
    } = wanted.metadata.clone();
    let metadata = &mut secret.metadata;
    metadata.labels.get_or_insert_default().extend(labels);
    let all = metadata.annotations.get_or_insert_default();
    all.extend(annotations);
    all.extend(built_from(wanted).map(|hash| (names::ANNOTATION_BUILT_FROM.to_owned(), hash)));
    secret
}

/// The hash of a user's labels and annotations, which shows that some have left the spec.
fn built_from(wanted: &UserSecret) -> Option<String> {
    (wanted.metadata != Metadata::default()).then(|| short_hash(&wanted.metadata))
}

/// Whether the `stored` Secret of a user has the labels and annotations of `wanted`.
#[must_use]
pub fn has_user_metadata(stored: &Secret, wanted: &UserSecret) -> bool {
    let (labels, annotations) = (&stored.metadata.labels, &stored.metadata.annotations);
    let includes = |all: &Option<BTreeMap<String, String>>, some: &BTreeMap<String, String>| {
        let mut some = some.iter();
        some.all(|(key, value)| all.as_ref().and_then(|all| all.get(key)) == Some(value))
    };
    let hash = (annotations.as_ref()).and_then(|all| all.get(names::ANNOTATION_BUILT_FROM));
    hash == built_from(wanted).as_ref()
        && includes(labels, &wanted.metadata.labels)
        && includes(annotations, &wanted.metadata.annotations)
}

fn secret(cluster: &ValidatedCluster, name: String, data: &[(&str, &str)]) -> Secret {
    let bytes = |text: &str| ByteString(text.as_bytes().to_vec());
    Secret {
        metadata: meta::owned(cluster, name, meta::labels(cluster)),
        type_: Some("kubernetes.io/tls".to_owned()),
        data: Some(
            data.iter()
                .map(|(key, text)| ((*key).to_owned(), bytes(text)))
                .collect(),
        ),
        ..Secret::default()
    }
}
