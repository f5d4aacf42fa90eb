//! CA rotation that keeps every pair of parties trusting each other throughout.
//!
//! There are three phases: trust the new CA alongside the old one; reissue every certificate from
//! the new CA while still trusting the old one; drop the old CA. Each phase starts only after all
//! certificates have matched the previous phase for long enough that every process has reloaded
//! them.
//!
//! A revocation takes the same steps a minute apart instead of a week. The CA's Secret records which
//! request it has started and finished, so a new leader continues it, and none is executed twice.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_api::names;

use super::limits;
use super::pki::{
    Authority, PkiError, can_reissue, renewal_time, required_text, secret_text, site_secret,
    write_times,
};
use super::secret_keys::{
    KEY_CA_NEXT, KEY_CA_NEXT_PRIVATE, KEY_CA_OLD, KEY_CA_OLD_SITE_SECRET, KEY_CERTIFICATE,
    KEY_PRIVATE,
};

/// A step of a CA rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Trust a new CA alongside the current one.
    Introduce,
    /// Record the time at which all certificates matched the previous step.
    Settle,
    /// Issue from the new CA, and keep trusting the old one.
    Switch,
    /// Stop trusting the old CA.
    Drop,
}

/// Returns the rotation step that is due for the CA in `secret`, if any. Call this only when all
/// certificates match that CA.
#[must_use]
pub fn due(secret: &Secret, now: Timestamp) -> Option<Step> {
    let next = secret_text(secret, KEY_CA_NEXT);
    let old = secret_text(secret, KEY_CA_OLD);
    let can_reissue = can_reissue(secret, now);
    let must_replace = |key: &str| {
        can_reissue && secret_text(secret, key).is_some_and(|pem| needs_replacement(&pem, now))
    };
    if next.is_none() && old.is_none() {
        return (rotation_requested(secret) || must_replace(KEY_CERTIFICATE))
            .then_some(Step::Introduce);
    }
    // The next CA has issued nothing yet, so it can be replaced immediately.
    if must_replace(KEY_CA_NEXT) {
        return Some(Step::Introduce);
    }
    // A future timestamp was written by a clock that ran ahead. Honoring it would delay the next
    // step until then.
    let Some(since) = settled(secret, now).filter(|since| *since <= now) else {
        return Some(Step::Settle);
    };
    let overlap = SignedDuration::from_hours(limits::CA_OVERLAP_DAYS * 24);
    let has_passed = |overlap| since.checked_add(overlap).is_ok_and(|until| now >= until);
    if is_revoking(secret) {
        let step = if next.is_some() {
            Step::Switch
        } else {
            Step::Drop
        };
        let overlap = SignedDuration::from_secs(limits::REVOCATION_OVERLAP_SECONDS);
        return has_passed(overlap).then_some(step);
    }
    let reload = SignedDuration::from_mins(limits::EXPIRED_CA_OVERLAP_MINUTES);
    match next {
        // Applications that check the CA's dates cannot connect until the switch.
        Some(_) if has_expired(secret, overlap, now) => has_passed(reload).then_some(Step::Switch),
        Some(_) => has_passed(overlap).then_some(Step::Switch),
        None => has_passed(overlap).then_some(Step::Drop),
    }
}

/// Whether a revocation has started, and its CA is still trusted.
#[must_use]
pub fn is_revoking(secret: &Secret) -> bool {
    let started = annotation(secret, names::ANNOTATION_REVOCATION_STARTED);
    started.is_some() && started != annotation(secret, names::ANNOTATION_REVOCATION_FINISHED)
}

/// The value of the last request for a revocation that was started on this CA.
#[must_use]
pub fn last_revocation(secret: &Secret) -> Option<&String> {
    annotation(secret, names::ANNOTATION_REVOCATION_STARTED)
}

/// Builds the merge patch that starts the revocation `request`. It discards the next CA of a rotation
/// in progress, whose key may have leaked too.
///
/// # Errors
/// If a CA cannot be generated.
pub fn start_revocation(
    secret: &Secret,
    request: &str,
    cluster: &str,
    namespace: &str,
    now: Timestamp,
) -> Result<Value, PkiError> {
    let mut patch = patch(secret, Step::Introduce, cluster, namespace, now)?;
    let annotations = &mut patch["metadata"]["annotations"];
    annotations[names::ANNOTATION_REVOCATION_STARTED] = json!(request);
    annotations[names::ANNOTATION_REVOCATION_FINISHED] = Value::Null;
    Ok(patch)
}

