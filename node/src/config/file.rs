//! The config file, whose values are converted to command-line arguments.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::Arg;
use serde_json::{Map, Value};
use standby_core::input;

/// The mapping in which etcd's file has the flags for TLS on the client ports.
const ETCD_TLS_SECTION: &str = "client-transport-security";

/// The config file named by the arguments or the environment. Found before parsing, because its
/// values are parsed along with the arguments.
pub(super) fn config_file(args: &[OsString]) -> Option<PathBuf> {
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let text = arg.to_str().unwrap_or_default();
        let (flag, file) = text.split_once('=').unzip();
        if matches!(flag.unwrap_or(text), "--config" | "--config-file") {
            return file.map(PathBuf::from).or(args.next().map(PathBuf::from));
        }
    }
    let file = std::env::var_os("STANDBY_CONFIG").filter(|file| !file.is_empty());
    file.map(PathBuf::from)
}

/// Converts the file's values to arguments, so that all of clap's rules apply to them. Skips values
/// that a flag or an environment variable overrides.
pub(super) fn file_arguments(
    command: &clap::Command,
    file: &Path,
    given: &[OsString],
    in_environment: impl Fn(&OsStr) -> bool,
) -> Result<Vec<OsString>, String> {
    let mut arguments = Vec::new();
    let mut refused = Vec::new();
    for (key, value) in settings(file)? {
        let found = command.get_arguments().find_map(|flag| {
            let name = flag.get_long()?;
            let aliases = flag.get_all_aliases().unwrap_or_default();
            let is_setting = !matches!(name, "config" | "help" | "version");
            (is_setting && (name == key || aliases.contains(&key.as_str()))).then_some((flag, name))
        });
        // As in the environment, an empty value is unset, except for a list.
        let is_list = found.is_some_and(|(flag, _)| flag.get_value_delimiter().is_some());
        let text = flag_value(&value);
        if value.is_null() || text.as_deref() == Some("") && !is_list {
            continue;
        }
        let (Some((flag, name)), Some(text)) = (found, text) else {
            refused.push(key);
            continue;
        };
        if !is_given(given, name) && !flag.get_env().is_some_and(&in_environment) {
            arguments.extend(argument(flag, name, &text)?.map(OsString::from));
        }
    }
    if refused.is_empty() {
        return Ok(arguments);
    }
    Err(format!(
        "remove or correct these keys, which are not flags of --help with a plain value: {}",
        refused.join(", ")
    ))
}

/// The file's keys and values. Where etcd's file differs from its flags, they are those of the flags.
fn settings(file: &Path) -> Result<Vec<(String, Value)>, String> {
    let contents = std::fs::read(file).map_err(|error| error.to_string())?;
    // The flag decides what a value means: `off` is a log level, and `01` may be a name.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
        with_snippet: false,
    };
    let values: Option<Map<String, Value>> =
        serde_saphyr::from_str_with_options(&input::text(&contents)?, options)
            .map_err(|error| error.to_string())?;
    let mut settings = Vec::new();
    for (key, value) in values.unwrap_or_default() {
        match (key.as_str(), value) {
            (ETCD_TLS_SECTION, Value::Object(section)) => settings.extend(section),
            ("watch-progress-notify-interval", Value::Number(nanoseconds)) => {
                settings.push((key, format!("{nanoseconds}ns").into()));
            }
            (_, value) => settings.push((key, value)),
        }
    }
    Ok(settings)
}

/// A scalar or a list, as it is written on the command line.
fn flag_value(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        // Helm writes large integers as floats, such as 1e+08.
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Array(items) => {
            let items: Option<Vec<_>> = items.iter().map(flag_value).collect();
            Some(items?.join(","))
        }
        Value::Null | Value::Object(_) => None,
    }
}

/// The argument that sets `flag` to `text`. A switch that is off has none.
fn argument(flag: &Arg, name: &str, text: &str) -> Result<Option<String>, String> {
    if flag.get_value_parser().type_id() != std::any::TypeId::of::<bool>() {
        return Ok(Some(format!("--{name}={text}")));
    }
    let is_on: bool = serde_saphyr::from_str(text)
        .map_err(|_| format!("{name} must be true or false, not {text:?}"))?;
    Ok(if flag.get_action().takes_values() {
        Some(format!("--{name}={is_on}"))
    } else {
        is_on.then(|| format!("--{name}"))
    })
}

/// Whether the flag `name` is among the arguments.
fn is_given(args: &[OsString], name: &str) -> bool {
    args.iter().filter_map(|arg| arg.to_str()).any(|arg| {
        let rest = arg
            .strip_prefix("--")
            .and_then(|arg| arg.strip_prefix(name));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    })
}

/// Formats arguments as a command line.
pub(super) fn command_line(arguments: &[OsString]) -> String {
    let texts = arguments.iter().map(|argument| argument.to_string_lossy());
    texts.collect::<Vec<_>>().join(" ")
}
