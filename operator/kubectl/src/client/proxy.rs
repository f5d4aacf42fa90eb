//! Chooses the proxy to the API server by the rules of Go's standard library, which kubectl uses, and
//! connects through it.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioExecutor;
use ipnet::IpNet;
use kube::client::ConfigExt as _;
use kube::{Client, Config};
use percent_encoding::percent_decode_str;
use tower::{BoxError, ServiceBuilder};

const SOCKS_PORT: u16 = 1080;

/// The proxy that the environment names for `server`. `variable` reads an environment variable.
pub(super) fn from_environment(
    server: &Uri,
    variable: impl Fn(&str) -> Option<String>,
) -> Option<Uri> {
    let first_set = |upper: &str| {
        let names = [upper.to_owned(), upper.to_lowercase()];
        names
            .iter()
            .filter_map(|name| variable(name))
            .find(|value| !value.is_empty())
    };
    let (name, default_port) = match server.scheme_str()? {
        "https" => ("HTTPS_PROXY", 443),
        _ => ("HTTP_PROXY", 80),
    };
    let proxy = first_set(name)?;
    let host = server.host()?.trim_matches(['[', ']']).to_lowercase();
    let port = server.port_u16().unwrap_or(default_port);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let exceptions = first_set("NO_PROXY").unwrap_or_default().to_lowercase();
    let is_excepted = exceptions
        .split(',')
        .any(|entry| is_exempt(entry.trim(), &host, port));
    if is_local || is_excepted {
        return None;
    }
    let scheme = if proxy.contains("://") { "" } else { "http://" };
    format!("{scheme}{proxy}").parse().ok()
}

/// Whether an entry of `NO_PROXY` covers the server.
fn is_exempt(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let name = match entry.rsplit_once(':') {
        Some((name, only_port)) if entry.parse::<IpAddr>().is_err() => {
            if only_port.parse() != Ok(port) {
                return false;
            }
            name.trim_matches(['[', ']'])
        }
        _ => entry,
    };
    match (name.strip_prefix('*').unwrap_or(name), address) {
        ("", _) => entry == "*",
        (_, Some(address)) => name.parse() == Ok(address),
        (suffix, None) if suffix.starts_with('.') => host.ends_with(suffix),
        (_, None) => host == name || host.ends_with(&format!(".{name}")),
    }
}

/// Builds a client that connects through the proxy in `config`. This runs the exec plugin, if there is
/// one.
pub(super) fn client(config: Config) -> kube::Result<Client> {
    let is_socks = |proxy: &&Uri| matches!(proxy.scheme_str(), Some("socks5" | "socks5h"));
    let Some(proxy) = config.proxy_url.as_ref().filter(is_socks) else {
        return Client::try_from(config);
    };
    // kube-client's own SOCKS connector supports neither a login nor a default port.
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    let host = proxy.host().unwrap_or_default();
    let port = proxy.port_u16().unwrap_or(SOCKS_PORT);
    let address = Uri::builder()
        .scheme("socks5")
        .authority(format!("{host}:{port}"))
        .path_and_query("/")
        .build()
        .map_err(kube::Error::HttpError)?;
    let mut socks = SocksV5::new(address, tcp);
    if let Some((login, _)) = proxy
        .authority()
        .and_then(|authority| authority.as_str().rsplit_once('@'))
    {
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        socks = socks.with_auth(decode(user), decode(password));
    }
    let connector = config.rustls_https_connector_with_connector(socks)?;
    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace))
}

#[cfg(test)]
mod tests;
