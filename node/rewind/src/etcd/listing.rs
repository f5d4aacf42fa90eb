//! Lists keys at a fixed revision, in pages of a bounded size.

use std::collections::VecDeque;

use serde_json::json;

use super::Keys;
use super::gateway::{Binary, Gateway, Header, KeyValue, Page, Reply};
use crate::limits::{PAGE_BYTES, PAGE_KEYS_FIRST, PAGE_KEYS_MAX};
use crate::{Error, Primary, Result};

/// etcd's `key` and `range_end`.
fn range(keys: &Keys) -> (Binary, Binary) {
    let (key, end) = match keys {
        Keys::One(key) => (key.clone(), [key, &[0][..]].concat()),
        Keys::Prefix(prefix) => match prefix.iter().rposition(|byte| *byte < 0xff) {
            Some(at) => (prefix.clone(), [&prefix[..at], &[prefix[at] + 1]].concat()),
            None => (prefix.clone(), vec![0]),
        },
        Keys::All => (vec![0], vec![0]),
    };
    (Binary(key), Binary(end))
}

/// The cluster's ID and current revision, from a read that a user with access to `keys` may make.
pub(super) async fn header(gateway: &mut Gateway<impl Primary>, keys: &Keys) -> Result<Header> {
    let request = json!({"key": range(keys).0, "count_only": true});
    Ok(gateway.call::<Reply>("kv/range", &request).await?.header)
}

pub(super) struct Listing {
    /// Where the next page starts; `None` after the last.
    from: Option<Binary>,
    end: Binary,
    revision: i64,
    limit: usize,
    page: VecDeque<KeyValue>,
    /// The keys that have been fetched, and those that follow.
    fetched: u64,
    left: u64,
    /// The size of the former.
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

    /// The size of the whole listing.
    pub fn estimate(&self) -> u64 {
        self.bytes + (self.bytes / self.fetched.max(1)).saturating_mul(self.left)
    }

    /// The next key, which stays the next until it is taken.
    pub async fn peek(&mut self, gateway: &mut Gateway<impl Primary>) -> Result<Option<&[u8]>> {
        while let Some(from) = self.from.as_ref().filter(|_| self.page.is_empty()) {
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
        Ok(self.page.front().map(|it| &*it.key))
    }

    pub fn take_if(&mut self, is_due: bool) -> Option<KeyValue> {
        self.page.pop_front_if(|_| is_due)
    }

    fn accept(&mut self, Page { kvs, more, count }: Page) -> Result<()> {
        self.from = match kvs.last() {
            _ if !more => None,
            Some(last) => Some(Binary([&*last.key, &[0]].concat())),
            None => return Err(Error::Failed("the node sent an empty page".to_owned())),
        };
        let bytes: usize = kvs.iter().map(|it| it.key.len() + it.value.len()).sum();
        let fitting = PAGE_BYTES * kvs.len() / bytes.max(1);
        self.limit = fitting.clamp(1, PAGE_KEYS_MAX.min(4 * self.limit));
        self.left = count.unsigned_abs().saturating_sub(kvs.len() as u64);
        self.fetched += kvs.len() as u64;
        self.bytes += bytes as u64;
        self.page = kvs.into();
        Ok(())
    }
}
