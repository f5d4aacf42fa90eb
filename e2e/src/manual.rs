//! Runs the examples of the manual, so that its pages cannot differ from what is tested.

use std::path::Path;

use standby_venv::Venv;

use crate::error::{Error, Result};
use crate::paths::repository;

/// The first code block below a second-level heading, with `/tls` replaced by `tls`.
pub fn client_example(heading: &str, tls: &Path) -> Result<String> {
    let example = example("clients.md", heading)?;
    Ok(example.replace("/tls/", &format!("{}/", tls.display())))
}

/// The first code block below a second-level heading of a page in `docs`.
pub fn example(file: &str, heading: &str) -> Result<String> {
    let path = repository().join("docs").join(file);
    let page = std::fs::read_to_string(&path).map_err(Error::file("read", &path))?;
    let example = code_below(&page, heading).map(str::to_owned);
    example
        .ok_or_else(|| Error::Unexpected(format!("docs/{file} has no code below `## {heading}`")))
}

fn code_below<'a>(page: &'a str, heading: &str) -> Option<&'a str> {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n"))?;
    let section = rest.split("\n## ").next()?;
    let (_language, code) = section.split("```").nth(1)?.split_once('\n')?;
    Some(code)
}

/// The environment with the page's Python clients and Patroni. Installs it on first use.
pub fn python_clients() -> Result<Venv> {
    let requirements = include_str!("../etcd/clients/requirements.txt");
    Venv::get("etcd-clients", requirements)
        .map_err(|error| Error::Machine(format!("Python packages: {error}")))
}
