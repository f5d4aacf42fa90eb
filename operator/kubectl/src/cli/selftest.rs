//! Arguments of `selftest`.

use std::ffi::OsStr;
use std::time::Duration;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Args, Command};
use standby_api::Interface;

use super::diagnosis::one_to;
use crate::limits::SELFTEST_HOSTS_MAX;

/// Arguments of `selftest`.
#[derive(Debug, Args)]
pub struct Selftest {
    /// Copy this cluster's interface, image, storage class, placement, resources, TLS mode and relay
    /// settings, and run in its namespace. The cluster itself is not touched.
    #[arg(conflicts_with_all = ["like", "interface"])]
    pub cluster: Option<String>,
    /// The same as CLUSTER.
    #[arg(long, value_name = "CLUSTER")]
    pub like: Option<String>,
    /// The protocol: etcd, which is the default, or zeo.
    #[arg(long, value_parser = interface, conflicts_with = "like")]
    pub interface: Option<Interface>,
    /// The storage class of the scratch cluster.
    #[arg(long, value_name = "NAME")]
    pub storage_class: Option<String>,
    /// The size of each volume. With CLUSTER, the default stands for that cluster's size, up to 20Gi.
    #[arg(long, value_parser = SizeParser, default_value = "1Gi", value_name = "QUANTITY")]
    pub storage_size: StorageSize,
    /// A Secret for pulling the node image.
    #[arg(long, value_name = "NAME")]
    pub pull_secret: Option<String>,
    /// The number of clients, which run on different hosts if there are enough.
    #[arg(long, value_parser = one_to(SELFTEST_HOSTS_MAX), default_value_t = 3, value_name = "N")]
    pub hosts: usize,
    /// A label that your policies or your mesh require of the clients' pods. May be repeated.
    #[arg(long, value_parser = label, value_name = "KEY=VALUE")]
    pub client_label: Vec<(String, String)>,
    /// Maximum time for the scratch cluster to start, and then for its clients.
    #[arg(long, value_parser = super::duration, default_value = "2m", value_name = "TIME")]
    pub timeout: Duration,
    /// Only delete what other runs have left in the namespace.
    #[arg(long)]
    pub clean_up: bool,
}

/// The value of `--storage-size`.
#[derive(Clone, Debug)]
pub struct StorageSize {
    /// The size as a Kubernetes quantity.
    pub quantity: String,
    /// Whether the flag was absent.
    pub is_default: bool,
}

/// Tells the default from an explicit size that equals it.
#[derive(Clone)]
struct SizeParser;

impl TypedValueParser for SizeParser {
    type Value = StorageSize;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<StorageSize, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<StorageSize, clap::Error> {
        Ok(StorageSize {
            quantity: StringValueParser::new().parse_ref(command, arg, value)?,
            is_default: source == ValueSource::DefaultValue,
        })
    }
}

fn interface(text: &str) -> Result<Interface, &'static str> {
    let mut all = Interface::ALL.iter().copied();
    all.find(|known| format!("{known:?}").eq_ignore_ascii_case(text))
        .ok_or("must be etcd or zeo")
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("must be KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
