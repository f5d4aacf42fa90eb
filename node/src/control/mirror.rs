//! A control session with a mirror, whose calls go to the interface.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use standby_control::session::NodeSession;
use standby_interface::Interface;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::timeout_at;

use super::session::{CloseReason, Session, silent_at};

/// The interface, as a mirror's session uses it.
pub struct MirrorTarget {
    pub(super) is_mirroring: Box<dyn Fn() -> bool + Send + Sync>,
    pub(super) call: Box<dyn Fn(Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>,
}

impl MirrorTarget {
    /// Runs the calls on `server`, because the control thread must not wait for the disk.
    pub fn new(interface: &Arc<impl Interface>, server: Handle) -> Self {
        let state = Arc::clone(interface);
        let interface = Arc::clone(interface);
        Self {
            is_mirroring: Box::new(move || state.is_mirroring()),
            call: Box::new(move |call| {
                let interface = Arc::clone(&interface);
                let task = server.spawn(async move { interface.mirror(call).await });
                Box::pin(async { task.await.ok().flatten() })
            }),
        }
    }
}

impl Session {
    /// Answers the command `AttachMirror`, and then each call.
    pub(super) async fn serve_mirror(
        &self,
        mut session: NodeSession<impl AsyncRead + AsyncWrite + Unpin>,
        sequence: u64,
    ) -> Result<(), CloseReason> {
        session.send(&self.report(sequence).await?)?;
        let mut session = session.into_mirror();
        loop {
            let call = timeout_at(silent_at(), session.recv()).await;
            let Some(call) = call.map_err(|_| CloseReason::Silent)?? else {
                return Ok(());
            };
            session.send(&(self.mirror.call)(call).await.ok_or(CloseReason::Mirror)?)?;
        }
    }
}
