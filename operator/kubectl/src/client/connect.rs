//! Creates the client from the kubeconfig and the global flags.
//!
//! A verb can run for days. It stays with the context that it started in, whatever becomes of
//! `current-context`, and renews its credentials when the API server rejects them.

use std::process::Stdio;
use std::sync::Arc;

use http::{Request, Response, StatusCode};
use kube::client::Body;
use kube::config::KubeconfigError;
use kube::{Client, Config};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::forward::Kubectl;
use super::{ApiClient, kubeconfig, proxy};
use crate::cli::Global;
use crate::error::{Error, Result};
use crate::limits::{API_CALL_MS, RENEW_PAUSE_MS, ms};

/// Creates a client for the selected context and namespace.
pub fn connect(global: &Global) -> Result<ApiClient> {
    let mut global = global.clone();
    let config = load(&mut global)?;
    let namespace = global.namespace.as_ref();
    let namespace = namespace.unwrap_or(&config.default_namespace).clone();
    let kubectl = Kubectl::new(&global);
    let client = proxy::client(config.clone()).map_err(|error| Error::Unreachable {
        what: "cannot connect".to_owned(),
        source: Box::new(error),
    })?;
    let session = Arc::new(Mutex::new(Session {
        client,
        global,
        config,
        renewed: None,
    }));
    let service = tower::service_fn(move |request| send(session.clone(), request));
    Ok(ApiClient {
        kube: Client::new(service, &namespace),
        namespace,
        kubectl,
    })
}

/// Reads the configuration, and sets `global.context` to the context that it came from.
fn load(global: &mut Global) -> Result<Config> {
    let mut config = match from_kubeconfig(global) {
        Ok(config) => config,
        // Fall back to the in-cluster configuration. If that fails too, the kubeconfig error is the
        // more useful one.
        Err(error) if global.context.is_none() && global.kubeconfig.is_none() => {
            Config::incluster().map_err(|_| error)?
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(user) = &global.impersonate {
        config.auth_info.impersonate = Some(user.clone());
    }
    if config.proxy_url.is_none() {
        let variable = |name: &str| std::env::var(name).ok();
        config.proxy_url = proxy::from_environment(&config.cluster_url, variable);
    }
    config.connect_timeout = Some(ms(API_CALL_MS));
    Ok(config)
}

fn from_kubeconfig(global: &mut Global) -> std::result::Result<Config, KubeconfigError> {
    let files = kubeconfig::read(global.kubeconfig.as_deref())?;
    let context = global.context.clone().or(files.current_context.clone());
    let context = context.ok_or(KubeconfigError::CurrentContextNotSet)?;
    let config = kubeconfig::select(files, &context)?;
    global.context = Some(context);
    Ok(config)
}

/// The current client, and what is needed to renew its credentials.
struct Session {
    global: Global,
    /// The configuration at the start.
    config: Config,
    client: Client,
    /// When the last renewal ended, whether or not it succeeded.
    renewed: Option<Instant>,
}

impl Session {
    /// A client with new credentials for the same server. kube-client itself renews neither exec
    /// certificates, exec tokens without an expiry, nor the tokens of an OIDC provider.
    async fn new_client(&self) -> Option<Client> {
        if self.config.auth_info.auth_provider.is_some() {
            // Any request makes kubectl refresh the provider's token in the kubeconfig.
            let kubectl = Kubectl::new(&self.global);
            let mut command = Command::new(kubectl.program);
            command.args(kubectl.flags).args(["get", "--raw=/version"]);
            let refresh = command.stdin(Stdio::null()).kill_on_drop(true).output();
            let _ = timeout(ms(API_CALL_MS), refresh).await;
        }
        let config = load(&mut self.global.clone()).ok()?;
        if config.cluster_url != self.config.cluster_url {
            return None;
        }
        // This runs the exec plugin.
        let build = tokio::task::spawn_blocking(|| proxy::client(config).ok());
        build.await.ok()?
    }
}

/// Sends a request, and repeats it once if it was unauthorized and therefore had no effect.
async fn send(
    session: Arc<Mutex<Session>>,
    request: Request<Body>,
) -> kube::Result<Response<Body>> {
    let (parts, body) = request.into_parts();
    let body = body.collect_bytes().await?;
    let request = Request::from_parts(parts.clone(), body.clone().into());
    let client = session.lock().await.client.clone();
    let response = client.send(request).await?;
    if response.status() != StatusCode::UNAUTHORIZED {
        return Ok(response);
    }
    // A login can outlast the call's timeout. The task keeps its result for later calls.
    let renewal = tokio::spawn(async move {
        let mut session = session.lock().await;
        let is_due = |last: Instant| last.elapsed() >= ms(RENEW_PAUSE_MS);
        if session.renewed.is_none_or(is_due) {
            if let Some(client) = session.new_client().await {
                session.client = client;
            }
            session.renewed = Some(Instant::now());
        }
        session.client.clone()
    });
    match renewal.await {
        Ok(client) => client.send(Request::from_parts(parts, body.into())).await,
        Err(_) => Ok(response),
    }
}
