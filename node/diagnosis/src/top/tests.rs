use super::*;

fn load(calls: u64, sent_bytes: u64) -> Load {
    Load {
        calls,
        sent_bytes,
        ..Load::default()
    }
}

#[test]
fn load_counts_only_during_a_run() {
    let top = Top::default();
    let source = top.source("[::ffff:10.0.0.1]:40000".to_owned());
    source.count_client(None, &load(100, 0));
    let start = |_| top.start(Grouping::default()).unwrap();
    let mut runs: Vec<_> = (0..TOP_RUNS_MAX).map(start).collect();
    assert!(top.start(Grouping::default()).is_err());
    runs.truncate(1);
    source.set_user("a b\x1b");
    source.count_client(None, &load(1, 0));
    let expected = Row {
        name: "10.0.0.1".to_owned(),
        user: Some(r"a b\x1b".to_owned()),
        load: load(1, 0),
    };
    assert_eq!(runs.remove(0).finish().clients.rows, [expected]);
    assert!(!source.is_counted());
}

#[test]
fn merged_clients_rank_by_their_largest_share() {
    let node = |clients: &[(&str, Load)]| {
        let top = Top::default();
        let run = top.start(Grouping::default()).unwrap();
        for (peer, load) in clients {
            top.source((*peer).to_owned()).count_client(None, load);
        }
        run.finish()
    };
    let reports = [
        node(&[("10.0.0.1:1", load(30, 1)), ("10.0.0.2:1", load(40, 1))]),
        node(&[("10.0.0.1:2", load(30, 1)), ("10.0.0.3:1", load(0, 97))]),
    ];
    let merged = Report::merge(&reports, 2).clients;
    let rows: Vec<_> = merged
        .rows
        .iter()
        .map(|row| (&*row.name, row.load))
        .collect();
    assert_eq!(rows, [("10.0.0.3", load(0, 97)), ("10.0.0.1", load(60, 2))]);
    assert_eq!(merged.total(), load(100, 100));
}
