//! `connect`: a local port that follows the primary, and the settings for its clients.

mod credentials;
mod directory;
mod document;
mod tunnel;

use std::io::Write;

use self::credentials::Credentials;
pub(crate) use self::credentials::login;
use self::directory::Directory;
use self::document::ConnectionDocument;
use self::tunnel::Tunnel;
use crate::cli::{Connect, Format};
use crate::client::ApiClient;
use crate::error::Result;
use crate::output::{self, Output};
use crate::terminal::interrupted;

/// Runs until a signal arrives or the cluster is deleted. Catching the signals lets it stop kubectl
/// and remove the temporary directory.
pub(crate) async fn run<W: Write>(
    api: &ApiClient,
    args: &Connect,
    output: &mut Output<W>,
) -> Result<()> {
    tokio::select! {
        biased;
        () = interrupted() => Ok(()),
        result = Box::pin(serve(api, args, output)) => result,
    }
}

async fn serve<W: Write>(api: &ApiClient, args: &Connect, output: &mut Output<W>) -> Result<()> {
    let cluster = api.find(args.cluster.as_deref()).await?;
    let tunnel = Tunnel::open(api, &cluster, args.port).await?;
    let credentials = Credentials::read(api, &cluster, args.root).await?;
    let directory = Directory::create(args.dir.as_deref())?;
    for (name, content) in &credentials.files {
        directory.write(name, content)?;
    }
    let document = ConnectionDocument::new(
        &cluster,
        tunnel.address,
        tunnel.pod(),
        &directory.path,
        &credentials,
    );
    if output.format() == Format::Text {
        output.document(&document)?;
        for note in &credentials.notes {
            output::note(&format!("note: {note}"));
        }
    } else {
        // The output stays open, so a reader needs the end of the line.
        output.line(&document)?;
    }
    Err(tunnel.run().await)
}
