//! The errors of authentication and authorization.

use tonic::{Code, Status};

use crate::limits::{AUTH_NAME_BYTES_MAX, PASSWORD_BYTES_MAX};

/// An auth error. Those that start with `standby:` do not exist in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum AuthError {
    #[error("etcdserver: authentication is not enabled")]
    NotEnabled,
    #[error("etcdserver: root user does not exist")]
    RootUserMissing,
    #[error("etcdserver: root user does not have root role")]
    RootRoleMissing,
    #[error("etcdserver: user name already exists")]
    UserExists,
    /// Also the answer to a request without credentials.
    #[error("etcdserver: user name is empty")]
    UserEmpty,
    #[error("etcdserver: user name not found")]
    UserNotFound,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: role name is empty")]
    RoleEmpty,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    Failed,
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: invalid auth management")]
    InvalidManagement,
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
    #[error("auth: authentication failed, password was given for no password user")]
    NoPasswordUser,
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes")]
    PasswordTooLong,
    #[error("standby: the name of a user or role must have at most {AUTH_NAME_BYTES_MAX} bytes")]
    NameTooLong,
    #[error("standby: authentication is required, and the primary has not enabled it yet")]
    NotReady,
    #[error(
        "standby: spec.etcd.auth (--root-password-file) keeps authentication enabled and sets \
         root's password; change it there"
    )]
    Managed,
    #[error("standby: the user may no longer read a watched key")]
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
            | Self::Managed => Code::FailedPrecondition,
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
