//! Opens the archiver's connections to the feed, and checks that a source has the archive's data.

use std::time::Duration;

use clap::ValueEnum as _;
use standby_archive::{Archive, Cursor, Error, Likeness, Result, Stamp};
use standby_control::archive::{ARCHIVE_CONFLICT, NEWER_FORMAT, SOURCE_UNREACHABLE};
use standby_core::feed::{Failure, FailureKind, Reply, Request, Source, Subscribe};
use standby_core::{ClusterId, Index, LogOutline, Micros, Position};

use super::{Archiver, NAME};
use crate::backup::standalone_archive_id;
use crate::config::{InterfaceName, STANDALONE_CLUSTER};
use crate::feed::Client;
use crate::feed::wire::Packet;
use crate::limits::ARCHIVE_COMPARE_MS;

pub(super) fn source_error(source: &Source, failure: &Failure) -> Error {
    let reason = match failure.kind {
        FailureKind::NewerFormat => NEWER_FORMAT,
        _ => SOURCE_UNREACHABLE,
    };
    let message = format!(
        "the node {} does not feed the archiver: {failure}",
        source.name
    );
    Error::new(reason, message)
}

pub(super) fn unexpected(source: &Source) -> Error {
    source_error(
        source,
        &Failure::unreachable("it sent an unexpected message"),
    )
}

impl Archiver {
    pub(super) fn cluster_id(&self) -> ClusterId {
        let given = self.options.cluster_id.as_deref();
        ClusterId(given.unwrap_or(STANDALONE_CLUSTER).to_owned())
    }

    /// The handshake of a subscriber whose log ends at `position`.
    pub(super) fn subscribe(&self, position: Position, probe: bool) -> Request {
        Request::Subscribe(Subscribe {
            cluster_id: self.cluster_id(),
            name: NAME.to_owned(),
            log: LogOutline {
                base: position,
                epochs: Vec::new(),
                last: position,
            },
            commit: position.index,
            probe,
        })
    }

    async fn open(
        &self,
        source: &Source,
        interface: InterfaceName,
        request: &Request,
    ) -> Result<Client, Failure> {
        let state = self.state.subscribe();
        let clock = self.clock.clone();
        let ping = move || {
            let cursor = state.borrow().progress.cursor();
            let archived = cursor.map_or(Index(0), |cursor| cursor.position.index);
            (Micros::from_millis(clock.now().unix_ms), archived)
        };
        let site_dir = self.options.site_dir.as_deref();
        Client::connect(source, site_dir, interface.to_string(), request, ping).await
    }

    /// A source's interface, and its answer to a probe. A node refuses every interface but its own.
    async fn probe(&self, source: &Source) -> Result<(InterfaceName, Packet)> {
        let request = self.subscribe(Position::START, true);
        let known = self.state.borrow().interface;
        let mut interface = known.unwrap_or(self.options.interface);
        let mut others = InterfaceName::value_variants()
            .iter()
            .filter(move |other| **other != interface);
        let reply = loop {
            let reply = async { self.open(source, interface, &request).await?.next().await };
            match (reply.await, others.next()) {
                (Err(failure), Some(next)) if failure.kind == FailureKind::OtherInterface => {
                    interface = *next;
                }
                (reply, _) => break reply.map_err(|failure| source_error(source, &failure))?,
            }
        };
        if known.is_none() {
            self.update(|state| state.interface = Some(interface));
            // Only now can the archive's record be checked or rewritten.
            self.list_now.notify_one();
        }
        Ok((interface, reply))
    }

    /// The interface that the first source to answer served.
    pub(super) async fn interface(&self, source: &Source) -> Result<InterfaceName> {
        let known = self.state.borrow().interface;
        match known {
            Some(interface) => Ok(interface),
            None => Ok(self.probe(source).await?.0),
        }
    }

    /// The stamp of the archived log that ends at `end`.
    pub(super) async fn archived_stamp(
        &self,
        archive: &Archive,
        end: Cursor,
    ) -> Result<Option<Stamp>> {
        let (known, trail) = {
            let state = self.state.borrow();
            (state.stamp, state.progress.trail(end))
        };
        let stamp = match known.filter(|(at, _)| *at == end && !trail.logs.is_empty()) {
            Some((_, stamp)) => Some(stamp),
            None => archive.stamp(end, trail).await?,
        };
        self.update(|state| state.stamp = stamp.map(|stamp| (end, stamp)));
        Ok(stamp)
    }

    /// Compares the source's log with the archived one that ends at `end` (B3). Call it after
    /// opening the connection that it vouches for, which a restart of the source would close.
    pub(super) async fn compare(
        &self,
        archive: &Archive,
        source: &Source,
        end: Cursor,
    ) -> Result<Likeness> {
        let stamp = self.archived_stamp(archive, end).await?;
        let end = end.position;
        let likeness = self.compare_stamp(source, stamp, end).await?;
        if matches!(likeness, None | Some(Likeness::Different)) {
            self.update(|state| state.is_own = Some(false));
        }
        likeness.ok_or_else(|| {
            let detail = format!("it lags or was rolled back, because the archive ends at {end}");
            source_error(source, &Failure::new(FailureKind::Behind, detail))
        })
    }

