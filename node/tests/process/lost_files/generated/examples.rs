//! Particular kinds of damage, each written by hand with the generator's parts.

use super::*;

for_each_interface!(state_without_any_other_file_is_salvaged);
for_each_interface!(older_log_with_the_first_entry_does_not_replace_a_state_without_its_index);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_put_does_not_replace_the_damaged_one_after_it() {
    type Etcd = etcd_client::Client;
    let mut requests = Requests::new(true);
    for number in 0..40 {
        requests.put(number % 2, &number.to_string(), 0);
    }
    requests.put(2, "refused", UNKNOWN_LEASE);
    requests.put(1, "acknowledged", 0);
    requests.delete(0..1);
    requests.put(3, "later", 0);
    requests.history.stop(10);
    let case = Case::new::<Etcd>(&requests.history, |files, _| {
        files.flip_value(Part::Records, "acknowledged");
    });
    assert_eq!(
        case.check::<Etcd>().await,
        Ok((Ending::Exact, case.keys.clone()))
    );
}

/// Writes every object, and then only the first one again and again.
fn edited_site() -> Transactions {
    let mut site = Transactions::new();
    for key in 0..KEYS {
        site.commit(&[key, key + KEYS], Action::Store);
    }
    edit(&mut site);
    site
}

fn edit(site: &mut Transactions) {
    for _ in 0..20 {
        site.commit(&[0], Action::Store);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_from_before_a_pack_costs_no_record() {
    // The log has released the pack, or still continues the old index.
    for retained in [0, 25] {
        let mut site = edited_site();
        site.history.stop(retained);
        site.pack(Some(KEYS));
        edit(&mut site);
        site.history.stop(retained);
        let case = Case::new::<Zeo>(&site.history, |files, older| {
            files.take_part(Part::Index, &older[0]);
        });
        assert_eq!(
            case.check::<Zeo>().await,
            Ok((Ending::Approved, case.keys.clone()))
        );

        let volume = case.volume("refused");
        assert!(volume.start::<Zeo>().await.is_err());
        assert_eq!(
            Files::read(&volume.data).differences(&case.files),
            BTreeSet::new()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_a_short_record_file_serves_after_its_repair() {
    let mut site = edited_site();
    site.history.stop(10);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.shorten_newest(Part::Log, 100);
        files.shorten_newest(Part::Records, 100);
    });
    assert_eq!(
        case.check::<Zeo>().await,
        Ok((Ending::Approved, (1..KEYS).collect()))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_list_or_log_from_an_earlier_moment_is_reported_and_costs_no_record() {
    type Etcd = etcd_client::Client;
    let mut requests = Requests::new(true);
    for number in 1..=60 {
        requests.put(number % KEYS, &number.to_string(), 0);
        if number % 30 == 0 {
            requests.history.stop(0);
        }
    }
    for (part, loses_view) in [(Part::Index, false), (Part::Log, false), (Part::Log, true)] {
        let case = Case::new::<Etcd>(&requests.history, |files, older| {
            files.take_part(part, &older[0]);
            if loses_view {
                files.take_part(Part::Small, &Files::default());
            }
        });
        assert_eq!(
            case.check::<Etcd>().await,
            Ok((Ending::Approved, case.keys.clone()))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_salvage_cannot_use_stay_on_the_volume() {
    let mut site = edited_site();
    site.history.stop(0);
    let lost = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    site.history.stop(1);
    let case = Case::new::<Zeo>(&site.history, |files, older| {
        files.take_part(Part::Index, &older[0]);
        files.shorten_newest(Part::Log, 100);
    });
    case.check::<Zeo>().await.expect("the loss is reported");
    let kept = Files::read(&case.dir.path().join("started/records.damaged"));
    assert!(
        kept.contents
            .values()
            .any(|bytes| String::from_utf8_lossy(bytes).contains(&lost))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn padded_record_file_does_not_prevent_a_later_salvage() {
    let mut site = edited_site();
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files
            .contents
            .remove(Path::new("engine/records/0000000000.records"));
    });
    let volume = case.volume("data");
    case.serve::<Zeo>(&volume)
        .await
        .expect("it serves the rest");
    std::fs::remove_dir_all(volume.data.join("engine/index")).expect("remove the index");
    let repaired = case.check_repaired::<Zeo>(&volume, volume.repair()).await;
    let (_, recovered) = repaired.expect("the loss is reported");
    assert!(recovered.contains(&(KEYS - 1)));
}

async fn older_log_with_the_first_entry_does_not_replace_a_state_without_its_index<S: Subject>() {
    let mut history = S::generate(&mut StdRng::seed_from_u64(0));
    let all = history.states.len() - 1;
    history.moments.push(Moment {
        released: 0,
        applied: all / 2,
        logged: all / 2,
    });
    history.stop(usize::MAX);
    let lose_index: [fn(&mut Files); 2] = [
        |files| files.take_part(Part::Index, &Files::default()),
        |files| {
            for (path, bytes) in &mut files.contents {
                if Part::of(path) == Part::Index {
                    bytes.clear();
                }
            }
        },
    ];
    for lose_index in lose_index {
        for (is_log_older, ending) in [(true, Ending::Approved), (false, Ending::Exact)] {
            let case = Case::new::<S>(&history, |files, older| {
                lose_index(files);
                if is_log_older {
                    files.take_part(Part::Log, &older[0]);
                }
            });
            assert_eq!(case.check::<S>().await, Ok((ending, case.keys.clone())));
        }
    }
}

async fn state_without_any_other_file_is_salvaged<S: Subject>() {
    let mut history = S::generate(&mut StdRng::seed_from_u64(0));
    history.stop(0);
    let case = Case::new::<S>(&history, |files, _| {
        for part in [Part::Log, Part::Small] {
            files.take_part(part, &Files::default());
        }
    });
    assert_eq!(
        case.check::<S>().await,
        Ok((Ending::Approved, case.keys.clone()))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_is_recreated_before_the_whole_log_can_be_released() {
    let mut site = edited_site();
    site.commit(&[1], Action::StoreBlob);
    site.history.stop(usize::MAX);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Blobs, &Files::default());
    });
    let volume = case.volume("data");
    volume.repair_with(&[]).expect("repaired");
    let answers = case.serve_once::<Zeo>(&volume).await.expect("it serves");
    assert_eq!(case.model.recovered(&answers), case.keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_key_whose_replayed_compare_may_fail_is_named() {
    type Etcd = etcd_client::Client;
    let guarded = 100..220;
    let mut requests = Requests::new(true);
    requests.put(1, "before", 0);
    requests.put(0, "the lock", 0);
    let locked = requests.history.state().mark;
    for key in (2..KEYS).chain(guarded.clone()) {
        requests.put(key, "old", 0);
    }
    let applied = requests.history.states.len() - 1;
    for key in guarded.clone() {
        requests.transact(0, locked, &[key], &[]);
    }
    let mut history = requests.history;
    history.keys.extend(guarded);
    history.moments.push(Moment {
        released: applied,
        applied,
        logged: history.states.len() - 1,
    });
    let case = Case::new::<Etcd>(&history, |files, _| {
        files.flip_value(Part::Records, "the lock");
    });
    let repaired = case.repair_first::<Etcd>().await;
    assert_eq!(repaired.map(|(ending, _)| ending), Ok(Ending::Approved));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_beyond_the_damage_of_an_unreleased_log_stay_on_the_volume() {
    let mut site = edited_site();
    // The node was killed before its first checkpoint.
    site.history.moments.push(Moment {
        released: 0,
        applied: 0,
        logged: 1,
    });
    let lost = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    site.history.stop(usize::MAX);
    let case = Case::new::<Zeo>(&site.history, |files, older| {
        files.take_part(Part::Index, &older[0]);
        files.shorten_newest(Part::Log, 100);
    });
    case.check::<Zeo>().await.expect("the loss is reported");
    let mut kept = Files::read(&case.dir.path().join("repaired")).contents;
    kept.retain(|path, _| path.starts_with("records.damaged"));
    assert!(
        kept.values()
            .any(|bytes| String::from_utf8_lossy(bytes).contains(&lost))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_record_whose_log_entry_is_damaged_stays_on_the_volume() {
    type Etcd = etcd_client::Client;
    // The record is in the end of a listed segment, or in an unlisted one. A state that is damaged too is
    // recreated if the log begins with the first entry.
    for (later_puts, retained, is_state_damaged) in
        [(0, 10, false), (30, 10, false), (0, usize::MAX, true)]
    {
        let mut requests = Requests::new(true);
        requests.put(2, "first", 0);
        for number in 0..60 {
            requests.put(0, &number.to_string(), 0);
        }
        requests.history.stop(retained);
        let released = requests.history.moments[0].released;
        for _ in 0..later_puts {
            requests.put(0, "between", 0);
        }
        requests.put(1, "the only copy", 0);
        requests.put(0, "later", 0);
        requests.history.stop(0);
        requests.history.moments[1].released = released;
        let case = Case::new::<Etcd>(&requests.history, |files, older| {
            files.take_part(Part::Index, &older[0]);
            files.flip_value(Part::Log, "the only copy");
            files.add("engine.damaged/copy", b"quarantined earlier");
            if is_state_damaged {
                files.flip_value(Part::Records, "first");
            }
        });
        let (ending, recovered) = case.check::<Etcd>().await.expect("the loss is reported");
        assert!(ending == Ending::Approved && !recovered.contains(&1));
        let files = Files::read(&case.dir.path().join("repaired"));
        assert!(files.have(b"quarantined earlier", |path| {
            path.starts_with("quarantined-engine.damaged")
        }));
        assert!(files.have(b"the only copy", |path| path.starts_with("records.damaged")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repair_with_the_wrong_blob_directory_drops_no_object() {
    let mut site = edited_site();
    site.history.has_blob_dir = true;
    site.commit(&[1], Action::StoreBlob);
    edit(&mut site);
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Index, &Files::default());
    });
    let volume = case.volume("data");
    case.require_refusal_without_blob_dir(&volume).unwrap();
    let mistyped = volume.data.join("mistyped");
    let flags = [
        "--accept-data-loss",
        "--zeo-blob-dir",
        mistyped.to_str().unwrap(),
    ];
    let refusal = repair_standalone(&volume.data, &flags).unwrap_err();
    assert!(refusal.contains("mistyped does not exist") && !mistyped.exists());

    // An empty directory may be a mount point, or the result of a start without the flag.
    std::fs::create_dir(&mistyped).unwrap();
    let report = repair_standalone(&volume.data, &flags).unwrap();
    assert!(report.contains(".blob is damaged"), "{report}");
    let answers = case.serve::<Zeo>(&volume).await.expect("it serves");
    assert_eq!(case.model.recovered(&answers), case.keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_a_new_index_leaves_out_is_set_aside() {
    let mut site = edited_site();
    let damaged = site.history.new_value(1);
    site.commit(&[1], Action::Store);
    edit(&mut site);
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        files.take_part(Part::Index, &Files::default());
        files.flip_value(Part::Records, &damaged);
    });
    case.check::<Zeo>().await.expect("the loss is reported");

    // A dangling link stops a repair where it sets records aside, as a full disk would.
    let interrupted = case.volume("interrupted");
    let obstacle = interrupted.data.join("records.damaged");
    std::os::unix::fs::symlink("nowhere", &obstacle).unwrap();
    let accept = ["--accept-data-loss"];
    let failure = interrupted.repair_with(&accept).unwrap_err();
    assert!(failure.contains("records.damaged"), "{failure}");
    std::fs::remove_file(obstacle).unwrap();
    interrupted.repair_with(&accept).unwrap();

    for name in ["repaired", "interrupted"] {
        let files = Files::read(&case.dir.path().join(name));
        let is_kept = files.have(&padded(&damaged)[1..], |path| {
            path.starts_with("records.damaged")
        });
        assert!(is_kept, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_length_in_a_journal_without_its_mark_is_damage() {
    let mut site = edited_site();
    site.history.stop(0);
    let case = Case::new::<Zeo>(&site.history, |files, _| {
        let index = Path::new("engine/index/1");
        files
            .contents
            .remove(&index.join("synced-0.sealed"))
            .expect("the mark");
        // The first item's length follows 13 bytes of the batch's header, and 13 of its own.
        files
            .contents
            .get_mut(&index.join("0.jnl"))
            .expect("the journal")[27] ^= 1;
    });
    case.check::<Zeo>().await.expect("it is repaired");
}
