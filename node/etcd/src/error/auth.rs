//! The errors of authentication and authorization.

use standby_core::texts::etcd::{
    AUTH_FAILED, AUTH_NOT_ENABLED, AUTH_STORE_OLD, INVALID_TOKEN, PERMISSION_DENIED,
    STANDBY_PREFIX, USER_EMPTY, USER_NOT_FOUND,
};
use tonic::{Code, Status};

use crate::limits::{AUTH_NAME_BYTES_MAX, PASSWORD_BYTES_MAX};

/// An auth error. Those that start with `standby:` do not exist in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum AuthError {
    #[error("etcdserver: {AUTH_NOT_ENABLED}")]
    NotEnabled,
    #[error("etcdserver: root user does not exist")]
    RootUserMissing,
    #[error("etcdserver: root user does not have root role")]
    RootRoleMissing,
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// Also the answer to a request without credentials.
    #[error("etcdserver: {USER_EMPTY}")]
    UserEmpty,
    #[error("etcdserver: {USER_NOT_FOUND}")]
    UserNotFound,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    #[error("etcdserver: {AUTH_FAILED}, invalid user ID or password")]
    Failed,
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    #[error("etcdserver: {PERMISSION_DENIED}")]
    PermissionDenied,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("etcdserver: {INVALID_TOKEN}")]
    InvalidToken,
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    #[error("etcdserver: revision of {AUTH_STORE_OLD}")]
    OldRevision,
    #[error("auth: {AUTH_FAILED}, password was given for no password user")]
    NoPasswordUser,
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes")]
    PasswordTooLong,
    #[error(
        "{STANDBY_PREFIX} the name of a user or role must have at most {AUTH_NAME_BYTES_MAX} bytes"
    )]
    NameTooLong,
    #[error(
        "{STANDBY_PREFIX} users, roles and permissions fill their share of the memory limit; delete \
         some, or raise the limit"
    )]
    MemoryFull,
    #[error("{STANDBY_PREFIX} authentication is required, and the primary has not enabled it yet")]
    NotReady,
    #[error(
        "{STANDBY_PREFIX} spec.etcd.auth (--root-password-file) keeps authentication enabled and sets \
         root's password; change it there"
    )]
    Managed,
    #[error("{STANDBY_PREFIX} spec.etcd.users keeps authentication enabled; empty that list first")]
    UsersDeclared,
    #[error("{STANDBY_PREFIX} the user may no longer read a watched key")]
    WatchRevoked,
}

impl AuthError {
    /// The gRPC code that etcd uses for this error.
    #[must_use]
    pub const fn code(self) -> Code {
        match self {
            Self::NotEnabled
            | Self::RootUserMissing
            | Self::RootRoleMissing
            | Self::UserExists
            | Self::UserNotFound
            | Self::RoleExists
            | Self::RoleNotFound
            | Self::RoleNotGranted
            | Self::PermissionNotGranted
            | Self::MemoryFull
            | Self::Managed
            | Self::UsersDeclared => Code::FailedPrecondition,
            Self::UserEmpty
            | Self::RoleEmpty
            | Self::Failed
            | Self::PermissionNotGiven
            | Self::InvalidManagement
            | Self::OldRevision
            | Self::NameTooLong => Code::InvalidArgument,
            Self::PermissionDenied => Code::PermissionDenied,
            Self::InvalidToken => Code::Unauthenticated,
            // etcd assigns no code to these.
            Self::NoPasswordUser | Self::VerifyOnly | Self::PasswordTooLong => Code::Unknown,
            // Clients then recreate the stream's watches, and only the forbidden ones fail.
            Self::NotReady | Self::WatchRevoked => Code::Unavailable,
        }
    }

    /// The `cancel_reason` of a refused watch, which etcd formats as a Go error.
    #[must_use]
    pub const fn cancel_reason(self) -> &'static str {
        match self {
            Self::InvalidToken => {
                "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
            }
            Self::OldRevision => {
                "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
            }
            Self::UserEmpty => {
                "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
            }
            _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
        }
    }
}

impl From<AuthError> for Status {
    fn from(error: AuthError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}
