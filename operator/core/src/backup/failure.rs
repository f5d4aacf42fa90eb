//! Puts the failures of `standby-node` into the words of the manifest.
//!
//! The node knows only its flags, and quotes the store's response. The operator does this, because it
//! alone knows the names of the Secrets, and because the image may be older.

use standby_api::backup::Store;
use standby_api::reasons::BackupReason as Reason;
use standby_core::texts::store::{NO_CREDENTIALS, NO_KEYS};

use super::State;

/// The path of the archive's store in the manifest.
pub(super) const ARCHIVE_STORE: &str = "spec.backup.store";

/// A Secret of a store that does not exist, or is empty.
#[derive(Clone, Copy, Debug)]
pub(super) enum MissingSecret {
    Encryption,
    Credentials,
}

impl MissingSecret {
    /// The kubelet mounts a missing Secret as an empty directory, so the node lists no keys.
    fn find(message: &str, store: &Store) -> Option<Self> {
        if message.starts_with(Self::Encryption.flag()) && message.ends_with(NO_KEYS) {
            Some(Self::Encryption)
        } else if store.credentials_secret.is_some() && message.contains(NO_CREDENTIALS) {
            Some(Self::Credentials)
        } else {
            None
        }
    }

    /// The node's flag for the Secret's directory.
    const fn flag(self) -> &'static str {
        match self {
            Self::Encryption => "--encryption-dir",
            Self::Credentials => "--credentials-dir",
        }
    }
}

/// A state, with the cause that its reason is too coarse to name.
pub(super) struct Diagnosis {
    pub state: State,
    pub missing_secret: Option<MissingSecret>,
}

impl From<State> for Diagnosis {
    fn from(state: State) -> Self {
        Self {
            state,
            missing_secret: None,
        }
    }
}

/// Describes a failure with `store`, which is at `path` in the manifest.
pub(super) fn describe(reported: &State, path: &str, store: &Store) -> Diagnosis {
    let mut message = without_xml(&reported.message);
    let missing_secret = MissingSecret::find(&message, store);
    if let Some(secret) = missing_secret {
        message = format!("{}: it does not exist, or holds no key", secret.flag());
    }
    for (flag, field, secret) in [
        (
            MissingSecret::Encryption.flag(),
            "encryptionSecret",
            &store.encryption_secret,
        ),
        (
            MissingSecret::Credentials.flag(),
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
    Diagnosis {
        state: State::fails(reported.reason, message),
        missing_secret,
    }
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
