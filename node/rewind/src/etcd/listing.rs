//! Lists keys at a fixed revision, in pages of a bounded size.

use std::collections::VecDeque;

use serde_json::json;

use super::Keys;
use super::gateway::{Binary, Gateway, Header, KeyValue, Page, Reply};
use crate::limits::{PAGE_BYTES, PAGE_KEYS_FIRST, PAGE_KEYS_MAX};
use crate::{Error, Primary, Result};

/// The `key` and `range_end` of a request for `keys`. To etcd, an end of `\0` means no upper bound.
fn range(keys: &Keys) -> (Binary, Binary) {
    let (key, end) = match keys {
        Keys::One(key) => (key.clone(), [key, &[0][..]].concat()),
        Keys::Prefix(prefix) => match prefix.iter().rposition(|byte| *byte < 0xff) {
            Some(last) => (
                prefix.clone(),
                [&prefix[..last], &[prefix[last] + 1]].concat(),
            ),
            None => (prefix.clone(), vec![0]),
        },
        Keys::All => (vec![0], vec![0]),
    };
    (Binary(key), Binary(end))
}

/// Reads the cluster's ID and current revision. It requests the start of `keys`, because the user may
/// have no permission for other keys.
pub(super) async fn header(gateway: &mut Gateway<impl Primary>, keys: &Keys) -> Result<Header> {
    let (start, _) = range(keys);
    let request = json!({"key": start, "count_only": true});
    Ok(gateway.call::<Reply>("kv/range", &request).await?.header)
}

pub(super) struct Listing {
    /// Where the next page starts; `None` after the last.
    from: Option<Binary>,
    end: Binary,
    revision: i64,
    /// The number of keys to request for the next page.
    limit: usize,
    page: VecDeque<KeyValue>,
    /// The number of keys that have been fetched.
    fetched: u64,
    /// The number of keys after the last fetched page.
    left: u64,
    /// The size of the fetched keys and values.
    pub bytes: u64,
}

impl Listing {
    pub fn new(keys: &Keys, revision: i64) -> Self {
        let (from, end) = range(keys);
        Self {
            from: Some(from),
            end,
            revision,
            limit: PAGE_KEYS_FIRST,
            page: VecDeque::new(),
            fetched: 0,
            left: 0,
            bytes: 0,
        }
    }

    /// Estimates the size of the whole listing from the average size of the keys so far.
    pub fn estimate(&self) -> u64 {
        self.bytes + (self.bytes / self.fetched.max(1)).saturating_mul(self.left)
    }

    /// Returns the next key without taking it, and fetches a page if necessary.
    pub async fn peek(&mut self, gateway: &mut Gateway<impl Primary>) -> Result<Option<&[u8]>> {
        while self.page.is_empty()
            && let Some(from) = &self.from
        {
            let revision = self.revision;
            let limit = self.limit;
            let request = json!({"key": from, "range_end": self.end,
                "revision": revision.to_string(), "limit": limit});
            match gateway.call("kv/range", &request).await {
                Err(Error::TooLarge(_)) if limit > 1 => self.limit = limit.div_ceil(8),
                Err(Error::Gone(_)) => {
                    return Err(Error::Gone(format!(
                        "revision {revision} has been compacted"
                    )));
                }
                page => self.accept(page?)?,
            }
        }
        Ok(self.page.front().map(|next| &*next.key))
    }

    /// Takes the key that [`Listing::peek`] has returned, if `condition` holds.
    pub fn take_if(&mut self, condition: bool) -> Option<KeyValue> {
        self.page.pop_front_if(|_| condition)
    }

    fn accept(&mut self, Page { kvs, more, count }: Page) -> Result<()> {
        self.from = match kvs.last() {
            _ if !more => None,
            Some(last) => Some(Binary([&*last.key, &[0]].concat())),
            None => return Err(Error::Failed("the node sent an empty page".to_owned())),
        };
        let bytes: usize = kvs
            .iter()
            .map(|entry| entry.key.len() + entry.value.len())
            .sum();
        // The next page aims for `PAGE_BYTES`, but grows slowly in case later values are larger.
        let fitting = PAGE_BYTES * kvs.len() / bytes.max(1);
        self.limit = fitting.clamp(1, PAGE_KEYS_MAX.min(4 * self.limit));
        self.left = count.unsigned_abs().saturating_sub(kvs.len() as u64);
        self.fetched += kvs.len() as u64;
        self.bytes += bytes as u64;
        self.page = kvs.into();
        Ok(())
    }
}
