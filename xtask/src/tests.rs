use super::is_long;

#[test]
fn long_simulations_use_the_long_profile() {
    let long = |words: &str| {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        is_long(&words)
    };
    assert!(long("--hours 5000 --json sim.json"));
    assert!(long("--json sim.json --hours=500"));
    assert!(!long("--hours 499"));
    assert!(!long("--seed 5000 --runs 1"));
    assert!(!long("--hours many"));
}