/// Builds the merge patch that replaces a CA at once for the revocation `request`. The feed CA needs
/// no overlap, because no write waits for the feed.
#[must_use]
pub fn replace(secret: &Secret, request: &str, successor: &Authority) -> Value {
    json!({
        "metadata": {
            "resourceVersion": secret.metadata.resource_version,
            "annotations": {
                names::ANNOTATION_REVOCATION_STARTED: request,
                names::ANNOTATION_REVOCATION_FINISHED: request,
            },
        },
        "data": {
            KEY_CERTIFICATE: bytes(successor.certificate_pem()),
            KEY_PRIVATE: bytes(successor.key_pem()),
        },
    })
}

fn bytes(text: &str) -> Value {
    json!(ByteString(text.as_bytes().to_vec()))
}

/// Whether the issuing CA has expired. The local clock may be ahead, so the API server's clock must
/// support that: the CA must expire within `overlap` of the Secret's last write.
fn has_expired(secret: &Secret, overlap: SignedDuration, now: Timestamp) -> bool {
    let pem = secret_text(secret, KEY_CERTIFICATE);
    pem.as_deref().and_then(validity).is_some_and(|(_, until)| {
        let written = write_times(secret).max();
        now >= until && written.is_none_or(|at| until.duration_since(at) <= overlap)
    })
}

/// Builds the merge patch for `step`, conditional on the resource version of `secret`.
///
/// # Errors
/// If a CA cannot be generated, or the Secret lacks a key that the step needs.
pub fn patch(
    secret: &Secret,
    step: Step,
    cluster: &str,
    namespace: &str,
    now: Timestamp,
) -> Result<Value, PkiError> {
    let required = |key| required_text(secret, key);
    let mut settled = Value::Null;
    let mut annotations = json!({});
    let data = match step {
        Step::Settle => {
            settled = json!(now.to_string());
            json!({})
        }
        Step::Introduce => {
            annotations = json!({ names::ANNOTATION_ROTATE_CA: null });
            let next_ca = Authority::new(cluster, namespace, now)?;
            json!({
                KEY_CA_NEXT: bytes(next_ca.certificate_pem()),
                KEY_CA_NEXT_PRIVATE: bytes(next_ca.key_pem()),
            })
        }
        Step::Switch => json!({
            KEY_CERTIFICATE: bytes(&required(KEY_CA_NEXT)?),
            KEY_PRIVATE: bytes(&required(KEY_CA_NEXT_PRIVATE)?),
            KEY_CA_OLD: bytes(&required(KEY_CERTIFICATE)?),
            KEY_CA_OLD_SITE_SECRET: bytes(&site_secret(&required(KEY_PRIVATE)?)),
            KEY_CA_NEXT: null,
            KEY_CA_NEXT_PRIVATE: null,
        }),
        Step::Drop => {
            annotations = json!({ names::ANNOTATION_REVOCATION_FINISHED: last_revocation(secret) });
            json!({ KEY_CA_OLD: null, KEY_CA_OLD_SITE_SECRET: null })
        }
    };
    annotations[names::ANNOTATION_CA_SETTLED] = settled;
    Ok(json!({
        "metadata": {
            "resourceVersion": secret.metadata.resource_version,
            "annotations": annotations,
        },
        "data": data,
    }))
}

fn annotation<'a>(secret: &'a Secret, name: &str) -> Option<&'a String> {
    secret.metadata.annotations.as_ref()?.get(name)
}

/// Whether the administrator has asked for a rotation that has not begun.
#[must_use]
pub fn rotation_requested(secret: &Secret) -> bool {
    annotation(secret, names::ANNOTATION_ROTATE_CA).is_some_and(|value| value == "true")
}

/// The time since which all certificates have matched. Takes the later of the annotation and the
/// API server's write time, because the operator's clock may have been behind when it wrote the
/// annotation.
fn settled(secret: &Secret, now: Timestamp) -> Option<Timestamp> {
    let annotated: Timestamp = annotation(secret, names::ANNOTATION_CA_SETTLED)?
        .parse()
        .ok()?;
    let written = write_times(secret).filter(|at| *at <= now);
    Some(written.fold(annotated, Timestamp::max))
}

/// Whether a CA must be replaced: two thirds of its lifetime have passed, or it is not valid yet
/// because it was generated by a clock that ran ahead. Nodes ignore a CA's dates, but applications
/// may check them.
fn needs_replacement(pem: &str, now: Timestamp) -> bool {
    validity(pem).is_some_and(|(from, until)| now < from || now >= renewal_time(from, until))
}

fn validity(pem: &str) -> Option<(Timestamp, Timestamp)> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let validity = certificate.validity();
    let from = Timestamp::from_second(validity.not_before.timestamp()).ok()?;
    let until = Timestamp::from_second(validity.not_after.timestamp()).ok()?;
    Some((from, until))
}
