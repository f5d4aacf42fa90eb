//! Runs `kubectl port-forward`.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::cli::Global;
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::output::quoted;
use crate::progress::ProgressLine;

/// How to run kubectl against the API server that the plugin uses.
#[derive(Clone, Debug)]
pub struct Kubectl {
    /// The program.
    pub program: OsString,
    /// The flags that select the server and the user.
    pub flags: Vec<OsString>,
}

/// A local address that leads to a pod until this is dropped.
pub(crate) struct Forward {
    pub address: SocketAddr,
    process: Child,
}

impl Forward {
    /// Resolves when kubectl exits, as it does when it loses its connection.
    pub async fn closed(&mut self) {
        let _ = self.process.wait().await;
    }

    /// Connects `client` to the pod until either closes. A forward carries only one client, because
    /// kubectl exits when any of its connections fails.
    pub async fn carry(self, mut client: TcpStream) -> io::Result<()> {
        let connect = TcpStream::connect(self.address);
        let mut server = tokio::time::timeout(ms(limits::PORT_FORWARD_MS), connect).await??;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    }
}

impl Kubectl {
    /// The flags with which a printed command reaches the same Kubernetes, quoted for a shell.
    pub(crate) fn repeated_flags(&self) -> impl Iterator<Item = String> {
        self.flags.array_windows().filter_map(|[flag, value]| {
            let flag = ["--context", "--kubeconfig", "--as"]
                .into_iter()
                .find(|known| flag == *known)?;
            Some(format!("{flag}={}", quoted(&value.to_string_lossy())))
        })
    }

    /// The kubectl on `PATH`, with the plugin's own connection flags.
    #[must_use]
    pub fn new(global: &Global) -> Self {
        let given = [
            (
                "--kubeconfig",
                global.kubeconfig.clone().map(OsString::from),
            ),
            ("--context", global.context.clone().map(OsString::from)),
            ("--as", global.impersonate.clone().map(OsString::from)),
        ];
        let flags = given
            .into_iter()
            .filter_map(|(flag, value)| Some([flag.into(), value?]));
        Self {
            program: "kubectl".into(),
            flags: flags.flatten().collect(),
        }
    }

    pub(crate) async fn forward(&self, namespace: &str, pod: &str, port: u16) -> Result<Forward> {
        let failed = |message: String| Error::Api {
            what: format!("kubectl port-forward to {namespace}/{pod}"),
            message,
        };
        let mut process = Command::new(&self.program)
            .args(&self.flags)
            .args([
                "port-forward",
                "--address=127.0.0.1",
                "--namespace",
                namespace,
            ])
            .args([format!("pod/{pod}"), format!(":{port}")])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| failed(format!("cannot run kubectl: {error}")))?;
        let _progress = ProgressLine::start(format!("opening a port forward to {pod}"));
        let address = tokio::time::timeout(ms(limits::PORT_FORWARD_MS), listening(&mut process))
            .await
            .map_err(|_| {
                failed(format!(
                    "not ready within {} s",
                    limits::PORT_FORWARD_MS / 1000
                ))
            })?;
        match address {
            Ok(address) => Ok(Forward { address, process }),
            Err(message) if message.contains("(Forbidden)") || message.contains("is forbidden") => {
                Err(Error::Forbidden {
                    verb: "create",
                    resource: "pods/portforward".into(),
                    namespace: Some(namespace.into()),
                    message,
                })
            }
            Err(message) => Err(failed(message)),
        }
    }
}

/// Waits for the line that names the local port, or returns kubectl's error message. The pipes stay
/// open in `process`, because kubectl exits when it cannot write to them.
async fn listening(process: &mut Child) -> std::result::Result<SocketAddr, String> {
    if let Some(output) = &mut process.stdout {
        let mut lines = BufReader::new(output).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let address = line
                .strip_prefix("Forwarding from ")
                .and_then(|rest| rest.split(' ').next());
            if let Some(address) = address.and_then(|address| address.parse().ok()) {
                return Ok(address);
            }
        }
    }
    let mut message = String::new();
    if let Some(errors) = &mut process.stderr {
        let _ = errors.read_to_string(&mut message).await;
    }
    Err(match message.trim() {
        "" => "kubectl exited without a message".into(),
        message => message.into(),
    })
}
