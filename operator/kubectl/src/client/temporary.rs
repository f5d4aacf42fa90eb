//! Objects that a verb creates for its own use, and deletes before it ends.

use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::core::{Request, Status};
use serde_json::Value;

use super::{ApiCall, ApiClient, MANAGER};
use crate::error::Result;
use crate::output::note;

/// The path of an API, and one of its resources.
pub(crate) type Kind = (&'static str, &'static str);

/// The objects that have been created in the client's namespace.
pub(crate) struct Temporary<'a> {
    api: &'a ApiClient,
    created: Vec<(Kind, Value)>,
}

impl<'a> Temporary<'a> {
    pub fn new(api: &'a ApiClient) -> Self {
        let created = Vec::new();
        Self { api, created }
    }

    fn request(&self, (group, resource): Kind) -> Request {
        Request::new(format!(
            "{group}/namespaces/{}/{resource}",
            self.api.namespace
        ))
    }

    /// Creates `object`. If one with its name exists, that stays as it is, also after [`Self::delete`].
    pub async fn create(&mut self, kind: Kind, object: &Value) -> Result<()> {
        let parameters = PostParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PostParams::default()
        };
        let request = self
            .request(kind)
            .create(&parameters, object.to_string().into());
        let send = async {
            self.api
                .kube
                .request(request.map_err(kube::Error::BuildRequest)?)
                .await
        };
        let call = ApiCall::new("create", kind.1, Some(&self.api.namespace));
        let created: Option<Value> = call.run_unless(Status::is_already_exists, send).await?;
        self.created.extend(created.map(|created| (kind, created)));
        Ok(())
    }

    /// Deletes the objects, newest first, and names those that stay.
    pub async fn delete(self) {
        for (kind, object) in self.created.iter().rev() {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let parameters = DeleteParams::background().preconditions(Preconditions {
                uid: object["metadata"]["uid"].as_str().map(String::from),
                resource_version: None,
            });
            let request = self.request(*kind).delete(name, &parameters);
            let send = async {
                let request = request.map_err(kube::Error::BuildRequest)?;
                self.api.kube.request::<Value>(request).await
            };
            let is_moot = |status: &Status| matches!(status.code, 404 | 409);
            let call = ApiCall::new("delete", kind.1, Some(&self.api.namespace));
            if let Err(error) = call.run_unless(is_moot, send).await {
                note(&format!("warning: {}/{name} stays: {error}", kind.1));
            }
        }
    }
}
