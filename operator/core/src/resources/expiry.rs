//! When certificates expire, and which of them only the user can renew.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use x509_parser::pem::Pem;
use x509_parser::time::ASN1Time;

use super::limits::{CERTIFICATE_WARNING_DAYS_MAX, CERTIFICATE_WARNING_DIVISOR};
use super::secret;
use super::secret_keys::{KEY_CA, KEY_CERTIFICATE};
use crate::spec::last_healthy::Revision;
use crate::spec::validate::ValidatedCluster;

/// The end of a certificate's validity. Earlier ends sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// When it expires.
    pub expires: Timestamp,
    /// From when on any issuer would have renewed it.
    pub overdue: Timestamp,
    /// When the last certificate that can serve the same purpose expires.
    pub all_expire: Timestamp,
}

impl Expiry {
    /// The first expiry among the certificates in `key` of `secret`.
    #[must_use]
    pub fn first(secret: &Secret, key: &str) -> Option<Self> {
        // TLS presents the first one, even if its renewal was appended.
        let (_, leaf) = Self::all(secret, key).next()?;
        Self::by_subject(secret, key)
            .into_values()
            .chain([leaf])
            .min()
    }

    /// A certificate that is listed together with its renewal does not count.
    fn by_subject(secret: &Secret, key: &str) -> BTreeMap<Vec<u8>, Self> {
        let mut latest = BTreeMap::new();
        for (subject, expiry) in Self::all(secret, key) {
            let known = latest.entry(subject).or_insert(expiry);
            *known = expiry.max(*known);
        }
        latest
    }

    /// Each certificate with its subject.
    fn all(secret: &Secret, key: &str) -> impl Iterator<Item = (Vec<u8>, Self)> {
        let bytes = secret.data.as_ref().and_then(|data| data.get(key));
        let bytes = bytes.map_or(&[][..], |bytes| &bytes.0);
        // X.509 writes "never" as a time that is just out of range.
        let time = |at: ASN1Time| Timestamp::from_second(at.timestamp()).unwrap_or(Timestamp::MAX);
        let sections = Pem::iter_from_buffer(bytes).map_while(Result::ok);
        sections.filter_map(move |pem| {
            let certificate = pem.parse_x509().ok()?;
            let validity = certificate.validity();
            let expiry = Self::new(time(validity.not_before), time(validity.not_after));
            Some((certificate.subject().as_raw().to_vec(), expiry))
        })
    }

    fn new(from: Timestamp, expires: Timestamp) -> Self {
        let most = SignedDuration::from_hours(CERTIFICATE_WARNING_DAYS_MAX * 24);
        let period = expires.duration_since(from) / CERTIFICATE_WARNING_DIVISOR;
        let overdue = expires.checked_sub(period.clamp(SignedDuration::ZERO, most));
        Self {
            expires,
            overdue: overdue.unwrap_or(expires),
            all_expire: expires,
        }
    }
}

/// What a certificate is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// `spec.tls.serverSecret`.
    Server,
    /// `spec.tls.clientCASecret`.
    ClientCa,
    /// The CA that signs the cluster's certificates.
    ClusterCa,
    /// The CA that signs those of the feed.
    FeedCa,
    /// `spec.backup.store.caSecret`.
    StoreCa,
    /// The CAs that the mirror trusts for the followed etcd.
    SourceCa,
    /// The certificate that the mirror presents to that etcd.
    SourceClient,
}

/// A place where the user may have supplied certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supplied {
    /// What they are used for.
    pub purpose: Purpose,
    /// The name of their Secret.
    pub secret: String,
    /// Their key in it.
    pub key: String,
}

impl Supplied {
    /// Those that `cluster` depends on. The spec keeps naming an etcd after the cutover, so that counts
    /// only while the cluster `is_mirroring`. Site certificates are missing here, because the nodes
    /// report the ones that they use.
    #[must_use]
    pub fn all(cluster: &ValidatedCluster, is_mirroring: bool) -> Vec<Self> {
        let mut all = Vec::new();
        let mut add = |purpose, secret: &str, key: &str| {
            all.push(Self {
                purpose,
                secret: secret.to_owned(),
                key: key.to_owned(),
            });
        };
        // Until an update has begun, the pods still serve the Secret of the last healthy spec.
        let servers = [Revision::Desired, Revision::LastHealthy].iter();
        let servers = servers.flat_map(|revision| &cluster.at(*revision).pod.tls.server_secret);
        for name in servers.map(|secret| &secret.name).collect::<BTreeSet<_>>() {
            add(Purpose::Server, name, KEY_CERTIFICATE);
        }
        if let Some(trusted) = &cluster.pod.tls.client_ca_secret {
            add(Purpose::ClientCa, &trusted.name, &trusted.key);
        }
        let name = secret::authority_name(&cluster.name);
        add(Purpose::ClusterCa, &name, KEY_CERTIFICATE);
        if cluster.needs_feed_ca() {
            let name = secret::feed_authority_name(&cluster.name);
            add(Purpose::FeedCa, &name, KEY_CERTIFICATE);
        }
        let archive = cluster.backups.archive.as_ref();
        if let Some(trusted) = archive.and_then(|archive| archive.store.ca_secret.as_ref()) {
            add(Purpose::StoreCa, &trusted.name, KEY_CA);
        }
        let source = cluster.backups.followed().filter(|_| is_mirroring);
        if let Some(credentials) = source.and_then(|source| source.credentials_secret.as_ref()) {
            add(Purpose::SourceCa, &credentials.name, KEY_CA);
            add(Purpose::SourceClient, &credentials.name, KEY_CERTIFICATE);
        }
        all
    }

    /// When the content of `secret` stops serving its purpose. `None` if it has no certificate.
    #[must_use]
    pub fn expiry(&self, secret: &Secret) -> Option<Expiry> {
        match self.purpose {
            // One server needs only one of these CAs, and a public bundle always has some old ones.
            Purpose::StoreCa | Purpose::SourceCa => {
                Expiry::by_subject(secret, &self.key).into_values().max()
            }
            // The clients may all have certificates of the CAs that are left.
            Purpose::ClientCa => {
                let all = Expiry::by_subject(secret, &self.key);
                Some(Expiry {
                    all_expire: all.values().max()?.expires,
                    ..*all.values().min()?
                })
            }
            _ => Expiry::first(secret, &self.key),
        }
    }
}
