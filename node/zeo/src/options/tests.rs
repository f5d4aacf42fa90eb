use clap::Parser;

use super::*;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    options: ServerOptions,
}

fn parse(flags: &[&str]) -> Result<ServerOptions, clap::Error> {
    Flags::try_parse_from(["node"].iter().chain(flags)).map(|flags| flags.options)
}

#[test]
fn the_default_value_equals_the_flags_defaults() {
    assert_eq!(
        format!("{:?}", parse(&[]).unwrap()),
        format!("{:?}", ServerOptions::default())
    );
}

#[test]
fn durations_take_units_or_plain_seconds() {
    for (text, seconds) in [
        ("300", 300.0),
        ("0.5", 0.5),
        ("300s", 300.0),
        ("1h30m", 5400.0),
    ] {
        assert_eq!(
            duration(text),
            Ok(Duration::from_secs_f64(seconds)),
            "{text}"
        );
    }
    for text in ["", "0", "0s", "-1", "-5s", "inf", "nan", "soon"] {
        assert!(duration(text).is_err(), "{text}");
    }
}

#[test]
fn a_schedule_has_five_fields() {
    assert!(parse(&["--zeo-pack-schedule", "0 3 * * SUN"]).is_ok());
    assert!(parse(&["--zeo-pack-schedule", "0 0 3 * * SUN"]).is_err());
}

#[test]
fn a_cluster_refuses_standalone_flags_by_name() {
    for flag in [
        "--zeo-read-only",
        "--zeo-shared-blob-dir",
        "--zeo-blobs=false",
        "--zeo-log-file=log",
    ] {
        let options = parse(&[flag]).unwrap();
        assert_eq!(options.check(true), Ok(()));
        let name = flag.split('=').next().unwrap();
        assert!(
            options.check(false).unwrap_err().starts_with(name),
            "{flag}"
        );
    }
}
