use clap::Parser;

use super::*;

/// The lines of a wait whose texts each last for some milliseconds.
async fn printed(steps: &[(&str, u64)]) -> Vec<String> {
    let (sender, receiver) = watch::channel(String::new());
    let wait = async move {
        let progress = ProgressLine(sender);
        for (text, millis) in steps {
            progress.show(text);
            sleep(ms(*millis)).await;
        }
    };
    let mut lines = Vec::new();
    let print = print_while_waiting(receiver, |line| lines.push(line.to_owned()));
    tokio::join!(wait, print);
    lines
}

#[tokio::test(start_paused = true)]
async fn only_a_wait_of_more_than_two_seconds_is_shown() {
    assert!(printed(&[("a", 900), ("b", 1_000)]).await.is_empty());
    assert_eq!(printed(&[("a", 900), ("b", 1_200)]).await, ["b (2 s)"]);
}

#[tokio::test(start_paused = true)]
async fn a_text_is_shown_when_it_changes_and_repeated_rarely() {
    let lines = printed(&[("a", 5_000), ("b", 40_000)]).await;
    assert_eq!(lines, ["a (2 s)", "b (6 s)", "b (36 s)"]);
}

#[test]
fn quiet_and_parsed_errors_turn_progress_off() {
    let is_enabled = |line: &str| {
        configure(&Arguments::parse_from(line.split(' ')));
        IS_ENABLED.swap(false, Ordering::Relaxed)
    };
    assert!(is_enabled("x wake db --wait"));
    assert!(!is_enabled("x top db --quiet"));
    assert_eq!(is_enabled("x wake db -o json"), stderr().is_terminal());
}
