//! The replicated ZODB object store.
