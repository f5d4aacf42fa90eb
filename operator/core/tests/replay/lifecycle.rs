//! Random sequences of lifecycle operations. At most one node is disrupted at a time, no PVC of a
//! complete node is deleted, no acknowledged write is lost, and the cluster converges to its spec.

use proptest::prelude::*;
use standby_api::reasons::Phase;
use standby_operator_core::tracker::Tracker;

use super::{Host, Sim};

#[derive(Clone, Debug)]
enum Event {
    Template(u8),
    Broken(u8),
    Scale(u32),
    DeletePod(u32),
    DeletePvc(u32),
    Crash(u32),
    Cordon(u32),
    Uncordon(u32),
    Restart(u32),
    Hibernate(bool),
    Window(bool),
    NewOperator,
    Steps(u8),
}

fn event() -> impl Strategy<Value = Event> {
    let node = 1..=4_u32;
    prop_oneof![
        2 => (0..3_u8).prop_map(Event::Template),
        1 => (0..3_u8).prop_map(Event::Broken),
        1 => (2..=4_u32).prop_map(Event::Scale),
        1 => node.clone().prop_map(Event::DeletePod),
        1 => node.clone().prop_map(Event::DeletePvc),
        1 => node.clone().prop_map(Event::Crash),
        1 => (1..=5_u32).prop_map(Event::Cordon),
        1 => (1..=5_u32).prop_map(Event::Uncordon),
        1 => node.prop_map(Event::Restart),
        1 => any::<bool>().prop_map(Event::Hibernate),
        1 => any::<bool>().prop_map(Event::Window),
        1 => Just(Event::NewOperator),
        8 => (1..12_u8).prop_map(Event::Steps),
    ]
}

fn apply_event(sim: &mut Sim, event: &Event) {
    sim.note(&format!("{event:?}"));
    let pod = |serial: &u32| format!("db-{serial}");
    match event {
        Event::Template(hash) => sim.set_spec_hash(&format!("template-{hash}")),
        Event::Broken(hash) => {
            sim.broken = [format!("template-{hash}")].into();
        }
        Event::Scale(instances) => sim.scale(*instances),
        Event::DeletePod(serial) => sim.delete_pod(&pod(serial)),
        // Never delete the last copy: no operator could recover from that.
        Event::DeletePvc(serial) => {
            let name = pod(serial);
            let view = sim.recorded.as_ref().expect("a view is recorded");
            let others = view.complete.iter().filter(|node| node.name != name);
            let deleting = sim.pvcs.values().any(|pvc| pvc.deleting);
            if !deleting
                && others
                    .filter(|node| sim.id(&node.name).as_ref() == Some(*node))
                    .count()
                    >= 1
            {
                sim.delete_pvc(&name);
            }
        }
        Event::Crash(serial) => sim.crash(&pod(serial)),
        Event::Cordon(host) => sim.host(&format!("host-{host}"), |_| Host::Cordoned),
        Event::Uncordon(host) => sim.host(&format!("host-{host}"), |_| Host::Ready),
        Event::Restart(serial) => {
            if sim.pods.contains_key(&pod(serial)) {
                sim.request_restart(&[&pod(serial)]);
            }
        }
        Event::Hibernate(hibernated) => sim.cluster.hibernated = *hibernated,
        Event::Window(open) => sim.set_window(*open),
        Event::NewOperator => sim.tracker = Tracker::default(),
        Event::Steps(times) => {
            for _ in 0..*times {
                sim.step();
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn any_sequence_disrupts_one_node_at_a_time_and_converges(
        instances in 2..=4_u32,
        events in prop::collection::vec(event(), 0..40),
    ) {
        let mut sim = Sim::new(instances);
        for event in &events {
            apply_event(&mut sim, event);
        }
        sim.note("the disruptions end");
        sim.broken.clear();
        // A two-node cluster whose PVC was deleted needs a third node to replace it.
        sim.scale(4);
        sim.cluster.hibernated = false;
        sim.set_window(true);
        for serial in 1..=5 {
            sim.host(&format!("host-{serial}"), |_| Host::Ready);
        }
        let phase = sim.settle();
        prop_assert_eq!(phase, Phase::Healthy, "{}", sim.text);
        let wanted = sim.cluster.desired.built_from.clone();
        prop_assert!(sim.pods.values().all(|pod| pod.built_from == wanted), "{}", sim.text);
        prop_assert_eq!(sim.pods.len(), sim.cluster.wanted.len(), "{}", sim.text);
        prop_assert_eq!(sim.pvcs.len(), sim.cluster.wanted.len(), "{}", sim.text);
    }
}
