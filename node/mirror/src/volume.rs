//! Turns a failure to store the copy into an error with a reason.

use std::io;

use standby_archive::Error;
use standby_control::archive::VOLUME_ERROR;
use standby_control::mirror::SOURCE_EXCEEDS_VOLUME;

/// A full disk has its own reason, because the user can fix it with a larger volume.
pub(crate) fn volume_error(error: impl std::error::Error + 'static) -> Error {
    let error: &(dyn std::error::Error + 'static) = &error;
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    let is_full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
    if causes.any(|cause| cause.downcast_ref().is_some_and(is_full)) {
        return Error::caused_by(
            SOURCE_EXCEEDS_VOLUME,
            "the source needs a larger volume",
            error,
        );
    }
    Error::caused_by(VOLUME_ERROR, "cannot store the copy", error)
}
