//! Remembers the counts of paginated listings at past revisions.
//!
//! Each page reports how many keys are left. The tree has to examine every leaf in which a key was
//! created or deleted since the listing's revision. With the previous page's count, it examines
//! only those of one page.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::tree::{Node, Span};
use crate::limits::{INDEX_LISTING_BYTES_MAX, INDEX_LISTING_KEYS_MIN, INDEX_LISTINGS_MAX};

/// The number of keys from `from` to `to` at `revision`, which never changes.
#[derive(Debug)]
struct Listing {
    revision: i64,
    from: Box<[u8]>,
    to: Option<Box<[u8]>>,
    count: u64,
}

/// The most recent listings, oldest first.
#[derive(Debug, Default)]
pub(super) struct Listings(Mutex<VecDeque<Listing>>);

impl Listings {
    /// Like [`Node::count`].
    pub fn count(&self, root: &Node, span: Span<'_>, revision: i64) -> u64 {
        // This includes the revision that is being written, whose count may still change.
        if root.is_stable_at(revision) {
            return root.count(span, revision);
        }
        let from = span.from.unwrap_or_default();
        let count = match self.take(from, span.to, revision) {
            Some(earlier) => {
                let listed = Span {
                    from: Some(&earlier.from),
                    to: Some(from),
                };
                earlier.count - root.count(listed, revision)
            }
            None => root.count(span, revision),
        };
        let bytes = from.len() + span.to.map_or(0, <[u8]>::len);
        if count >= INDEX_LISTING_KEYS_MIN && bytes <= INDEX_LISTING_BYTES_MAX {
            let mut listings = self.0.lock();
            if listings.len() == INDEX_LISTINGS_MAX {
                listings.pop_front();
            }
            listings.push_back(Listing {
                revision,
                from: from.into(),
                to: span.to.map(Box::from),
                count,
            });
        }
        count
    }

    /// Removes the listing with this end and revision that is closest before `from`.
    fn take(&self, from: &[u8], to: Option<&[u8]>, revision: i64) -> Option<Listing> {
        let mut listings = self.0.lock();
        let precedes = |listing: &Listing| {
            listing.revision == revision && listing.to.as_deref() == to && *listing.from <= *from
        };
        let earlier = listings
            .iter()
            .enumerate()
            .filter(|(_, listing)| precedes(listing));
        let (at, _) = earlier.max_by_key(|(_, listing)| &listing.from)?;
        listings.remove(at)
    }
}
