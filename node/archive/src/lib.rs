//! Base backups and archived log in object storage.
