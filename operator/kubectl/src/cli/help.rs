//! The top-level help, which lists the verbs by job. clap has only one heading for all subcommands.

use clap::{Command, Subcommand as _};

use super::Verb;

/// Each heading, with its verbs. A verb that is in no list comes last, under "Other".
const JOBS: [(&str, &str); 7] = [
    ("Inspect", "status plan why usage top report"),
    ("Connect clients", "connect sidecar selftest"),
    (
        "Maintain",
        "switchover restart pause resume hibernate wake scrub check pack",
    ),
    ("Handle a failure", "promote recover fence unfence"),
    ("Back up and undo", "backup backups restore rewind"),
    ("Move data in and out", "cutover import end-import export"),
    (
        "Run several sites",
        "site-manifest demote promote-site rejoin",
    ),
];
/// The lists are wrapped before the terminal's width is known, so they must fit a narrow one.
const COLUMNS: usize = 80;

pub(super) fn template() -> String {
    let all = Verb::augment_subcommands(Command::new(""));
    let job_of = |verb: &Command| {
        let mut jobs = JOBS.into_iter();
        let job = jobs.find(|(_, verbs)| verbs.split(' ').any(|name| name == verb.get_name()));
        job.map_or("Other", |(heading, _)| heading)
    };
    let list = |heading| {
        let verbs = all.get_subcommands().filter(|verb| job_of(verb) == heading);
        let mut list = Command::new("")
            .subcommands(verbs)
            .disable_help_subcommand(true)
            .term_width(COLUMNS)
            .help_template(format!("{heading}:\n{{subcommands}}"));
        list.render_help().to_string()
    };
    let headings = JOBS.into_iter().map(|(heading, _)| heading);
    let lists: Vec<String> = headings.chain(["Other"]).map(list).collect();
    format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}\nOptions:\n{{options}}{{after-help}}",
        lists.join("\n")
    )
}
