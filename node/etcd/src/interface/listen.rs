//! etcd's flags for listening on several URLs, and the ports that they describe.

use std::net::SocketAddr;
use std::str::FromStr;

use standby_interface::{ListenAddress, Port, ServeError, warn_if_exposed};

use crate::server::{Endpoint, EndpointTls, Traffic};

/// Where and how the etcd interface listens.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ListenOptions {
    /// Listen address of the HA port, where the node serves the whole API in any role by forwarding
    /// to the primary. Default: port 2384 on the address of --client-listen if that has port 2379,
    /// and otherwise disabled. Not with --standalone or --never-promote.
    #[arg(long, env = "STANDBY_HA_LISTEN", value_name = "ADDRESS:PORT")]
    pub ha_listen: Option<SocketAddr>,

    /// Listen addresses for the clients of a relay's member ports (comma-separated). They serve what
    /// the HA port does. Default: ports 2385 to 2387 if the HA port has its default.
    #[arg(
        long,
        env = "STANDBY_MEMBER_LISTEN",
        value_name = "ADDRESS:PORT",
        value_delimiter = ','
    )]
    pub member_listen: Vec<SocketAddr>,

    /// With --standalone: comma-separated URLs to listen on, in place of --client-listen. The
    /// schemes are http, https, unix and unixs, and one port may have both http and https.
    #[arg(long, env = "STANDBY_LISTEN_CLIENT_URLS", value_name = "URLS")]
    listen_client_urls: Option<Urls>,

    /// With --standalone: URLs for the JSON gateway and the other HTTP endpoints. The client port
    /// then serves only gRPC.
    #[arg(long, env = "STANDBY_LISTEN_CLIENT_HTTP_URLS", value_name = "URLS")]
    listen_client_http_urls: Option<Urls>,

    /// With --standalone: further URLs for /metrics and the health checks.
    #[arg(long, env = "STANDBY_LISTEN_METRICS_URLS", value_name = "URLS")]
    listen_metrics_urls: Option<Urls>,

    /// With --standalone: the URLs that the member list shows. Default: those of the client port.
    #[arg(long, env = "STANDBY_ADVERTISE_CLIENT_URLS", value_name = "URLS",
          value_parser = advertised)]
    advertise_client_urls: Option<String>,

    /// Maximum number of concurrent calls on each HTTP/2 connection. Further calls wait. Default:
    /// unlimited.
    #[arg(long, env = "STANDBY_MAX_CONCURRENT_STREAMS", value_name = "COUNT",
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_concurrent_streams: Option<u32>,

    /// Serve the JSON gateway under /v3/. Default: true.
    #[arg(long, env = "STANDBY_ENABLE_GRPC_GATEWAY", value_name = "BOOL", num_args = 0..=1,
          require_equals = true, default_missing_value = "true")]
    pub(super) enable_grpc_gateway: Option<bool>,
}

/// A list of listen URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Urls {
    text: String,
    /// At least one.
    sockets: Vec<Socket>,
}

/// An address, and the schemes that a list names for it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Socket {
    address: ListenAddress,
    tls: bool,
    plaintext: bool,
}

impl FromStr for Urls {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut sockets: Vec<Socket> = Vec::new();
        for url in text.split(',').map(str::trim) {
            let (tls, address) = listen_url(url).ok_or_else(|| {
                format!(
                    "{url:?} must be http:// or https:// with an IP address or localhost and a \
                     port, or unix:// or unixs:// with a path"
                )
            })?;
            match sockets.iter_mut().find(|known| known.address == address) {
                Some(known) if tls => known.tls = true,
                Some(known) => known.plaintext = true,
                None => sockets.push(Socket {
                    address,
                    tls,
                    plaintext: !tls,
                }),
            }
        }
        let text = text.replace(", ", ",");
        Ok(Self { text, sockets })
    }
}

/// Whether `url` has TLS, and its address.
fn listen_url(url: &str) -> Option<(bool, ListenAddress)> {
    let (scheme, rest) = url.split_once(':')?;
    let address = match scheme {
        "http" | "https" => {
            let address = rest
                .strip_prefix("//")
                .filter(|address| !address.contains('/'))?;
            address.parse().ok()?
        }
        "unix" | "unixs" => {
            let path = rest.strip_prefix("//").unwrap_or(rest);
            ListenAddress::Unix(Some(path).filter(|path| !path.is_empty())?.into())
        }
        _ => return None,
    };
    Some((scheme.ends_with('s'), address))
}

fn advertised(text: &str) -> Result<String, String> {
    let urls: Vec<&str> = text.split(',').map(str::trim).collect();
    let is_valid = |url: &str| {
        let is_http = |uri: http::Uri| {
            matches!(uri.scheme_str(), Some("http" | "https")) && uri.port().is_some()
        };
        listen_url(url).is_some() || url.parse().is_ok_and(is_http)
    };
    match urls.iter().find(|url| !is_valid(url)) {
        Some(url) => Err(format!("{url:?} must be a URL such as https://HOST:PORT")),
        None => Ok(urls.join(",")),
    }
}

