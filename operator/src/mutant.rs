//! Deliberate bugs, which show that the e2e tests of interruptions can fail. They exist only in debug
//! builds, where the variable `STANDBY_MUTANT` names the one to turn on.

/// A bug that does no harm unless the operator is interrupted.
#[derive(Clone, Copy, Debug)]
pub enum Mutant {
    /// During a revocation, the nodes' certificates count as current if the clients' is.
    FirstCertificateStandsForAll,
    /// If the creation of a CA fails, its Secret is deleted.
    FailedCreationUndone,
    /// A pod or PVC that exists although the cache lacks it is deleted.
    ExistingObjectReplaced,
}

impl Mutant {
    pub fn is_on(self) -> bool {
        cfg!(debug_assertions)
            && std::env::var("STANDBY_MUTANT").is_ok_and(|name| name == format!("{self:?}"))
    }
}
