//! Condition reasons, Event reasons and `fault` values.
//!
//! The strings are released API and never change; the variant names are independent of them. The CRD fields that
//! carry them are plain strings, so a client can read a status written by a newer operator.

/// Defines an enum with an explicit string per variant, plus `ALL`, `as_str`, `Display` and `FromStr`.
/// Each final `..Other` adds the variant `Other(Other)`, which has the strings of that enum.
macro_rules! string_enum {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)+ $(..$other:ident)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$doc])* $variant,)+
            $(#[doc = concat!("Any [`", stringify!($other), "`].")] $other($other),)*
        }

        impl $name {
            /// Every variant without a field, in declaration order.
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$variant),+];

            /// The released string.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    $(Self::$other(other) => other.as_str(),)*
                }
            }
        }

        $(impl From<$other> for $name {
            fn from(other: $other) -> Self {
                Self::$other(other)
            }
        })*

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::reasons::UnknownReason;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Self::ALL
                    .into_iter()
                    .find(|variant| variant.as_str() == text)
                    $(.or_else(|| text.parse().ok().map(Self::$other)))*
                    .ok_or_else(|| $crate::reasons::UnknownReason(text.to_owned()))
            }
        }
    };
}

mod backup;
mod condition;
mod event;
mod fault;
mod group;
mod relay;
mod site;

pub use backup::BackupReason;
pub use condition::{ConditionReason, Phase};
pub use event::{EventReason, EventType};
pub use fault::Fault;
pub use group::GroupReason;
pub use relay::RelayReason;
pub use site::SiteReason;

/// A string that matches no variant of the enum it was parsed as.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown reason {0:?}")]
pub struct UnknownReason(pub String);

#[cfg(test)]
mod tests;
