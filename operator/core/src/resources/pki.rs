//! A cluster's CAs and the certificates they issue (ECDSA P-256). Other sites get their
//! certificates from a separate feed CA, which no other port trusts.
//!
//! Key generation uses system entropy, which makes it the only nondeterministic code in this crate.
//! [`Authority::renewal`] reports whether a stored certificate must be replaced.

mod subject;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;

pub use self::subject::{Subject, extra_names};
use super::limits;
use super::secret_keys::{
    KEY_CA, KEY_CA_NEXT, KEY_CA_NEXT_PRIVATE, KEY_CA_OLD, KEY_CA_OLD_SITE_SECRET, KEY_CERTIFICATE,
    KEY_PRIVATE, KEY_SITE_SECRETS,
};

/// The organization in every certificate's subject.
const ORGANIZATION: &str = "Standby";
/// The longest common name X.509 allows.
const COMMON_NAME_LENGTH_MAX: usize = 64;

/// An error in generating or loading a certificate.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// Certificate generation failed.
    #[error("cannot generate the {kind} certificate: {source}")]
    Generate {
        /// The kind of certificate.
        kind: &'static str,
        /// The underlying error.
        source: rcgen::Error,
    },
    /// The CA Secret lacks a key.
    #[error("key {key} of Secret {secret} is missing or is not UTF-8")]
    Missing {
        /// The Secret's name.
        secret: String,
        /// The missing key.
        key: &'static str,
    },
    /// The CA Secret does not hold a valid CA.
    #[error("Secret {secret} does not hold a valid CA certificate and key: {source}")]
    Authority {
        /// The Secret's name.
        secret: String,
        /// The underlying error.
        source: rcgen::Error,
    },
    /// A date that X.509 cannot represent.
    #[error("{0} is out of range for a certificate")]
    Date(Timestamp),
}

/// A cluster's CA with its key.
pub struct Authority {
    certificate_pem: String,
    key_pem: String,
    /// The other CAs that are trusted during a rotation.
    also_trusted: Vec<String>,
    /// The site secrets of those CAs.
    other_site_secrets: Vec<String>,
    issuer: Issuer<'static, KeyPair>,
}

/// An issued certificate with its key and the CA bundle to verify peers with.
#[derive(Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate_pem: String,
    /// Its private key.
    pub key_pem: String,
    /// The certificates of all trusted CAs.
    pub ca_pem: String,
    /// The time at which two thirds of the lifetime have passed.
    pub renew_at: Timestamp,
}

impl Issued {
    /// The certificate in a Secret that needs no [`Renewal`].
    #[must_use]
    pub fn from_secret(secret: &Secret) -> Option<Self> {
        let certificate_pem = secret_text(secret, KEY_CERTIFICATE)?;
        Some(Self {
            renew_at: parse_certificate(&certificate_pem)?.renew_at,
            certificate_pem,
            key_pem: secret_text(secret, KEY_PRIVATE)?,
            ca_pem: secret_text(secret, KEY_CA)?,
        })
    }
}

/// Why a stored certificate must be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Renewal {
    /// The Secret is empty or lacks a key.
    #[error("key {0} is missing")]
    Incomplete(&'static str),
    /// The certificate does not parse.
    #[error("the certificate cannot be parsed")]
    Unreadable,
    /// The issuing CA or the set of trusted CAs has changed.
    #[error("the issuing or trusted CAs have changed")]
    OtherAuthority,
    /// The certificate is not valid yet.
    #[error("the certificate was issued by a clock that ran ahead and is not valid before {0}")]
    Early(Timestamp),
    /// Two thirds of the lifetime have passed.
    #[error("the certificate has been due for renewal since {0}")]
    Due(Timestamp),
    /// The private key is another certificate's.
    #[error("the key does not belong to the certificate")]
    OtherKey,
    /// The user's credential has been replaced.
    #[error("the certificate has been withdrawn")]
    Withdrawn,
    /// A required SAN is missing.
    #[error("the certificate lacks the SAN {0}")]
    Name(String),
    /// A SAN is no longer wanted.
    #[error("the certificate has the surplus SAN {0}")]
    Surplus(String),
}

