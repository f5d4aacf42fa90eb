//! The arguments of the verbs that connect and switch sites.

use clap::Args;
use standby_api::site::{self, Token};

use super::ApplyFlags;

/// Arguments of `site-manifest`.
#[derive(Debug, Args)]
pub struct SiteManifest {
    /// The cluster to replicate.
    pub cluster: String,
    /// The other site, as listed in spec.feed.sites.
    pub site: String,
    /// Address at which the other site reaches the Service NAME-feed. May be repeated.
    #[arg(
        long = "endpoint",
        value_name = "HOST:PORT",
        value_parser = endpoint,
        required_unless_present = "secret_only"
    )]
    pub endpoints: Vec<String>,
    /// The name under which the new replica cluster lists this site.
    #[arg(long, value_name = "SITE", value_parser = site_name, default_value = "home")]
    pub home_name: String,
    /// The other site's cluster exists: print only the JSON merge patch that sets its
    /// spec.replicaOf.
    #[arg(long, conflicts_with = "home_name")]
    pub existing: bool,
    /// Print only the Secret, for a cluster that exists or to renew its copy.
    #[arg(long, conflicts_with_all = ["endpoints", "existing", "home_name"])]
    pub secret_only: bool,
}

/// Arguments of `demote`.
#[derive(Debug, Args)]
pub struct Demote {
    /// The cluster.
    pub cluster: String,
    /// The site that is to take over, as listed in spec.feed.sites.
    #[arg(long, value_name = "SITE")]
    pub to: String,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `promote-site`.
#[derive(Debug, Args)]
pub struct PromoteSite {
    /// The replica cluster.
    pub cluster: String,
    /// The token that `demote` issued at the home site.
    #[arg(
        long,
        required_unless_present = "accept_data_loss",
        conflicts_with = "accept_data_loss"
    )]
    pub token: Option<Token>,
    /// Promote without a token, and lose the writes that this site lacks. Stop the old home's
    /// clients first: nothing fences it across a partition. Requires --cluster and --reason.
    #[arg(long, requires_all = ["confirm", "reason"])]
    pub accept_data_loss: bool,
    /// Repeat the cluster's full name, to guard against promoting the wrong cluster.
    #[arg(
        long = "cluster",
        value_name = "NAMESPACE/NAME",
        conflicts_with = "token"
    )]
    pub confirm: Option<String>,
    /// Justification, recorded permanently in the status.
    #[arg(long, value_name = "TEXT", conflicts_with = "token")]
    pub reason: Option<String>,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `rejoin`.
#[derive(Debug, Args)]
pub struct Rejoin {
    /// The cluster whose volumes have diverged.
    pub cluster: String,
    /// Delete the diverged volumes, which may hold the only copy of some writes.
    #[arg(long, required = true)]
    pub accept_data_loss: bool,
    /// Repeat the cluster's full name, to guard against losing data in the wrong cluster.
    #[arg(long = "cluster", value_name = "NAMESPACE/NAME")]
    pub confirm: String,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

fn endpoint(text: &str) -> Result<String, &'static str> {
    site::is_endpoint(text)
        .then(|| text.to_owned())
        .ok_or("must be HOST:PORT, such as feed.example.org:2383 or [fd00::1]:2383")
}

fn site_name(text: &str) -> Result<String, &'static str> {
    site::is_site_name(text)
        .then(|| text.to_owned())
        .ok_or("must be at most 15 of a-z, 0-9 and -, and start with a letter")
}
