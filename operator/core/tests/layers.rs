//! Checks that each module imports only the layers that `lib.rs` lists before it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const LIB: &str = include_str!("../src/lib.rs");

/// The modules in the list of `lib.rs`, the lowest first.
fn layers() -> Vec<&'static str> {
    let items = LIB.lines().filter_map(|line| line.strip_prefix("//! - "));
    let heads = items.filter_map(|item| item.split(':').next());
    heads
        .flat_map(|head| head.split('`').skip(1).step_by(2))
        .collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("list the directory") {
        let path = entry.expect("read the directory entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found
}

/// The first segment of the path that `text` starts with, or of each path in its `{…}` group.
fn first_segments(text: &str) -> Vec<&str> {
    let mut paths = vec![text];
    if text.starts_with('{') {
        paths.clear();
        let mut depth = 0;
        for (at, character) in text.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => paths.push(text[at + 1..].trim_start()),
                _ => {}
            }
        }
    }
    let ends_name = |character: char| !character.is_alphanumeric() && character != '_';
    let names = paths.iter().filter_map(|path| path.split(ends_name).next());
    names.filter(|name| !name.is_empty()).collect()
}

/// What `source`, a module `depth` levels below the crate's root, takes from that root. A link in a
/// comment is no dependency.
fn imports(source: &str, depth: usize) -> BTreeSet<String> {
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    let code = source.lines().filter(is_code).collect::<Vec<_>>().join(" ");
    let mut names = BTreeSet::new();
    for root in ["crate::", &"super::".repeat(depth)] {
        for (at, _) in code.match_indices(root) {
            let segments = first_segments(&code[at + root.len()..]);
            names.extend(segments.into_iter().map(str::to_owned));
        }
    }
    names
}

#[test]
fn every_form_of_import_is_found() {
    let source = "use crate::{\n    plan::{Plan, options},\n    status,\n};
        use super::sibling;
        use super::super::assess::Situation;
        /// See [`crate::reconciler`].
        fn due() { crate::rules::due(); }";
    let found = Vec::from_iter(imports(source, 2));
    assert_eq!(found, ["assess", "plan", "rules", "status"]);
}

#[test]
fn each_module_imports_only_earlier_layers() {
    let layers = layers();
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut modules = BTreeSet::new();
    let mut upward = BTreeSet::new();
    for path in files(&root) {
        let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
        let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
        let layer = module.split('/').next().unwrap();
        if layer == "lib" {
            continue;
        }
        modules.insert(layer.to_owned());
        let source = fs::read_to_string(&path).unwrap();
        for import in imports(&source, module.split('/').count()) {
            if rank(&import) > rank(layer) {
                upward.insert((file.to_owned(), import));
            }
        }
    }
    let listed = layers.iter().map(ToString::to_string).collect();
    assert_eq!(modules, listed, "lib.rs must list each module");
    assert!(
        upward.is_empty(),
        "move what these files import down to their layer: {upward:?}"
    );
}
