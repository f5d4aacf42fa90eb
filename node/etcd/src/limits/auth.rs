//! Authentication.

/// Maximum size of the name of a user or role. It is part of engine keys and of tokens.
pub const AUTH_NAME_BYTES_MAX: usize = 1_024;
/// Maximum size of a request to the Auth service. Many can wait for bcrypt at once.
pub const AUTH_REQUEST_BYTES_MAX: usize = 16 << 10;
/// Users and roles may take the memory limit divided by this.
pub const AUTH_MEMORY_DIVISOR: u64 = 16;
/// Memory charged for a user, a role, a user's role or a role's permission, in addition to its bytes.
pub const AUTH_ITEM_BYTES: usize = 320;
/// The bytes of a user or role are charged this many times: in its record, and in the indexes of names and
/// of keys.
pub const AUTH_RECORD_COPIES: usize = 3;
/// Under a tenant quota, memory charged for each region that a tenant may write, in the old ledger and in the new.
pub const LEDGER_WRITER_BYTES: u64 = 80;
/// The size of a bcrypt hash.
pub const PASSWORD_HASH_BYTES: usize = 60;
/// Interval at which the primary reads `--root-password-file`.
pub const AUTH_CHECK_MS: u64 = 1_000;
/// How long a request waits for auth to be enabled on a node with `--root-password-file`.
pub const AUTH_READY_WAIT_MS: u64 = 3_000;
/// Polling interval of that wait.
pub const AUTH_READY_POLL_MS: u64 = 50;
/// etcd's default bcrypt cost.
pub const BCRYPT_COST: u32 = 10;
/// bcrypt uses no more of a password.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// Password hashing may use the CPUs divided by this, and at least one.
pub const PASSWORD_CPU_DIVISOR: usize = 2;
/// Maximum number of passwords that wait to be hashed, or to be verified for one user.
pub const PASSWORD_QUEUE_MAX: usize = 1_024;
/// How long a password waits for its turn.
pub const PASSWORD_WAIT_MS: u64 = 15_000;
/// Maximum number of users whose verified password is remembered.
pub const PASSWORDS_REMEMBERED_MAX: usize = 4_096;
/// etcd's default lifetime of a token.
pub const TOKEN_TTL_S: u64 = 300;
/// Maximum number of verified tokens that a node remembers.
pub const TOKENS_REMEMBERED_MAX: usize = 16_384;
