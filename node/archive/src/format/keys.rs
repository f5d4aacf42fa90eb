//! Encryption keys. Objects name their key, so old keys keep reading while a new one writes.

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use standby_core::texts::store::NO_KEYS;

use crate::error::{Error, Result};
use crate::files::{Files, value};
use crate::limits::KEY_MIN_BYTES;

/// The file that names the key for new objects.
const CURRENT: &str = "current";

/// Keys by ID. Without any, objects are not encrypted.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keys {
    /// The files as they were saved.
    all: Files,
    current: Option<String>,
}

impl Keys {
    /// Takes each file as a key whose ID is the file's name.
    pub fn from_files(mut all: Files) -> Result<Self> {
        let invalid = |what: String| Error::configuration(format!("--encryption-dir: {what}"));
        let named = all.remove(CURRENT).map(|file| value(&file));
        for (id, file) in &all {
            let key = file.trim_ascii();
            if key.len() < KEY_MIN_BYTES || id.len() > usize::from(u8::MAX) {
                return Err(invalid(format!(
                    "the key {id:?} has {} bytes, but needs at least {KEY_MIN_BYTES} and a name of \
                     at most 255; if backups were written with it, put the original back, and \
                     otherwise generate one with `openssl rand -hex 32`",
                    key.len()
                )));
            }
        }
        let ids: Vec<_> = all.keys().collect();
        // The contents are not quoted, because they may be a key by mistake.
        let current = match (named, ids.as_slice()) {
            (None, [only]) => Some(*only),
            (None, _) => None,
            (Some(named), _) => ids.iter().copied().find(|id| id.as_bytes() == named),
        };
        let current = current.cloned().ok_or_else(|| {
            let keys = if ids.is_empty() {
                NO_KEYS.to_owned()
            } else {
                format!("its keys {ids:?}")
            };
            invalid(format!(
                "it needs one key, or a file {CURRENT:?} with the name of one of {keys}"
            ))
        })?;
        Ok(Self {
            all,
            current: Some(current),
        })
    }

    /// The ID of the key for new objects.
    pub(crate) fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    pub(super) fn ids(&self) -> Vec<&String> {
        self.all.keys().collect()
    }

    /// The keys that the one object with this random `salt` may have. New objects get the first.
    pub(super) fn derive(
        &self,
        id: &str,
        salt: &[u8],
    ) -> Option<impl Iterator<Item = LessSafeKey>> {
        let salt = Salt::new(HKDF_SHA256, salt);
        let readings = readings(self.all.get(id)?).into_iter();
        Some(readings.map(move |key| {
            let secret = salt.extract(&key);
            let key = secret.expand(&[b"standby-archive"], &AES_256_GCM);
            let key = key.expect("HKDF can produce 32 bytes");
            LessSafeKey::new(UnboundKey::from(key))
        }))
    }
}

/// The key in `file`, the same lines with either line end, and then what versions up to 0.9.0 took
/// for those: the undecoded bytes of this file, or of one that an editor saved with a byte order mark.
///
/// The line ends are not normalized for new objects, because 0.10.0 could then not read them.
fn readings(file: &[u8]) -> Vec<Vec<u8>> {
    let key = value(file);
    let mut texts = Vec::new();
    if let Ok(text) = str::from_utf8(&key) {
        let unix = text.replace("\r\n", "\n");
        let windows = unix.replace('\n', "\r\n");
        texts.push(text.to_owned());
        texts.extend([unix, windows].into_iter().filter(|other| other != text));
    }
    let mut saved = vec![file.to_vec()];
    for key in texts {
        for line_end in ["\r\n", "\n", ""] {
            let text = format!("\u{feff}{key}{line_end}");
            saved.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
            saved.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            saved.push(text.into_bytes());
        }
        saved.push(key.into_bytes());
    }
    let undecoded = saved.iter().map(|file| file.trim_ascii().to_vec());
    std::iter::once(key).chain(undecoded).collect()
}
