//! The config file, whose values are converted to command-line arguments.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

/// The config file named by the arguments or the environment. Found before parsing, because its
/// values are parsed along with the arguments.
pub(super) fn config_file(args: &[OsString]) -> Option<PathBuf> {
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "--config" {
            return args.next().map(PathBuf::from);
        }
        if let Some(file) = arg.to_str().and_then(|arg| arg.strip_prefix("--config=")) {
            return Some(PathBuf::from(file));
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
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    // Some editors write a byte order mark.
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let values: Option<serde_yaml::Mapping> =
        serde_yaml::from_str(text).map_err(|error| error.to_string())?;
    let mut arguments = Vec::new();
    for (name, value) in values.unwrap_or_default() {
        let name = name.as_str().unwrap_or_default();
        let flag = command.get_arguments().find(|arg| {
            arg.get_long() == Some(name) && !matches!(name, "config" | "help" | "version")
        });
        let text = match value {
            serde_yaml::Value::String(text) => Some(text),
            // Helm writes large integers as floats, such as 1e+08.
            serde_yaml::Value::Number(number) if number.is_f64() => {
                number.as_f64().map(|number| number.to_string())
            }
            serde_yaml::Value::Number(number) => Some(number.to_string()),
            serde_yaml::Value::Null if flag.is_some() => continue,
            serde_yaml::Value::Bool(flag) => Some(flag.to_string()),
            _ => None,
        };
        let (Some(flag), Some(text)) = (flag, text) else {
            return Err(format!("{name:?} is not a known flag with a scalar value"));
        };
        if is_given(given, name) || flag.get_env().is_some_and(&in_environment) {
            continue;
        }
        if flag.get_action().takes_values() {
            arguments.push(format!("--{name}={text}").into());
            continue;
        }
        match text.as_str() {
            "true" => arguments.push(format!("--{name}").into()),
            "false" => {}
            _ => return Err(format!("{name} must be true or false, not {text:?}")),
        }
    }
    Ok(arguments)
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
