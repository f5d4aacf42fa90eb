//! The user's choice of what a new cluster starts from.

use std::fmt;

/// The maximum length of a cluster ID.
const ID_LENGTH_MAX: usize = 64;

/// What a new cluster can start from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Candidate {
    /// The volumes that an earlier cluster of this name has left.
    Volumes,
    /// The latest state in the archive of the cluster with this ID.
    Archive(String),
    /// The source that `spec.bootstrap` names.
    Bootstrap,
    /// No data.
    Empty,
}

/// The value of the annotation `standby.dev/start-from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartChoice {
    /// What to start from.
    pub candidate: Candidate,
    /// The UID of the resource that the choice was made for. One that stays in Git is void for the next.
    pub uid: String,
}

impl Candidate {
    /// The archive `id`, unless that text could not be a cluster ID or be pasted into a shell.
    #[must_use]
    pub fn archive(id: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_id = (1..=ID_LENGTH_MAX).contains(&id.len()) && id.bytes().all(is_allowed);
        is_id.then(|| Self::Archive(id.to_owned()))
    }
}

impl StartChoice {
    /// Reads `<candidate>@<uid>`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (name, uid) = text.split_once('@').filter(|(_, uid)| !uid.is_empty())?;
        let candidate = match name {
            "volumes" => Candidate::Volumes,
            "bootstrap" => Candidate::Bootstrap,
            "empty" => Candidate::Empty,
            _ => Candidate::archive(name.strip_prefix("archive/")?)?,
        };
        let uid = uid.to_owned();
        Some(Self { candidate, uid })
    }
}

impl fmt::Display for StartChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.candidate {
            Candidate::Volumes => f.write_str("volumes")?,
            Candidate::Archive(id) => write!(f, "archive/{id}")?,
            Candidate::Bootstrap => f.write_str("bootstrap")?,
            Candidate::Empty => f.write_str("empty")?,
        }
        write!(f, "@{}", self.uid)
    }
}
