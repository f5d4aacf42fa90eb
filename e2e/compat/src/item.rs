//! One element of the public surface, and the rule by which a build is compatible with a release.

use std::collections::BTreeSet;
use std::fmt;

const SEPARATOR: &str = " | ";

/// A named element with the properties that users can rely on, written `name | property | ...`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    name: String,
    properties: BTreeSet<String>,
}

impl Item {
    pub(crate) fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            properties: BTreeSet::new(),
        }
    }

    pub(crate) fn with(self, property: impl Into<String>) -> Self {
        self.with_all([property])
    }

    pub(crate) fn with_all(mut self, properties: impl IntoIterator<Item: Into<String>>) -> Self {
        self.properties
            .extend(properties.into_iter().map(Into::into));
        self
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.properties
            .iter()
            .try_for_each(|property| write!(f, "{SEPARATOR}{property}"))
    }
}

/// A sorted set of items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surface(BTreeSet<Item>);

impl Surface {
    /// Parses one item per line. Empty lines and lines that start with `#` are skipped.
    pub fn parse(text: &str) -> Self {
        text.lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(|line| {
                let mut parts = line.split(SEPARATOR);
                Item::new(parts.next().unwrap_or_default()).with_all(parts)
            })
            .collect()
    }

    /// Describes each item of `released` that is missing here or has lost a property. New items
    /// and new properties are compatible.
    pub fn breaks(&self, released: &Self) -> Vec<String> {
        let describe = |old: &Item| {
            let closest = self
                .0
                .iter()
                .filter(|new| new.name == old.name)
                .map(|new| {
                    old.properties
                        .difference(&new.properties)
                        .collect::<Vec<_>>()
                })
                .min_by_key(Vec::len);
            match closest {
                None => Some(format!("{}: removed", old.name)),
                Some(lost) if lost.is_empty() => None,
                Some(lost) => Some(format!("{}: lost {lost:?}", old.name)),
            }
        };
        released.0.iter().filter_map(describe).collect()
    }
}

impl FromIterator<Item> for Surface {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Self {
        Self(items.into_iter().collect())
    }
}

impl Extend<Item> for Surface {
    fn extend<I: IntoIterator<Item = Item>>(&mut self, items: I) {
        self.0.extend(items);
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|item| writeln!(f, "{item}"))
    }
}

#[cfg(test)]
mod tests;