impl ListenOptions {
    /// The first address of `--listen-client-urls`, which takes the place of `--client-listen`.
    #[must_use]
    pub fn client_address(&self) -> Option<&ListenAddress> {
        let first = self.listen_client_urls.as_ref()?.sockets.first()?;
        Some(&first.address)
    }

    /// The comma-separated URLs for the member list, if a flag gives them.
    #[must_use]
    pub fn advertised(&self) -> Option<&str> {
        let listening = self
            .listen_client_urls
            .as_ref()
            .map(|urls| urls.text.as_str());
        self.advertise_client_urls.as_deref().or(listening)
    }

    /// Each list that is given, with its flag and what its ports serve.
    fn lists(&self) -> impl Iterator<Item = (&'static str, &Urls, Traffic)> {
        let client = self.client_traffic();
        let http = &self.listen_client_http_urls;
        let metrics = &self.listen_metrics_urls;
        [
            ("--listen-client-urls", &self.listen_client_urls, client),
            ("--listen-client-http-urls", http, Traffic::Http),
            ("--listen-metrics-urls", metrics, Traffic::Metrics),
        ]
        .into_iter()
        .filter_map(|(flag, urls, traffic)| Some((flag, urls.as_ref()?, traffic)))
    }

    fn client_traffic(&self) -> Traffic {
        match self.listen_client_http_urls {
            Some(_) => Traffic::Grpc,
            None => Traffic::All,
        }
    }

    /// In a cluster, the operator decides the addresses.
    pub(super) fn check(&self, standalone: bool) -> Result<(), String> {
        let advertises = self.advertise_client_urls.as_ref();
        let given = self.lists().next().map(|(flag, ..)| flag);
        match given.or(advertises.map(|_| "--advertise-client-urls")) {
            Some(flag) if !standalone => Err(format!("{flag} requires --standalone")),
            _ => Ok(()),
        }
    }

    /// Whether a URL serves data without TLS.
    #[must_use]
    pub fn has_plaintext(&self) -> bool {
        let lists = self
            .lists()
            .filter(|(.., traffic)| *traffic != Traffic::Metrics);
        let mut sockets = lists.flat_map(|(_, urls, _)| &urls.sockets);
        sockets.any(|socket| socket.plaintext)
    }

    /// Refuses URLs with TLS, for a node that has no certificate. The texts contain etcd's.
    pub fn refuse_tls(&self) -> Result<(), String> {
        let has_tls = |urls: &Urls| urls.sockets.iter().any(|socket| socket.tls);
        let Some((flag, _, traffic)) = self.lists().find(|(_, urls, _)| has_tls(urls)) else {
            return Ok(());
        };
        let kind = match traffic {
            Traffic::Metrics => "metrics secure url",
            _ => "a client url with TLS, or --auto-tls",
        };
        Err(format!(
            "{flag}: client TLS key/cert (--cert-file, --key-file) must be provided for {kind}"
        ))
    }

    /// Starts listening on `client_port` and on all further URLs. The ports must outlive the
    /// endpoints.
    pub(super) fn open(
        &self,
        client_port: Port,
        tls: Option<&EndpointTls>,
        standalone: bool,
    ) -> Result<(Vec<Port>, Vec<Endpoint>), ServeError> {
        let default = self.listen_client_urls.is_none().then(|| Socket {
            address: client_port.address().clone(),
            tls: tls.is_some(),
            plaintext: tls.is_none(),
        });
        let default = default
            .iter()
            .map(|socket| ("--client-listen", socket, self.client_traffic()));
        let listed = self.lists().flat_map(|(flag, urls, traffic)| {
            urls.sockets
                .iter()
                .map(move |socket| (flag, socket, traffic))
        });
        let mut reserved = Some(client_port);
        let mut opened = Vec::new();
        for (flag, socket, traffic) in default.chain(listed) {
            let port = reserved.take();
            let port = port.map_or_else(|| Port::reserve(&socket.address), Ok);
            let port = port
                .map_err(|error| format!("cannot listen on {flag} {}: {error}", socket.address))?;
            let listener = port.listen().map_err(|error| format!("{flag}: {error}"))?;
            let Socket { plaintext, .. } = *socket;
            if standalone {
                let address = port.address();
                tracing::info!(flag, %address, tls = socket.tls, plaintext, "listening");
                if plaintext && traffic != Traffic::Metrics {
                    warn_if_exposed(&port);
                }
            }
            let tls = match tls {
                Some(tls) if socket.tls => Some(EndpointTls {
                    allows_plaintext: plaintext,
                    ..tls.clone()
                }),
                None if socket.tls => return Err(format!("{flag} needs a certificate").into()),
                _ => None,
            };
            let endpoint = Endpoint {
                listener,
                tls,
                traffic,
            };
            opened.push((port, endpoint));
        }
        Ok(opened.into_iter().unzip())
    }
}

#[cfg(test)]
mod tests;
