//! Encodes a queued item as gRPC messages. The encoded events are shared by all streams, so only
//! the start of each message is built for this one.

use bytes::Bytes;

use super::queue::{Item, ItemKind};
use crate::call::Pieces;
use crate::pb::etcdserverpb::{ResponseHeader, WatchResponse};

impl Item {
    /// Encodes the item as one response, or as fragments below `fragment_bytes` where possible if its
    /// watcher asked for them. `header` supplies everything but the revision.
    #[must_use]
    pub fn encode(self, header: ResponseHeader, fragment_bytes: usize) -> Pieces {
        let mut response = self.without_events(header);
        let ItemKind::Events(options, events) = self.kind else {
            return Pieces::of(&response);
        };
        let limit = if options.fragment {
            fragment_bytes
        } else {
            usize::MAX
        };
        response.fragment = true;
        let empty_bytes = prost::Message::encoded_len(&response);
        // Each message's start, with the position of its first event.
        let mut starts: Vec<(usize, Bytes)> = Vec::new();
        let mut first = 0;
        let mut message_bytes = 0;
        let mut total = 0;
        for (at, event) in events.iter().enumerate() {
            let size = event.encoded(options.prev_kv).len();
            if at > first && empty_bytes + message_bytes + size >= limit {
                starts.push((first, Pieces::frame(&response, message_bytes)));
                first = at;
                message_bytes = 0;
            }
            message_bytes += size;
            total += size;
        }
        response.fragment = false;
        starts.push((first, Pieces::frame(&response, message_bytes)));
        total += starts.iter().map(|(_, start)| start.len()).sum::<usize>();

        let mut starts = starts.into_iter().peekable();
        // The events stay alive until the end, because they hold the reservation.
        let parts = (0..events.len()).flat_map(move |at| {
            let start = starts.next_if(|(first, _)| *first == at);
            let event = events[at].encoded(options.prev_kv).clone();
            start.map(|(_, start)| start).into_iter().chain([event])
        });
        Pieces::new(parts, total)
    }

    fn without_events(&self, header: ResponseHeader) -> WatchResponse {
        let mut response = WatchResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..header
            }),
            watch_id: self.watch_id,
            ..WatchResponse::default()
        };
        match self.kind {
            ItemKind::Created => response.created = true,
            ItemKind::Rejected(reason) => {
                response.created = true;
                response.canceled = true;
                reason.clone_into(&mut response.cancel_reason);
            }
            ItemKind::Canceled => response.canceled = true,
            ItemKind::Compacted(at) => {
                response.canceled = true;
                response.compact_revision = at;
            }
            ItemKind::Progress | ItemKind::Events(..) => {}
        }
        response
    }
}
