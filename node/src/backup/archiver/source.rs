//! Opens the archiver's connections to the feed.

use standby_archive::{Archive, Error, Result};
use standby_control::archive::{ARCHIVE_CONFLICT, NEWER_FORMAT, SOURCE_UNREACHABLE};
use standby_core::feed::{Failure, FailureKind, Reply, Request, Source, Subscribe};
use standby_core::{ClusterId, Index, LogOutline, Position};

use super::{Archiver, NAME};
use crate::feed::Client;
use crate::feed::wire::Packet;
use crate::run::STANDALONE_CLUSTER;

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

    async fn open(&self, source: &Source, request: &Request) -> Result<Client> {
        let state = self.state.subscribe();
        let archived = move || {
            let cursor = state.borrow().progress.cursor();
            cursor.map_or(Index(0), |cursor| cursor.position.index)
        };
        let identity = (
            self.options.site_dir.as_deref(),
            self.options.interface.to_string(),
        );
        let client = Client::connect(source, identity, request, archived).await;
        client.map_err(|failure| source_error(source, &failure))
    }

    /// Sends `request` to a source whose data belongs in `archive` (B3).
    pub(super) async fn connect(
        &self,
        archive: &Archive,
        source: &Source,
        request: &Request,
    ) -> Result<Client> {
        let (own, theirs) = (archive.cluster_id(), self.archive_id(Some(source)).await?);
        if own != theirs {
            let message = format!(
                "the node {} now serves {theirs}, not {own}; restart the archiver",
                source.name
            );
            return Err(Error::new(ARCHIVE_CONFLICT, message));
        }
        self.open(source, request).await
    }

    /// The name of the archive's directory. All standalone nodes have the same cluster ID, so their
    /// volume's ID tells them apart.
    pub(super) async fn archive_id(&self, source: Option<&Source>) -> Result<String> {
        if let Some(id) = &self.options.cluster_id {
            return Ok(id.clone());
        }
        let source = source.ok_or_else(|| Error::new(SOURCE_UNREACHABLE, "no source is known"))?;
        let mut client = self
            .open(source, &self.subscribe(Position::START, true))
            .await?;
        let reply = client.next().await;
        let view = match reply.map_err(|failure| source_error(source, &failure))? {
            Packet::Reply(Reply::Accepted { state, .. }) => state.view,
            _ => None,
        };
        let starting = || source_error(source, &Failure::unreachable("it is still starting"));
        Ok(format!(
            "{STANDALONE_CLUSTER}-{}",
            view.ok_or_else(starting)?.primary.volume
        ))
    }
}
