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
    let first = examples(file, heading)?.into_iter().next();
    first.ok_or_else(|| Error::Unexpected(format!("docs/{file} has no code below `## {heading}`")))
}

/// Every code block in the section `## heading` of a page of the manual.
pub fn examples(file: &str, heading: &str) -> Result<Vec<String>> {
    let section = section(file, heading)?;
    let blocks = section.split("```").skip(1).step_by(2);
    let code = blocks.filter_map(|block| Some(block.split_once('\n')?.1.to_owned()));
    Ok(code.collect())
}

/// The first inline code that begins with `start`, in the section `## heading` of a page.
pub fn command(file: &str, heading: &str, start: &str) -> Result<String> {
    let section = section(file, heading)?;
    let found = section.split('`').find(|code| code.starts_with(start));
    found.map(str::to_owned).ok_or_else(|| {
        Error::Unexpected(format!("docs/{file} has no `{start}` below `## {heading}`"))
    })
}

fn section(file: &str, heading: &str) -> Result<String> {
    let path = repository().join("docs").join(file);
    let page = std::fs::read_to_string(&path).map_err(Error::file("read", &path))?;
    let rest = page.split_once(&format!("\n## {heading}\n"));
    let section = rest.and_then(|(_, rest)| rest.split("\n## ").next());
    let section = section.map(str::to_owned);
    section.ok_or_else(|| Error::Unexpected(format!("docs/{file} has no `## {heading}`")))
}

/// The environment with the page's Python clients and Patroni. Installs it on first use.
pub fn python_clients() -> Result<Venv> {
    let requirements = include_str!("../etcd/clients/requirements.txt");
    Venv::get("etcd-clients", requirements)
        .map_err(|error| Error::Machine(format!("Python packages: {error}")))
}

#[cfg(test)]
mod tests;
