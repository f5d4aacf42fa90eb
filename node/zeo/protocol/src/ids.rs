//! Object and transaction IDs. Both are eight big-endian bytes on the wire.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// Decodes an ID; `None` unless `bytes` has eight bytes.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                Some(Self(u64::from_be_bytes(bytes.try_into().ok()?)))
            }

            /// The wire form.
            pub const fn to_bytes(self) -> [u8; 8] {
                self.0.to_be_bytes()
            }

            /// The next higher ID, saturating.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }

            /// The next lower ID, saturating.
            #[must_use]
            pub const fn previous(self) -> Self {
                Self(self.0.saturating_sub(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "0x{:016x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({:#x})", stringify!($name), self.0)
            }
        }
    };
}

id! {
    /// An object ID.
    Oid
}

id! {
    /// A transaction ID: a timestamp that increases with each commit. Also identifies the object
    /// revisions that the transaction wrote, and is then called a serial.
    Tid
}

impl Oid {
    /// The root object, from which all live objects are reachable.
    pub const ROOT: Self = Self(0);
}

impl Tid {
    /// The last transaction of an empty database, and the serial of a new object.
    pub const ZERO: Self = Self(0);
    /// Later than every transaction.
    pub const MAX: Self = Self(u64::MAX);
}
