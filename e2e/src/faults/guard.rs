//! The guard that reverts an injected fault.

/// The guard of an injected fault. Dropping it reverts the fault.
#[must_use = "dropping the guard reverts the fault immediately"]
pub struct FaultGuard {
    undo: Option<Box<dyn FnOnce() + Send>>,
}

impl FaultGuard {
    pub(super) fn new(undo: impl FnOnce() + Send + 'static) -> Self {
        Self {
            undo: Some(Box::new(undo)),
        }
    }

    /// A guard that runs a command to revert the fault.
    pub fn by_command(args: Vec<String>) -> Self {
        Self::new(move || {
            // The command fails if the host is gone, and then there is nothing to revert.
            let _ = std::process::Command::new(&args[0])
                .args(&args[1..])
                .output();
        })
    }

    /// Reverts the fault.
    pub fn undo(self) {
        drop(self);
    }
}

impl Drop for FaultGuard {
    fn drop(&mut self) {
        if let Some(undo) = self.undo.take() {
            undo();
        }
    }
}
