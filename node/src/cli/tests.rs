use super::*;

fn parse(line: &str) -> Result<Command, clap::Error> {
    let args = ["standby-node"].into_iter().chain(line.split_whitespace());
    Command::from_args(args.map(OsString::from).collect())
}

#[test]
fn serve_is_the_default_and_reads_the_config_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "standalone: true\ndata-dir: d").unwrap();
    for command in ["", "serve"] {
        let parsed = parse(&format!(
            "{command} --name relay --config {}",
            file.path().display()
        ));
        assert!(
            matches!(parsed.unwrap(), Command::Serve(it) if it.standalone && it.name == "relay")
        );
    }
}

#[test]
fn help_lists_the_flags_of_a_node_and_every_command() {
    Command::command().debug_assert();
    let help = parse("--help").unwrap_err().to_string();
    assert!(help.contains("--peer-listen"), "{help}");
    let names =
        "serve import export check pack end-import archive restore verify backups repair relay";
    for name in names.split(' ') {
        assert!(help.contains(&format!("\n  {name} ")), "{name}: {help}");
        let own = parse(&format!("{name} --help")).unwrap_err().to_string();
        assert!(
            own.contains(&format!("Usage: standby-node {name}")),
            "{own}"
        );
    }
}

#[test]
fn mistyped_or_misplaced_command_is_a_usage_error() {
    for (line, expected) in [
        ("restor", "'restore'"),
        ("--standalone --data-dir d check --data-dir d", "'check'"),
        ("serve relay", "'relay'"),
        ("", "--data-dir"),
    ] {
        let error = parse(line).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{line}");
        assert!(error.to_string().contains(expected), "{line}: {error}");
    }
}

#[test]
fn the_archivers_durations_need_a_unit() {
    for flag in ["retention", "base-interval", "deletion-delay", "interval"] {
        let error = parse(&format!("archive --{flag} 300")).unwrap_err();
        assert!(error.to_string().contains("with a unit"), "{error}");
    }
    assert!(parse("archive --retention 30d --interval 10s").is_ok());
}

#[test]
fn a_restore_takes_a_relative_time() {
    let restore = |time| {
        parse(&format!(
            "restore --data-dir d --interface etcd --time {time}"
        ))
    };
    assert!(restore("10m").is_ok());
    let error = restore("2027-01-08T16:59:50").unwrap_err().to_string();
    assert!(error.contains("with a zone, such as"), "{error}");
}
