//! Decides which certificates of declared users are valid.
//!
//! Each declaration of a user gets a [`Credential`], which its certificates carry. The operator keeps
//! the valid ones in a [`Credentials`] record, and etcd's store keeps a copy. Either can be rolled back, by
//! a restore or an approved loss. So copies are merged, and what one has withdrawn stays withdrawn.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Tells the certificates of one declaration from all others with that name. It is no secret.
///
/// The default value stands for a certificate without a credential, as 0.10.0 issued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Credential {
    /// Its number within the record.
    pub serial: u64,
    /// Differs if that number is used again, after all copies of the record were rolled back.
    pub nonce: u64,
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.serial, self.nonce)
    }
}

/// A text that is no [`Credential`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a credential has the form SERIAL-NONCE")]
pub struct ParseCredentialError;

impl FromStr for Credential {
    type Err = ParseCredentialError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (serial, nonce) = text.split_once('-').ok_or(ParseCredentialError)?;
        let number = |text: &str| text.parse().map_err(|_| ParseCredentialError);
        Ok(Self {
            serial: number(serial)?,
            nonce: number(nonce)?,
        })
    }
}

/// The valid credentials. A withdrawn one takes no space: it is absent, although its serial was issued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// Tells the record from those of other clusters. Each site has a record of its own.
    pub author: String,
    /// The highest serial so far.
    pub issued: u64,
    /// The credential of each user that has one.
    pub valid: BTreeMap<String, Credential>,
}

impl Credentials {
    /// Gives `user` a new credential in place of any other.
    pub fn issue(&mut self, user: &str, nonce: u64) {
        self.issued += 1;
        let serial = self.issued;
        self.valid
            .insert(user.to_owned(), Credential { serial, nonce });
    }

    /// Whether `credential` is the valid one of `user`.
    #[must_use]
    pub fn has(&self, user: &str, credential: Credential) -> bool {
        self.valid.get(user) == Some(&credential)
    }

    /// Whether `credential` is valid here, or too new for this copy to know it.
    fn tolerates(&self, user: &str, credential: Credential) -> bool {
        credential.serial > self.issued || self.has(user, credential)
    }

    /// Whether `credential` would be valid after a merge with `copy`.
    #[must_use]
    pub fn admits_with(&self, copy: &Self, user: &str, credential: Credential) -> bool {
        if copy.author != self.author {
            return self.has(user, credential);
        }
        (self.has(user, credential) && copy.tolerates(user, credential))
            || (copy.has(user, credential) && self.tolerates(user, credential))
    }

    /// This record with all that `copy` has issued and withdrawn. Another author's copy changes nothing.
    #[must_use]
    pub fn merged(&self, copy: &Self) -> Self {
        if copy.author != self.author {
            return self.clone();
        }
        let all = self.valid.iter().chain(&copy.valid);
        let valid = all.filter(|(user, credential)| self.admits_with(copy, user, **credential));
        Self {
            author: self.author.clone(),
            issued: self.issued.max(copy.issued),
            valid: valid
                .map(|(user, credential)| (user.clone(), *credential))
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests;
