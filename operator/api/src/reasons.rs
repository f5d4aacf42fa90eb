//! Condition reasons, Event reasons and `fault` values.
//!
//! The strings are released API and never change; the variant names are independent of them. The CRD fields that
//! carry them are plain strings, so a client can read a status written by a newer operator.

/// Defines a fieldless enum with an explicit string per variant, plus `ALL`, `as_str`, `Display` and `FromStr`.
/// Only an `extensible` one can gain a variant after its release.
macro_rules! string_enum {
    ($(#[$meta:meta])* extensible $name:ident { $($(#[$doc:meta])* $variant:ident = $text:expr,)+ }) => {
        string_enum! { @define $(#[$meta])* #[non_exhaustive] $name { $($(#[$doc])* $variant = $text,)+ } }

        impl $name {
            /// Every variant, in declaration order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];
        }
    };
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $text:expr,)+ }) => {
        string_enum! { @define $(#[$meta])* $name { $($(#[$doc])* $variant = $text,)+ } }

        impl $name {
            /// Every variant, in declaration order.
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$variant),+];
        }
    };
    (@define $(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $text:expr,)+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$doc])* $variant,)+
        }

        impl $name {
            /// The released string.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::reasons::UnknownReason;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let found = Self::ALL.iter().copied().find(|variant| variant.as_str() == text);
                found.ok_or_else(|| $crate::reasons::UnknownReason(text.to_owned()))
            }
        }
    };
}

mod condition;
mod fault;
mod frozen;
mod group;
mod site;

pub use condition::{ConditionReason, Phase};
pub use fault::Fault;
#[allow(deprecated, reason = "released paths")]
pub use frozen::{BackupReason, EventReason, RelayReason};
pub use group::GroupReason;
pub use site::SiteReason;

pub use crate::v1alpha1::reasons::EventType;

/// A string that matches no variant of the enum it was parsed as.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown reason {0:?}")]
pub struct UnknownReason(pub String);

#[cfg(test)]
mod tests;
