//! The endpoints of `usage` and `top`, without the node's type, which the dispatcher need not know.

use std::sync::Arc;

use standby_interface::Replication;

use super::boxed::BoxedHandler;
use crate::services::diagnosis::DiagnosisService;
use crate::state::Outcome;

/// The paths under `/standby/`.
#[derive(Clone)]
pub struct DiagnosisHandler(pub(super) BoxedHandler);

impl DiagnosisHandler {
    pub(super) fn new<R: Replication<Outcome>>(service: DiagnosisService<R>) -> Self {
        Self(Arc::new(move |request| {
            let response = service.clone().handle(request.map(drop));
            Box::pin(async { Ok(response.await) })
        }))
    }
}
