//! The rules of Go's `crypto/x509` for a path of certificates, where webpki has none or others.
//!
//! webpki keeps only the name, the key and the name constraints of a trusted CA, and ignores key
//! usages and policies.

use rustls::pki_types::DnsName;
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate, X509Extension};

use super::certificate::may_issue;

/// Who presents a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Peer {
    #[default]
    Client,
    /// A client in place of one of `runzeo`, whose OpenSSL also applies the usages of a leaf's key.
    RunzeoClient,
    Server,
}

/// Why a certificate does not allow a path. The log shows these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    ExpiredCa,
    CaNotValidYet,
    MayNotIssue,
    PathTooLong,
    WrongUsage,
    UnsupportedExtension,
    Malformed,
}

/// The refusal of a path whose signatures are valid.
#[derive(Debug, thiserror::Error)]
#[error("{cause:?}: {subject}")]
pub(super) struct Refusal {
    pub(super) cause: Cause,
    pub(super) subject: String,
}

/// What the certificate at `height` has against `path`, which begins with the leaf and ends with a
/// trusted certificate.
pub(super) fn objections(path: &[X509Certificate<'_>], height: usize, peer: Peer) -> Vec<Cause> {
    let certificate = &path[height];
    let extensions = certificate.extensions().iter();
    extensions
        .filter_map(|extension| objection(extension, path, height, peer))
        .chain((height > 0 && !may_issue(certificate)).then_some(Cause::MayNotIssue))
        .chain(is_malformed(certificate, peer).then_some(Cause::Malformed))
        .collect()
}

pub(super) fn is_malformed(certificate: &X509Certificate<'_>, peer: Peer) -> bool {
    let has_negative_serial = certificate.raw_serial().first() >= Some(&0x80);
    certificate.extensions_map().is_err()
        || certificate.basic_constraints().is_err()
        || certificate.key_usage().is_err()
        || certificate.extended_key_usage().is_err()
        || (has_negative_serial && peer == Peer::Client)
}

fn objection(
    extension: &X509Extension<'_>,
    path: &[X509Certificate<'_>],
    height: usize,
    peer: Peer,
) -> Option<Cause> {
    use ParsedExtension as Parsed;
    let issuers = &path[height + 1..];
    let is_runzeo_leaf = height == 0 && peer == Peer::RunzeoClient;
    let is_unsupported = match extension.parsed_extension() {
        Parsed::BasicConstraints(constraints) => {
            let cas_below = height.saturating_sub(1);
            let most = constraints.path_len_constraint?;
            return (cas_below > most as usize).then_some(Cause::PathTooLong);
        }
        Parsed::KeyUsage(usage) if height > 0 => {
            return (!usage.key_cert_sign()).then_some(Cause::MayNotIssue);
        }
        Parsed::KeyUsage(usage) => {
            let is_for_tls = usage.digital_signature() || usage.key_agreement();
            return (is_runzeo_leaf && !is_for_tls).then_some(Cause::WrongUsage);
        }
        Parsed::NSCertType(kind) if is_runzeo_leaf => {
            return (!kind.ssl_client()).then_some(Cause::WrongUsage);
        }
        Parsed::ExtendedKeyUsage(usages) => {
            let is_named = match peer {
                Peer::Client | Peer::RunzeoClient => usages.client_auth,
                Peer::Server => usages.server_auth,
            };
            return (!is_named && !usages.any).then_some(Cause::WrongUsage);
        }
        Parsed::SubjectAlternativeName(names) => {
            let names = &names.general_names;
            let constrains =
                |ca: &X509Certificate<'_>| matches!(ca.name_constraints(), Ok(Some(_)));
            let needs_hosts = peer == Peer::Client && issuers.iter().any(constrains);
            (extension.critical && !names.iter().any(is_known))
                || (needs_hosts && names.iter().any(is_uri_without_host))
        }
        Parsed::NameConstraints(constraints) => {
            let lists = [
                &constraints.permitted_subtrees,
                &constraints.excluded_subtrees,
            ];
            let mut subtrees = lists.into_iter().flatten().flatten();
            extension.critical && !subtrees.all(|subtree| is_known(&subtree.base))
        }
        // Policies are not evaluated, so none may be required. Go ignores those of a trusted CA.
        Parsed::PolicyConstraints(constraints) => {
            !issuers.is_empty() && constraints.require_explicit_policy.is_some()
        }
        Parsed::PolicyMappings(_) => !issuers.is_empty() && peer == Peer::Client,
        Parsed::CertificatePolicies(_)
        | Parsed::InhibitAnyPolicy(_)
        | Parsed::CRLDistributionPoints(_) => false,
        _ => extension.critical,
    };
    is_unsupported.then_some(Cause::UnsupportedExtension)
}

fn is_known(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

/// Go cannot compare such a name with name constraints.
fn is_uri_without_host(name: &GeneralName<'_>) -> bool {
    let GeneralName::URI(uri) = name else {
        return false;
    };
    let (_, rest) = uri.split_once("://").unwrap_or_default();
    DnsName::try_from(rest.split(['/', ':']).next().unwrap_or_default()).is_err()
}
