//! The route from a clone to a failover on kind: the Dockerfiles, and the README's commands.

use std::path::Path;

const README: &str = include_str!("../../../../README.md");
const QUICKSTART: &str = include_str!("../../../../docs/quickstart.md");
const DOCKERFILES: [&str; 2] = [
    include_str!("../../../../operator/Dockerfile"),
    include_str!("../../../../node/Dockerfile"),
];

/// The `sh` blocks of a page from the heading `first` up to the heading `end`.
fn commands(page: &str, first: &str, end: &str) -> String {
    let (_, rest) = page
        .split_once(&format!("\n## {first}\n"))
        .expect("the first heading");
    let (sections, _) = rest
        .split_once(&format!("\n## {end}\n"))
        .expect("the last heading");
    let blocks = sections.split("```").skip(1).step_by(2);
    blocks
        .filter_map(|block| block.strip_prefix("sh\n"))
        .collect()
}

/// The workflow runs the quickstart's first commands on kind, and an e2e test runs all of them.
#[test]
fn the_quickstart_begins_with_the_readmes_commands() {
    assert_eq!(
        commands(README, "Install it", "Limits"),
        commands(QUICKSTART, "Install", "Write")
    );
}

#[test]
fn the_readme_builds_and_loads_the_charts_default_images() {
    let commands = commands(README, "Install it", "Create a cluster");
    let [operator, node] =
        ["operator", "node"].map(|name| format!("standby-{name}:{}", env!("CARGO_PKG_VERSION")));
    for expected in [
        format!("-t {operator} "),
        format!("-t {node} "),
        format!("kind load docker-image --name standby {operator} {node}\n"),
    ] {
        assert!(
            commands.contains(&expected),
            "no `{expected}` in\n{commands}"
        );
    }
}

/// Docker reuses a stage only if it is the same to the letter.
#[test]
fn both_dockerfiles_share_one_compilation() {
    let [operator, node] = DOCKERFILES.map(|text| {
        let mut stages = text.split("\n\n");
        stages.find(|stage| stage.contains("cargo build")).unwrap()
    });
    assert_eq!(operator, node);
}

#[test]
fn the_build_context_has_every_crate_but_no_page_or_key() {
    let ignore = include_str!("../../../../.dockerignore");
    let mut patterns = ignore.lines().filter(|line| !line.starts_with('#'));
    assert_eq!(patterns.next(), Some("*"));
    let included: Vec<&str> = patterns.filter_map(|line| line.strip_prefix('!')).collect();
    for name in ["docs", "README.md", "CHANGELOG.md", "charts"] {
        assert!(!included.contains(&name), "{name}");
    }
    let (_, rest) = include_str!("../../../../Cargo.toml")
        .split_once("\nmembers = [")
        .unwrap();
    let (members, _) = rest.split_once(']').unwrap();
    for member in members.split('"').skip(1).step_by(2) {
        let is_included = |top: &&str| Path::new(member).starts_with(top);
        assert!(included.iter().any(is_included), "{member}");
    }
    // BuildKit would read these files instead.
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for directory in ["node", "operator"] {
        assert!(
            !root
                .join(directory)
                .join("Dockerfile.dockerignore")
                .exists()
        );
    }
}
