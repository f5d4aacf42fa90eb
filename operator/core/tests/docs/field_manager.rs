//! Flux removes what kubectl has written under its own name, so each command that sets an annotation
//! or a label must name another field manager.

use std::path::Path;

use standby_api::names::MANAGER_REQUESTS;

use crate::support::read_files;

/// The directories with texts for users, and the extension of their files.
const TEXTS: [(&str, &str); 11] = [
    ("../../docs", "md"),
    ("../../docs", "sh"),
    ("../../docs", "yaml"),
    ("../../charts", "md"),
    ("../../charts", "txt"),
    ("../../charts", "yaml"),
    ("../api/src", "rs"),
    ("../core/src", "rs"),
    ("../kubectl/src", "rs"),
    ("../src", "rs"),
    ("../../node/src", "rs"),
];

/// The commands in `text` that change metadata. A patch of the spec is rightly undone by the manifest.
fn metadata_commands(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let after_kubectl = text.split("kubectl ").skip(1);
    let commands = after_kubectl.filter_map(|rest| rest.split(['\n', '`']).next());
    let changes_metadata = |command: &&str| {
        let has = |verb| command.split(' ').take(5).any(|word| word == verb);
        let has_key = command.contains("standby.dev/");
        (has("annotate") && *command != "annotate") || (has_key && (has("label") || has("patch")))
    };
    commands
        .filter(changes_metadata)
        .map(String::from)
        .collect()
}

#[test]
fn every_command_that_sets_metadata_names_the_field_manager() {
    assert!(!MANAGER_REQUESTS.starts_with("kubectl"));
    let flag = format!("--field-manager={MANAGER_REQUESTS}");
    let mut commands = Vec::new();
    for (directory, extension) in TEXTS {
        for text in read_files(Path::new(directory), extension) {
            commands.extend(metadata_commands(&text));
        }
    }
    assert!(commands.len() > 5, "found only {commands:?}");
    // The operator builds its commands in one place, from the constant.
    let is_built = |command: &mut String| command.contains("--field-manager={} ");
    assert_eq!(commands.extract_if(.., is_built).count(), 1);
    commands.retain(|command| !command.contains(&flag));
    assert!(commands.is_empty(), "{flag} is missing in {commands:#?}");
}
