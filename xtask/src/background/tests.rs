use super::*;

#[test]
fn failure_is_reported_with_both_output_streams() -> Result<()> {
    let mut command = Command::new("sh");
    command
        .args(["-c", "pwd; echo $CAUSE >&2; exit 3"])
        .current_dir("/")
        .env("CAUSE", "injected");
    let mut report = Vec::new();
    let outcome = Background::start(&command)?.finish(&mut report);
    assert!(outcome.is_err());
    assert_eq!(String::from_utf8(report)?, "/\ninjected\n");
    Ok(())
}
