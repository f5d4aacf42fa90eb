//! Which caches have been filled, by namespace: one that is gone must not keep the operator from looking after
//! the others. A cache that was filled once counts for good, however old it is.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits::{NAMESPACE_REFUSED_MS, ms};

/// How far the cache of one kind is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fill {
    NotYet,
    /// The API server says no.
    Refused,
    Once,
}

/// The caches of each namespace, by kind; those of everything there is belong to none.
type Caches = BTreeMap<Option<String>, BTreeMap<String, Fill>>;

/// Which caches have been filled; copies share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Filled(watch::Sender<Caches>);

/// One cache.
pub(super) struct Filling {
    all: Filled,
    namespace: Option<String>,
    kind: String,
}

impl Filled {
    /// One more cache, to be filled.
    pub fn expect(&self, namespace: Option<&str>, kind: &str) -> Filling {
        let filling = Filling {
            all: self.clone(),
            namespace: namespace.map(ToOwned::to_owned),
            kind: kind.to_owned(),
        };
        filling.is(Fill::NotYet);
        filling
    }

    /// Whether everything of a namespace has been listed: half of it would look like losses.
    pub fn is_whole(&self, namespace: &str) -> bool {
        let caches = self.0.borrow();
        let kinds = caches.get(&Some(namespace.to_owned()));
        kinds.is_none_or(|kinds| missing(kinds).is_none())
    }

    /// Waits until all are filled, but for those of namespaces that the API server refuses to list: these are
    /// waited for only so long, and returned. Says meanwhile what is missing.
    pub async fn all(&self, says: impl Fn(String)) -> Vec<String> {
        let mut news = self.0.subscribe();
        let whole = |caches: &Caches| {
            let first = caches.iter().find_map(first_missing);
            first.is_none_or(|first| {
                says(format!("{first} have not been listed yet"));
                false
            })
        };
        let patience = ms(NAMESPACE_REFUSED_MS);
        if timeout(patience, news.wait_for(whole)).await.is_ok() {
            return Vec::new();
        }
        let but_refused = |caches: &Caches| {
            whole(caches)
                || caches.iter().all(|(namespace, kinds)| {
                    missing(kinds).is_none() || (namespace.is_some() && refused(kinds))
                })
        };
        let caches = news.wait_for(but_refused).await;
        let caches = caches.expect("its sender is ours");
        let left_out = caches.iter().filter(|(_, kinds)| missing(kinds).is_some());
        left_out.filter_map(|(name, _)| name.clone()).collect()
    }
}

impl Filling {
    /// It was listed.
    pub fn done(&self) {
        self.is(Fill::Once);
    }

    /// The API server refuses to list it.
    pub fn refused(&self) {
        self.is(Fill::Refused);
    }

    fn is(&self, now: Fill) {
        self.all.0.send_if_modified(|caches| {
            let kinds = caches.entry(self.namespace.clone()).or_default();
            let before = kinds.get(&self.kind).copied();
            let changed = before != Some(now) && before != Some(Fill::Once);
            if changed {
                kinds.insert(self.kind.clone(), now);
            }
            changed
        });
    }
}

fn missing(kinds: &BTreeMap<String, Fill>) -> Option<&str> {
    let mut missing = kinds.iter().filter(|(_, fill)| **fill != Fill::Once);
    missing.next().map(|(kind, _)| kind.as_str())
}

fn first_missing((namespace, kinds): (&Option<String>, &BTreeMap<String, Fill>)) -> Option<String> {
    let kind = missing(kinds)?;
    Some(match namespace {
        Some(namespace) => format!("{kind} of namespace {namespace}"),
        None => kind.to_owned(),
    })
}

fn refused(kinds: &BTreeMap<String, Fill>) -> bool {
    kinds.values().any(|fill| *fill == Fill::Refused)
}
