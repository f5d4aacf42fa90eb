use clap::CommandFactory;

use super::*;

#[test]
fn the_clap_definition_is_valid() {
    Arguments::command().debug_assert();
}

#[test]
fn durations_need_a_unit_and_are_capped() {
    assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
    assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
    assert!(duration("90").is_err());
    assert!(duration("25h").is_err());
}

#[test]
fn restore_and_rewind_take_the_same_times() {
    for verb in [
        &["x", "restore", "db", "--from=a"][..],
        &["x", "rewind", "db"],
    ] {
        let parse = |time| Arguments::try_parse_from([verb, &["--time", time]].concat());
        for time in [
            "2027-01-08 16:59:50 UTC",
            "2027-01-08 16:59:50 +0100",
            "10m",
        ] {
            assert!(parse(time).is_ok(), "{time}");
        }
        let error = parse("2027-01-08 16:59:50").unwrap_err().to_string();
        assert!(error.contains("with a zone, such as"), "{error}");
    }
}

#[test]
fn data_loss_flags_require_each_other() {
    let args = ["x", "promote", "db", "db-3", "--accept-data-loss"];
    assert!(Arguments::try_parse_from(args).is_err());
    let all = [
        &args[..],
        &[
            "--loses-up-to",
            "9",
            "--cluster",
            "shop/db",
            "--reason",
            "r",
        ],
    ]
    .concat();
    assert!(Arguments::try_parse_from(all).is_ok());
    let without = ["x", "promote", "db", "db-3", "--loses-up-to", "9"];
    assert!(Arguments::try_parse_from(without).is_err());
}

#[test]
fn every_verb_takes_the_cluster_first() {
    for verb in Arguments::command().get_subcommands() {
        let name = verb.get_name();
        let first = verb.get_positionals().next().and_then(clap::Arg::get_help);
        let first = first.map_or_default(ToString::to_string);
        assert!(first.contains("cluster") || name == "completion", "{name}");
    }
}

#[test]
fn the_help_lists_every_verb_once_and_only_completion_under_other() {
    let help = Arguments::command().render_help().to_string();
    let (jobs, other) = help.split_once("Other:").expect("the last heading");
    for verb in Arguments::command().get_subcommands() {
        let name = verb.get_name();
        let list = if name == "completion" { other } else { jobs };
        assert_eq!(list.matches(&format!("\n  {name} ")).count(), 1, "{name}");
    }
}
