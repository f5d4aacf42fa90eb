//! Puts the failures of `standby-node` into the words of the manifest.
//!
//! The node knows only its flags, and quotes the store's response. The operator does this, because it
//! alone knows the names of the Secrets, and because the image may be older.

use standby_api::backup::Store;
use standby_api::reasons::BackupReason as Reason;

use super::State;

/// The path of the archive's store in the manifest.
pub(super) const ARCHIVE_STORE: &str = "spec.backup.store";
const NO_SECRET: &str = "it does not exist, or holds no key";

/// Describes a failure with `store`, which is at `path` in the manifest.
pub(super) fn describe(reported: &State, path: &str, store: &Store) -> State {
    let mut message = without_xml(&reported.message);
    // The kubelet mounts a missing Secret as an empty directory, so the node lists no keys.
    if message.starts_with("--encryption-dir") && message.ends_with("its keys []") {
        message = format!("--encryption-dir: {NO_SECRET}");
    } else if store.credentials_secret.is_some() && message.contains("; they have [].") {
        message = format!("--credentials-dir: {NO_SECRET}");
    }
    for (flag, field, secret) in [
        (
            "--encryption-dir",
            "encryptionSecret",
            &store.encryption_secret,
        ),
        (
            "--credentials-dir",
            "credentialsSecret",
            &store.credentials_secret,
        ),
        ("--ca-dir", "caSecret", &store.ca_secret),
        ("--volume-dir", "volume", &None),
        ("--url", "url", &None),
        ("--endpoint", "endpoint", &None),
        ("--region", "region", &None),
        (
            "--addressing virtual-hosted",
            "addressing: VirtualHosted",
            &None,
        ),
        ("--server-side-encryption", "serverSideEncryption", &None),
    ] {
        let secret = secret
            .as_ref()
            .map_or_default(|secret| format!(" (Secret {})", secret.name));
        message = message.replace(flag, &format!("{path}.{field}{secret}"));
    }
    if reported.reason == Reason::BucketNotFound {
        message = format!("{message}; create it, or correct {path}.url");
    }
    State::fails(reported.reason, message)
}

/// Whether a message from [`describe`] says that a Secret of the store is missing.
pub(super) fn lacks_secret(message: &str) -> bool {
    message.contains(NO_SECRET)
}

/// Keeps the code and the message of an XML response. The rest has IDs that differ with each request.
fn without_xml(message: &str) -> String {
    let Some(start) = message.find("<?xml").or_else(|| message.find("<Error>")) else {
        return message.to_owned();
    };
    let (text, xml) = message.split_at(start);
    // The library's own words describe the request, with its duration.
    let text = text.split_once(": Generic ").map_or(text, |(own, _)| own);
    let element = |tag| xml.split_once(tag)?.1.split(['<', '\n']).next();
    let mut parts = vec![text.trim_end_matches([':', ' '])];
    parts.extend(["<Code>", "<Message>"].into_iter().filter_map(element));
    parts.retain(|part| !part.is_empty());
    parts.join(": ")
}
