//! Environment variables that are empty, mistyped or meant for etcd.

use std::ffi::OsStr;

/// Treats empty variables as unset, because templates and shells often produce them. An empty list
/// is a value.
pub(super) fn ignore_empty(command: clap::Command) -> clap::Command {
    command.mut_args(|flag| {
        let value = flag.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| value.is_empty()) && flag.get_value_delimiter().is_none() {
            flag.env(None)
        } else {
            flag
        }
    })
}

/// Returns a warning if the variable `name` looks like a setting but has no effect.
pub(super) fn warning(command: &clap::Command, name: &str) -> Option<String> {
    let mut known = command.get_arguments().filter_map(clap::Arg::get_env);
    let (prefix, setting) = name.split_once('_')?;
    let is_setting = matches!(prefix, "STANDBY" | "ETCD") && !is_service_link(name);
    if !is_setting || known.any(|known| known == name) {
        return None;
    }
    let own = format!("STANDBY_{setting}");
    let known = command.get_arguments().filter_map(clap::Arg::get_env);
    let shared_prefix = |known: &&str| {
        let pairs = known.bytes().zip(own.bytes());
        pairs.take_while(|(a, b)| a == b).count()
    };
    let closest = known.filter_map(OsStr::to_str).max_by_key(shared_prefix);
    let hint =
        match closest.filter(|known| 4 * shared_prefix(known) >= 3 * own.len().max(known.len())) {
            Some(closest) => format!("did you mean {closest}?"),
            None => "--help lists the settings".to_owned(),
        };
    Some(format!(
        "the environment variable {name} is ignored; {hint}"
    ))
}

/// Whether Kubernetes sets such a variable for a Service, as in `ETCD_PORT_2379_TCP`.
fn is_service_link(name: &str) -> bool {
    let mut words = name.split('_');
    name.ends_with("_SERVICE_HOST") || words.any(|word| word == "PORT")
}

#[cfg(test)]
mod tests;
