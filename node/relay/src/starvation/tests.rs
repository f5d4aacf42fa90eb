use super::*;

const STARVED: Inputs = Inputs {
    cpu: CpuReading {
        starved_for: STARVED_AFTER,
        host_idle_millicores: 0,
    },
    connections: 10,
    is_crowded: false,
    has_fallback: true,
};

fn without_clients(host_idle_millicores: u64) -> Inputs {
    Inputs {
        cpu: CpuReading {
            starved_for: Duration::ZERO,
            host_idle_millicores,
        },
        connections: 0,
        ..STARVED
    }
}

/// Returns a function that lets seconds pass, and returns the stage and the number of moves.
fn relay() -> impl FnMut(u32, Inputs) -> (Stage, u32) {
    let mut starvation = Starvation::default();
    let mut now = Instant::now();
    move |seconds, inputs| {
        let mut moves = 0;
        for _ in 0..seconds {
            now += Duration::from_secs(1);
            moves += u32::from(starvation.record(inputs, now));
        }
        (starvation.stage(), moves)
    }
}

#[test]
fn a_relay_steps_aside_only_while_its_host_has_a_fallback() {
    let mut run = relay();
    let alone = Inputs {
        has_fallback: false,
        ..STARVED
    };
    assert_eq!(run(600, alone), (Stage::WantsBypass, 0));
    assert_eq!(run(5, STARVED), (Stage::Bypassed, 0));
    assert_eq!(run(5, STARVED), (Stage::Bypassed, 1));
    assert_eq!(run(1, alone), (Stage::WantsBypass, 0));
}

#[test]
fn it_returns_once_the_host_is_idle_and_later_after_each_relapse() {
    let mut run = relay();
    for seconds in [30, 60, 120] {
        run(10, STARVED);
        assert_eq!(run(3_600, without_clients(0)), (Stage::Bypassed, 0));
        assert_eq!(run(seconds, without_clients(500)).0, Stage::Bypassed);
        assert_eq!(run(1, without_clients(500)).0, Stage::Healthy);
    }
    run(3_600, without_clients(500));
    run(10, STARVED);
    assert_eq!(run(31, without_clients(500)).0, Stage::Healthy);
}

#[test]
fn it_adds_no_handshakes_to_those_of_a_crowd() {
    let crowded = Inputs {
        is_crowded: true,
        ..STARVED
    };
    let many = Inputs {
        connections: BYPASS_CONNECTIONS_MAX + 1,
        ..STARVED
    };
    let mut run = relay();
    assert_eq!(run(60, crowded), (Stage::Starved, 0));
    assert_eq!(run(60, many), (Stage::Starved, 0));
    assert_eq!(run(19, STARVED), (Stage::Starved, 0));
    run(2, STARVED);
    assert_eq!(run(60, crowded), (Stage::Bypassed, 0));
}
