//! The generated tests, and how each takes its seeds.

use self::Seeds::{First, FirstAndCount, Range};

/// A test that draws its cases from seeds.
pub(super) struct Generator {
    pub name: &'static str,
    pub package: &'static str,
    /// The main source file of its test binary.
    pub binary: &'static str,
    /// A part of the test's name that no other has.
    pub test: &'static str,
    pub seeds: Seeds,
    /// The number of seeds in one run.
    pub batch: u64,
}

/// The environment variables that choose the seeds.
#[derive(Clone, Copy)]
pub(super) enum Seeds {
    /// One of the form `FIRST..END`.
    Range(&'static str),
    FirstAndCount(&'static str, &'static str),
    /// The test itself decides how many follow.
    First(&'static str),
}

impl Generator {
    /// The environment of the batch that begins with `first`.
    pub fn variables(&self, first: u64) -> Vec<(&'static str, String)> {
        match self.seeds {
            Range(name) => vec![(name, format!("{first}..{}", first + self.batch))],
            FirstAndCount(from, count) => {
                vec![(from, first.to_string()), (count, self.batch.to_string())]
            }
            First(name) => vec![(name, first.to_string())],
        }
    }

    /// The command that runs that batch again.
    pub fn replay_command(&self, first: u64) -> String {
        let variables = self.variables(first).into_iter();
        let variables = Vec::from_iter(variables.map(|(name, value)| format!("{name}={value}")));
        let Self { package, test, .. } = self;
        format!(
            "{} cargo system-test -p {package} {test}",
            variables.join(" ")
        )
    }
}

pub(super) const GENERATORS: &[Generator] = &[
    Generator {
        name: "walks",
        package: "standby-operator-core",
        binary: "operator/core/tests/main.rs",
        test: "walks::every_walk_passes_the_checks",
        seeds: Range("WALK_SEEDS"),
        batch: 200,
    },
    Generator {
        name: "recreation",
        package: "standby-operator-core",
        binary: "operator/core/tests/main.rs",
        test: "recreation::a_cluster_that_comes_back",
        seeds: Range("RECREATION_SEEDS"),
        batch: 400,
    },
    Generator {
        name: "simulation-etcd",
        package: "standby-sim",
        binary: "operator/sim/tests/sim/main.rs",
        test: "seeds::random_runs_keep_all_invariants",
        seeds: FirstAndCount("SIM_FROM", "SIM_SEEDS"),
        batch: 10,
    },
    Generator {
        name: "simulation-zeo",
        package: "standby-sim",
        binary: "operator/sim/tests/sim/main.rs",
        test: "seeds::random_zeo_runs_keep_all_invariants",
        seeds: FirstAndCount("SIM_FROM", "SIM_SEEDS"),
        batch: 4,
    },
    Generator {
        name: "refinement",
        package: "standby-model",
        binary: "operator/model/tests/model/main.rs",
        test: "real_replicas_and_planner_refine_the_model",
        seeds: First("REFINEMENT_FROM"),
        batch: 60,
    },
    Generator {
        name: "access",
        package: "standby-operator",
        binary: "operator/tests/tenants/main.rs",
        test: "access::every_certificate_has_exactly",
        seeds: FirstAndCount("ACCESS_FROM", "ACCESS_SEEDS"),
        batch: 1,
    },
    Generator {
        name: "tenants",
        package: "standby-operator",
        binary: "operator/tests/tenants/main.rs",
        test: "a_healthy_cluster_fails_over",
        seeds: FirstAndCount("TENANTS_FROM", "TENANTS_SEEDS"),
        batch: 1,
    },
    Generator {
        name: "damage-etcd",
        package: "standby-node",
        binary: "node/tests/process/main.rs",
        test: "lost_files::generated::seeds::etcd",
        seeds: Range("DAMAGE_SEEDS"),
        batch: 10,
    },
    Generator {
        name: "damage-zeo",
        package: "standby-node",
        binary: "node/tests/process/main.rs",
        test: "lost_files::generated::seeds::zeo",
        seeds: Range("DAMAGE_SEEDS"),
        batch: 10,
    },
    Generator {
        name: "salvage",
        package: "standby-etcd",
        binary: "node/etcd/src/lib.rs",
        test: "generated_gaps_get_only_records_that_were_written",
        seeds: FirstAndCount("SALVAGE_FROM", "SALVAGE_SEEDS"),
        batch: 100,
    },
    Generator {
        name: "lifecycle-etcd",
        package: "standby-node",
        binary: "node/tests/lifecycle/main.rs",
        test: "etcd_equals_its_model_or_names_the_fault",
        seeds: First("LIFECYCLE_SEEDS"),
        batch: 1,
    },
    Generator {
        name: "lifecycle-zeo",
        package: "standby-node",
        binary: "node/tests/lifecycle/main.rs",
        test: "zeo_equals_a_file_storage_or_names_the_fault",
        seeds: First("LIFECYCLE_SEEDS"),
        batch: 1,
    },
    Generator {
        name: "power-loss-etcd",
        package: "standby-node",
        binary: "node/tests/power_loss/main.rs",
        test: "etcd_survives_a_few_cuts",
        seeds: First("POWER_LOSS_SEED"),
        batch: 1,
    },
    Generator {
        name: "power-loss-zeo",
        package: "standby-node",
        binary: "node/tests/power_loss/main.rs",
        test: "zeo_survives_a_few_cuts",
        seeds: First("POWER_LOSS_SEED"),
        batch: 1,
    },
    Generator {
        name: "differential",
        package: "standby-etcd",
        binary: "node/etcd/tests/main.rs",
        test: "random_steps_match_etcd",
        seeds: First("STANDBY_DIFFERENTIAL_SEED"),
        batch: 8,
    },
    Generator {
        name: "differential-auth",
        package: "standby-etcd",
        binary: "node/etcd/tests/main.rs",
        test: "auth_matches_etcd",
        seeds: First("STANDBY_DIFFERENTIAL_SEED"),
        batch: 1,
    },
    Generator {
        name: "chains",
        package: "standby-node",
        binary: "node/tests/process/main.rs",
        test: "a_node_admits_no_chain_that_etcd_refuses",
        seeds: First("CHAINS_SEED"),
        batch: 1,
    },
    Generator {
        name: "overload",
        package: "standby-node",
        binary: "node/tests/overload/main.rs",
        test: "no_client_takes_a_node_down",
        seeds: First("OVERLOAD_SEED"),
        batch: 1,
    },
    Generator {
        name: "lock-out",
        package: "standby-node",
        binary: "node/tests/overload/main.rs",
        test: "a_newcomer_is_served_after_any_load",
        seeds: First("OVERLOAD_SEED"),
        batch: 1,
    },
];