impl Authority {
    /// Generates a CA for a cluster.
    pub fn new(cluster: &str, namespace: &str, now: Timestamp) -> Result<Self, PkiError> {
        let fail = |source| PkiError::Generate { kind: "CA", source };
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(&format!("{cluster}.{namespace} CA"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::CrlSign,
            KeyUsagePurpose::DigitalSignature,
        ];
        set_validity(&mut params, now, limits::CA_VALID_DAYS)?;
        let key = new_key().map_err(fail)?;
        let certificate_pem = params.self_signed(&key).map_err(fail)?.pem();
        let key_pem = key.serialize_pem();
        Ok(Self {
            certificate_pem,
            key_pem,
            also_trusted: Vec::new(),
            other_site_secrets: Vec::new(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads the CA from its Secret.
    pub fn from_secret(secret: &Secret) -> Result<Self, PkiError> {
        let required = |key| required_text(secret, key);
        let certificate_pem = required(KEY_CERTIFICATE)?;
        let key_pem = required(KEY_PRIVATE)?;
        let fail = |source| PkiError::Authority {
            secret: secret.metadata.name.clone().unwrap_or_default(),
            source,
        };
        let key = KeyPair::from_pem(&key_pem).map_err(fail)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate_pem, key).map_err(fail)?;
        let also_trusted = [KEY_CA_NEXT, KEY_CA_OLD];
        let next = secret_text(secret, KEY_CA_NEXT_PRIVATE).map(|key| site_secret(&key));
        let old = secret_text(secret, KEY_CA_OLD_SITE_SECRET);
        Ok(Self {
            certificate_pem,
            key_pem,
            other_site_secrets: next.into_iter().chain(old).collect(),
            also_trusted: also_trusted
                .iter()
                .filter_map(|key| secret_text(secret, key))
                .collect(),
            issuer,
        })
    }

    /// The CA's certificate.
    #[must_use]
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The certificates of all trusted CAs, starting with the issuing one.
    #[must_use]
    pub fn bundle_pem(&self) -> String {
        let mut all = self.certificate_pem.clone();
        for other in &self.also_trusted {
            all.push_str(other);
        }
        all
    }

    /// The site secret of each trusted CA, one to a line, starting with the one that nodes sign with.
    /// They rotate with the CAs, so nodes accept each other's tokens throughout.
    pub(super) fn site_secrets(&self) -> String {
        let mut lines = vec![site_secret(&self.key_pem)];
        lines.extend_from_slice(&self.other_site_secrets);
        lines.join("\n")
    }

    /// Returns the reason to replace the site secrets in a node's Secret, if there is one.
    #[must_use]
    pub fn site_secrets_renewal(&self, node: &Secret) -> Option<Renewal> {
        let is_current = secret_text(node, KEY_SITE_SECRETS) == Some(self.site_secrets());
        (!is_current).then_some(Renewal::Incomplete(KEY_SITE_SECRETS))
    }

    pub(super) fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Issues a certificate with a new key.
    pub fn issue(&self, subject: &Subject<'_>, now: Timestamp) -> Result<Issued, PkiError> {
        self.issue_with(subject, &[], now)
    }

    /// Like [`Authority::issue`], with additional DNS names and IP addresses.
    pub fn issue_with(
        &self,
        subject: &Subject<'_>,
        extra_names: &[String],
        now: Timestamp,
    ) -> Result<Issued, PkiError> {
        let fail = |source| PkiError::Generate {
            kind: subject.kind(),
            source,
        };
        let names = all_names(subject, extra_names);
        let mut params = CertificateParams::new(names).map_err(fail)?;
        params.distinguished_name = distinguished_name(&subject.common_name());
        if let Some(unit) = subject.unit() {
            (params.distinguished_name).push(DnType::OrganizationalUnitName, unit);
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = subject.usages();
        params.use_authority_key_identifier_extension = true;
        let renew_at = set_validity(&mut params, now, subject.valid_days())?;
        let key = new_key().map_err(fail)?;
        let certificate_pem = params.signed_by(&key, &self.issuer).map_err(fail)?.pem();
        Ok(Issued {
            certificate_pem,
            key_pem: key.serialize_pem(),
            ca_pem: self.bundle_pem(),
            renew_at,
        })
    }

    /// Returns the reason to replace the certificate in `secret`, if there is one.
    #[must_use]
    pub fn renewal(
        &self,
        secret: &Secret,
        subject: &Subject<'_>,
        now: Timestamp,
    ) -> Option<Renewal> {
        self.renewal_with(secret, subject, &[], now)
    }

    /// Like [`Authority::renewal`], for a certificate with exactly these additional names.
    #[must_use]
    pub fn renewal_with(
        &self,
        secret: &Secret,
        subject: &Subject<'_>,
        extra_names: &[String],
        now: Timestamp,
    ) -> Option<Renewal> {
        let keys @ [certificate, private_key, trusted] = subject.keys();
        for key in keys {
            if secret_text(secret, key).is_none() {
                return Some(Renewal::Incomplete(key));
            }
        }
        if secret_text(secret, trusted) != Some(self.bundle_pem()) {
            return Some(Renewal::OtherAuthority);
        }
        let Some(parsed) = secret_text(secret, certificate).and_then(|pem| parse_certificate(&pem))
        else {
            return Some(Renewal::Unreadable);
        };
        let key = secret_text(secret, private_key).and_then(|pem| KeyPair::from_pem(&pem).ok());
        if key.is_none_or(|key| key.public_key_raw() != parsed.public_key) {
            return Some(Renewal::OtherKey);
        }
        if parsed.unit != subject.unit() {
            return Some(Renewal::Withdrawn);
        }
        let (from, renew_at, names) = (parsed.from, parsed.renew_at, parsed.names);
        let wanted = all_names(subject, extra_names);
        if let Some(name) = wanted.iter().find(|name| !names.contains(name)) {
            return Some(Renewal::Name(name.clone()));
        }
        if let Some(name) = names.into_iter().find(|name| !wanted.contains(name)) {
            return Some(Renewal::Surplus(name));
        }
        // Certificates are backdated by a week, so ordinary clock skew does not trigger this.
        if now < from && can_reissue(secret, now) {
            return Some(Renewal::Early(from));
        }
        (now >= renew_at).then_some(Renewal::Due(renew_at))
    }
}

/// Omits the private key, to keep it out of logs.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

/// Omits the private key, to keep it out of logs.
impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued")
            .field("renew_at", &self.renew_at)
            .finish_non_exhaustive()
    }
}

/// A secret for the nodes of a site, which reveals nothing about the CA's key that it derives from.
pub(super) fn site_secret(ca_key_pem: &str) -> String {
    hex::encode(Sha256::digest(format!("standby site secret\n{ca_key_pem}")))
}

/// The DNS names and IP addresses of a certificate, without duplicates.
fn all_names(subject: &Subject<'_>, extra_names: &[String]) -> Vec<String> {
    let mut names = subject.names();
    if matches!(subject, Subject::Node { .. }) {
        names.push(Ipv4Addr::LOCALHOST.to_string());
    }
    for name in extra_names {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Whether it is safe to replace a not-yet-valid certificate in `secret` with one issued at `now`.
///
/// Either the clock was ahead when the Secret was written, or the local clock is behind now. The
/// two cases look the same, so the new certificate must be valid in both.
pub(super) fn can_reissue(secret: &Secret, now: Timestamp) -> bool {
    let soon = now + SignedDuration::from_hours(limits::CERTIFICATE_VALID_DAYS / 2 * 24);
    write_times(secret).all(|at| at <= soon)
}

/// The times at which the API server wrote the fields of `secret`, by its own clock.
pub fn write_times(secret: &Secret) -> impl Iterator<Item = Timestamp> {
    let fields = secret.metadata.managed_fields.iter().flatten();
    fields.filter_map(|fields| Some(fields.time.as_ref()?.0))
}

pub(super) fn secret_text(secret: &Secret, key: &str) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(key)?;
    String::from_utf8(bytes.0.clone()).ok()
}

pub(super) fn required_text(secret: &Secret, key: &'static str) -> Result<String, PkiError> {
    secret_text(secret, key).ok_or(PkiError::Missing {
        secret: secret.metadata.name.clone().unwrap_or_default(),
        key,
    })
}

/// rcgen would choose P-384, whose handshakes cost several times as much CPU. That matters when all
/// clients reconnect after a failover.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, ORGANIZATION);
    let end = common_name.len().min(COMMON_NAME_LENGTH_MAX);
    name.push(
        DnType::CommonName,
        common_name.get(..end).unwrap_or(common_name),
    );
    name
}

/// Sets the validity period and returns the renewal time.
fn set_validity(
    params: &mut CertificateParams,
    now: Timestamp,
    days: i64,
) -> Result<Timestamp, PkiError> {
    let lifetime = SignedDuration::from_hours(days * 24);
    let from = now - SignedDuration::from_secs(limits::CERTIFICATE_BACKDATE_SECONDS);
    let until = now.checked_add(lifetime).map_err(|_| PkiError::Date(now))?;
    let date = |at: Timestamp| {
        time::OffsetDateTime::from_unix_timestamp(at.as_second()).map_err(|_| PkiError::Date(at))
    };
    params.not_before = date(from)?;
    params.not_after = date(until)?;
    Ok(renewal_time(from, until))
}

pub(super) fn renewal_time(from: Timestamp, until: Timestamp) -> Timestamp {
    let seconds = (until.as_second() - from.as_second()) / 3 * 2;
    from + SignedDuration::from_secs(seconds)
}

/// The fields of a certificate that decide on its renewal.
struct Parsed {
    /// The start of its validity.
    from: Timestamp,
    renew_at: Timestamp,
    /// Its DNS names and IP addresses.
    names: Vec<String>,
    /// Its organizational unit.
    unit: Option<String>,
    public_key: Vec<u8>,
}

fn parse_certificate(pem: &str) -> Option<Parsed> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let validity = certificate.validity();
    let at = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
    let names = certificate.subject_alternative_name().ok()??;
    let names = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                Some(address.ok()?.to_string())
            }
            _ => None,
        })
        .collect();
    let from = at(validity.not_before)?;
    let until = at(validity.not_after)?;
    let unit = certificate.subject().iter_organizational_unit().next();
    Some(Parsed {
        from,
        renew_at: renewal_time(from, until),
        names,
        unit: unit.and_then(|unit| unit.as_str().ok()).map(str::to_owned),
        public_key: certificate.public_key().subject_public_key.data.to_vec(),
    })
}

#[cfg(test)]
mod tests;
