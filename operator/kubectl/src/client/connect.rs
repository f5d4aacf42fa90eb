//! Creates the client from the kubeconfig and the global flags.

use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

use super::ApiClient;
use crate::cli::Global;
use crate::error::{Error, Result};
use crate::limits;
use crate::transfer::Kubectl;

/// Creates a client for the selected context and namespace.
pub async fn connect(global: &Global) -> Result<ApiClient> {
    let options = KubeConfigOptions {
        context: global.context.clone(),
        ..KubeConfigOptions::default()
    };
    let mut config = match &global.kubeconfig {
        Some(path) => {
            Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &options).await?
        }
        None => match Config::from_kubeconfig(&options).await {
            Ok(config) => config,
            // Fall back to the in-cluster configuration. If that fails too, the kubeconfig error is
            // the more useful one.
            Err(error) if global.context.is_none() => Config::incluster().map_err(|_| error)?,
            Err(error) => return Err(error.into()),
        },
    };
    if let Some(user) = &global.impersonate {
        config.auth_info.impersonate = Some(user.clone());
    }
    config.connect_timeout = Some(limits::ms(limits::API_CALL_MS));
    let namespace = global
        .namespace
        .clone()
        .unwrap_or_else(|| config.default_namespace.clone());
    let kube = Client::try_from(config).map_err(|error| Error::Connect(Box::new(error)))?;
    Ok(ApiClient {
        kube,
        namespace,
        kubectl: Kubectl::new(global),
    })
}
