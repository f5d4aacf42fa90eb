//! Checks docs/reference/kubectl.md against the plugin.
//!
//! A sample on the page is a code block after a line `<!-- snapshot: NAME -->`. Apart from command
//! lines, it must equal that snapshot. `INSTA_UPDATE=always` rewrites the samples; if the snapshots
//! change too, run it twice.

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/kubectl.md"
);
const SNAPSHOTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plugin/snapshots");

/// The content of a snapshot file without its header.
fn snapshot(name: &str) -> String {
    let path = format!("{SNAPSHOTS}/{name}.snap");
    let file = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let (_, content) = file.split_once("\n---\n").expect("a snapshot has a header");
    content.trim_end().to_owned()
}

/// The page with each sample replaced by its snapshot.
fn with_current_samples(page: &str) -> String {
    let mut updated = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        updated.push(line.to_owned());
        let marker = line.strip_prefix("<!-- snapshot: ");
        let Some(name) = marker.and_then(|rest| rest.strip_suffix(" -->")) else {
            continue;
        };
        let fence = lines.next().unwrap_or_default();
        assert!(fence.starts_with("```"), "no code block follows {line}");
        updated.push(fence.to_owned());
        let block = lines.by_ref().take_while(|line| *line != "```");
        updated.extend(
            block
                .filter(|line| line.starts_with("$ "))
                .map(String::from),
        );
        updated.extend([snapshot(name), "```".to_owned()]);
    }
    updated.join("\n") + "\n"
}

#[test]
fn samples_match_the_snapshots() {
    let page = std::fs::read_to_string(PAGE).expect("the page exists");
    let updated = with_current_samples(&page);
    if std::env::var("INSTA_UPDATE").is_ok_and(|mode| mode == "always") {
        std::fs::write(PAGE, updated).expect("the page is writable");
    } else {
        assert_eq!(
            page, updated,
            "{PAGE} is stale: run with INSTA_UPDATE=always"
        );
    }
}
