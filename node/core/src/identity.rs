//! The DNS names that tell the holders of certificates apart. The operator issues them, and each
//! port of a node admits some.

/// A node. Its peers require this name.
pub const NODE: &str = "node.standby.dev";
/// The operator. A control port takes commands from no other client.
pub const OPERATOR: &str = "operator.standby.dev";
/// An application with the Secret `NAME-client-tls`. This is also its common name.
pub const CLIENT: &str = "client.standby.dev";
/// An archiver, as the operator sees it.
pub const ARCHIVER: &str = "archiver.standby.dev";
/// A mirror. A control port takes only mirrored data from it.
pub const MIRROR: &str = "mirror.standby.dev";
/// A feed port, as other sites see it. Asking for this name selects `feed.crt`, `feed.key` and
/// `feed-ca.crt` in `--tls-dir`.
pub const FEED: &str = "feed.standby.dev";
/// Follows the name of a site, whose certificate opens only the feed port.
pub const SITE_SUFFIX: &str = ".feed.standby.dev";
/// Follows the name of a declared user, so that no user can take another holder's name. Nodes refuse
/// such a certificate while auth is off. The suffix only takes access away, so any CA may use it.
pub const USER_SUFFIX: &str = ".user.standby.dev";
