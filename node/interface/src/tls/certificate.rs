//! The fields of a certificate in DER.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Version};

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = X509Certificate::from_der(der);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

/// `openssl x509 -req` issues version 1 before OpenSSL 3.2.
pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

/// Whether the certificate may issue others. Version 1 cannot mark a CA, so a self-signed certificate
/// of that version counts as one.
pub(super) fn may_issue(certificate: &X509Certificate<'_>) -> bool {
    let is_self_signed = certificate.issuer().as_raw() == certificate.subject().as_raw();
    certificate.is_ca() || (is_version_1(certificate) && is_self_signed)
}

/// The subject's common name, unless it is empty. Of several, Go takes the last.
pub fn common_name(der: &[u8]) -> Option<String> {
    let certificate = parse(der).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    let name = name.as_str().ok().filter(|name| !name.is_empty());
    name.map(str::to_owned)
}

/// The subject's first organizational unit.
pub fn organizational_unit(der: &[u8]) -> Option<String> {
    let certificate = parse(der).ok()?;
    let unit = certificate.subject().iter_organizational_unit().next()?;
    unit.as_str().ok().map(str::to_owned)
}

/// The DNS names among the subject's alternative names.
pub fn dns_names(der: &[u8]) -> Result<Vec<String>, CertificateError> {
    let certificate = parse(der)?;
    let extension = certificate.subject_alternative_name();
    let extension = extension.map_err(|_| CertificateError::BadEncoding)?;
    let names = extension
        .iter()
        .flat_map(|extension| &extension.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    Ok(names.collect())
}

/// When the certificate expires, in seconds since 1970.
pub fn expires_unix(der: &[u8]) -> Option<i64> {
    Some(parse(der).ok()?.validity().not_after.timestamp())
}

/// Whether `now` is later than the last second of the certificate's validity.
pub(super) fn has_expired(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    check_validity(certificate, now) == Err(CertificateError::Expired)
}

pub(super) fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match certificate.validity() {
        valid if now > valid.not_after.timestamp() => Err(CertificateError::Expired),
        valid if now < valid.not_before.timestamp() => Err(CertificateError::NotValidYet),
        _ => Ok(()),
    }
}
