//! Environment variables that are empty, mistyped or meant for etcd.

use std::cmp::Reverse;
use std::ffi::OsStr;

/// The parts of names that mark a setting as one that keeps clients out. A configuration file may hold
/// such settings, and a listen URL may ask for TLS.
const SECURITY_WORDS: [&str; 17] = [
    "_AUTH",
    "_BCRYPT_",
    "_CA_",
    "_CERT",
    "_CIPHER",
    "_CONFIG_FILE_",
    "_CORS_",
    "_CRL_",
    "_KEY_FILE_",
    "_LISTEN_CLIENT_",
    "_MTLS_",
    "_PASSWORD",
    "_READ_ONLY",
    "_SSL_",
    "_TLS",
    "_TRUSTED_",
    "_WHITELIST_",
];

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

/// Refuses a variable that has no effect although it asks for security, because a warning would leave
/// the data open.
pub(super) fn check(command: &clap::Command, name: &str, value: &OsStr) -> Result<(), String> {
    let words = format!("{name}_");
    let is_security = SECURITY_WORDS.iter().any(|word| words.contains(word));
    let is_on = !value.is_empty() && !value.eq_ignore_ascii_case("false");
    match warning(command, name).filter(|_| is_security && is_on) {
        Some(warning) => Err(format!(
            "a security setting would have no effect, so rename or unset it: {warning}"
        )),
        None => Ok(()),
    }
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
    let known = known.filter_map(OsStr::to_str);
    let closest = known.max_by_key(|known| (shared_prefix(known), Reverse(known.len())));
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