    /// Compares the source's log with one that has `stamp` at `end`. `None` if the source's is shorter.
    pub(super) async fn compare_stamp(
        &self,
        source: &Source,
        stamp: Option<Stamp>,
        end: Position,
    ) -> Result<Option<Likeness>> {
        let interface = self.interface(source).await?;
        // Without a stamp, the positions can still show a difference.
        let request = self.subscribe(stamp.map_or(end, |stamp| stamp.after), stamp.is_none());
        let compared = async {
            let client = self.open(source, interface, &request).await?;
            match (read_stamp(client, stamp, end).await?, stamp) {
                (Likeness::Unknown, Some(archived)) if archived.unix_ms.is_some() => {
                    let probe = self.subscribe(end, true);
                    ask_for_stamp(self.open(source, interface, &probe).await?, archived).await
                }
                (likeness, _) => Ok(likeness),
            }
        };
        let compared =
            tokio::time::timeout(Duration::from_millis(ARCHIVE_COMPARE_MS), compared).await;
        match compared.unwrap_or_else(|_| Err(Failure::unreachable("reading its log timed out"))) {
            Err(failure) if failure.kind == FailureKind::Diverged => Ok(Some(Likeness::Different)),
            Err(failure) if failure.kind == FailureKind::Behind => Ok(None),
            compared => compared
                .map(Some)
                .map_err(|failure| source_error(source, &failure)),
        }
    }

    /// Sends `request` to a source whose data belongs in `archive` (B3).
    pub(super) async fn connect(
        &self,
        archive: &Archive,
        source: &Source,
        request: &Request,
    ) -> Result<Client> {
        let own = archive.cluster_id();
        let theirs = self.archive_id(Some(source)).await?;
        if own != theirs {
            let message = format!(
                "the node {} now serves {theirs}, not {own}; restart the archiver",
                source.name
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        let client = self
            .open(source, self.interface(source).await?, request)
            .await;
        client.map_err(|failure| source_error(source, &failure))
    }

    /// The name of the archive's directory.
    pub(super) async fn archive_id(&self, source: Option<&Source>) -> Result<String> {
        if let Some(id) = &self.options.cluster_id {
            return Ok(id.clone());
        }
        let source = source.ok_or_else(|| Error::new(SOURCE_UNREACHABLE, "no source is known"))?;
        let view = match self.probe(source).await?.1 {
            Packet::Reply(Reply::Accepted { state, .. }) => state.view,
            _ => None,
        };
        let starting = || source_error(source, &Failure::unreachable("it is still starting"));
        let volume = view.ok_or_else(starting)?.primary.volume;
        Ok(standalone_archive_id(&volume))
    }
}

/// Reads a source's log up to `end`, and compares its stamp with the archive's.
async fn read_stamp(
    mut client: Client,
    archived: Option<Stamp>,
    end: Position,
) -> Result<Likeness, Failure> {
    let mut at = archived.map_or(end, |stamp| stamp.after);
    let mut stamp = Stamp::new(at);
    loop {
        let Packet::Reply(reply) = client.next().await? else {
            continue;
        };
        match reply {
            Reply::Accepted { start, .. } if start.and(archived).is_none() => {
                return Ok(Likeness::Unknown);
            }
            Reply::Released => return Ok(Likeness::Unknown),
            // It has sent all that it has.
            Reply::Heartbeat { state, .. } if state.commit == at.index => {
                return Err(Failure::new(FailureKind::Behind, ""));
            }
            Reply::Entries { entries, .. } => {
                at = stamp.advance(at, &entries, end);
                let is_at_end = at.index == end.index;
                if Some(stamp) != archived || at.epoch > end.epoch || is_at_end && at != end {
                    return Ok(Likeness::Different);
                }
                if is_at_end {
                    return Ok(Likeness::Same);
                }
            }
            _ => {}
        }
    }
}

/// Compares the stamp of a source that has released the archive's last clock entry. `client` has sent a
/// probe at the archive's end.
///
/// This proves as much as [`read_stamp`]. The source sends a stamp only if its log has that position
/// and every entry after it, so none is missing. The stamp is its last clock entry up to there. A log
/// that diverged earlier began a new term, whose first command follows a new clock entry, so its
/// last clock entry has another time. A source that sends no stamp proves nothing.
async fn ask_for_stamp(mut client: Client, archived: Stamp) -> Result<Likeness, Failure> {
    loop {
        match client.next().await? {
            Packet::Stamp(stamp) if stamp == archived => return Ok(Likeness::Same),
            Packet::Stamp(_) => return Ok(Likeness::Different),
            Packet::Reply(Reply::Accepted { .. }) => return Ok(Likeness::Unknown),
            _ => {}
        }
    }
}
