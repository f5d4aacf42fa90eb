//! The data keys of a cluster's Secrets.

/// Key of the certificate in every Secret.
pub const KEY_CERTIFICATE: &str = "tls.crt";
/// Key of the private key in every Secret.
pub const KEY_PRIVATE: &str = "tls.key";
/// Key of the CA's certificate.
pub const KEY_CA: &str = "ca.crt";

/// Key, in the CA Secret, of the next CA: already trusted, but not issuing yet.
pub const KEY_CA_NEXT: &str = "next.crt";
/// Key of the next CA's private key.
pub const KEY_CA_NEXT_PRIVATE: &str = "next.key";
/// Key of the previous CA: still trusted, but no longer issuing.
pub const KEY_CA_OLD: &str = "old.crt";
/// Key of the site secret that was derived from the previous CA's private key.
pub const KEY_CA_OLD_SITE_SECRET: &str = "old-site.key";

/// Key, in a node's Secret, of the secrets that tie etcd's tokens to this site.
pub const KEY_SITE_SECRETS: &str = "site.key";

/// Key, in a node's Secret, of the certificate that the feed port presents to other sites.
pub const KEY_FEED_CERTIFICATE: &str = "feed.crt";
/// Key of that certificate's private key.
pub const KEY_FEED_PRIVATE: &str = "feed.key";
/// Key of the feed CA's certificate, with which the feed port verifies other sites.
pub const KEY_FEED_CA: &str = "feed-ca.crt";
