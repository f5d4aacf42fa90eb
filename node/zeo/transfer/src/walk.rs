//! Loads the objects that the root reaches, as of one transaction.

use roaring::RoaringTreemap;
use standby_core::texts::zeo::POS_KEY_ERROR;
use standby_zeo_protocol::{Oid, RecordError, Tid, record};

use crate::client::Revision;
use crate::limits::CHECK_REQUESTS;
use crate::remote::damage;
use crate::{Client, ClientError};

/// An object, and the first one that was found to refer to it.
#[derive(Clone, Copy)]
pub(crate) struct Link {
    pub oid: Oid,
    pub referrer: Option<Oid>,
}

impl std::fmt::Display for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "object {}", self.oid)?;
        self.referrer.map_or(Ok(()), |referrer| {
            write!(f, ", to which {referrer} refers,")
        })
    }
}

pub(crate) enum Found {
    /// The revision, and whether its references could be read.
    Record(Revision, Result<(), RecordError>),
    Missing,
    /// The server cannot read the record.
    Damaged(String),
}

pub(crate) struct Walk {
    last: Tid,
    seen: RoaringTreemap,
    unvisited: Vec<Link>,
}

impl Walk {
    pub fn new(last: Tid) -> Self {
        let mut walk = Self {
            last,
            seen: RoaringTreemap::new(),
            unvisited: Vec::new(),
        };
        if last > Tid::ZERO {
            walk.add(Oid::ROOT, None);
        }
        walk
    }

    /// Moves a finished walk to a later transaction. It visits `changed` again, and those objects
    /// that they lead to and that it has not seen.
    pub fn advance(&mut self, last: Tid, changed: impl Iterator<Item = Oid>) {
        self.last = last;
        for oid in changed {
            self.forget(oid);
            self.add(oid, None);
        }
    }

    /// Visits an object again if another reference to it is found.
    pub fn forget(&mut self, oid: Oid) {
        self.seen.remove(oid.0);
    }

    /// Includes an object, unless it is included already.
    pub fn add(&mut self, oid: Oid, referrer: Option<Oid>) {
        if self.seen.insert(oid.0) {
            self.unvisited.push(Link { oid, referrer });
        }
    }

    pub fn is_done(&self) -> bool {
        self.unvisited.is_empty()
    }

    /// Visits some objects in one round trip, holding one record at a time.
    pub async fn step(
        &mut self,
        client: &mut Client,
        mut visit: impl FnMut(Link, Found),
    ) -> Result<(), ClientError> {
        let from = self.unvisited.len().saturating_sub(CHECK_REQUESTS);
        let before = self.last.next();
        let request = |link: Link| (link, client.request("loadBefore", (link.oid, before)));
        let requests: Vec<_> = self.unvisited.drain(from..).map(request).collect();
        for (link, request) in requests {
            let found = match client
                .reply(request)
                .await
                .and_then(|reply| Revision::from_reply(&reply))
            {
                Ok(Some(revision)) => {
                    let read =
                        record::references(&revision.data, |oid| self.add(oid, Some(link.oid)));
                    Found::Record(revision, read)
                }
                Ok(None) => Found::Missing,
                Err(error) if error.is(POS_KEY_ERROR) => Found::Missing,
                Err(error) => Found::Damaged(damage(error)?),
            };
            visit(link, found);
        }
        Ok(())
    }
}
