//! Starts the control plane, and executes many runs on it at once.

use std::cell::{Cell, RefCell};
use std::path::Path;

use futures::{StreamExt as _, stream};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;
use standby_e2e::cluster::layout::Layout;
use standby_e2e::cluster::simulated;
use standby_e2e::cluster::standalone::ControlPlane;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::kubernetes::tail;
use standby_e2e::operator::OPERATOR_NAMESPACE;
use standby_e2e::progress::Progress;

use super::operations::{Operation, STORAGE_CLASSES, first_spec};
use super::operator::{Build, log_path};
use super::proxy::{Fault, Interruption};
use super::run::{self, Case, Outcome, Platform};
use crate::runner::TestEnv;

/// The number of concurrent runs. They mostly wait.
const CONCURRENCY: usize = 18;
/// The number of pods that one run may create.
const ADDRESSES_PER_RUN: usize = 32;
/// At least this percentage of the interruptions must happen.
const INTERRUPTED_MIN_PERCENT: usize = 75;
const FAULTS: [Fault; 3] = [Fault::Kill, Fault::LostResponse, Fault::FrozenWatch];

/// The undisturbed run of an operation.
pub struct Reference {
    operation: Operation,
    outcome: Outcome,
}

impl Reference {
    /// Every fault at every write.
    pub fn cases(&self) -> impl Iterator<Item = Case<'_>> {
        let writes = self.outcome.writes.iter();
        let interruptions = writes.flat_map(|write| {
            FAULTS.map(|fault| Interruption {
                fault,
                write: write.clone(),
            })
        });
        interruptions.map(|interruption| self.case(interruption))
    }

    /// The same operation with `interruption`.
    pub fn case(&self, interruption: Interruption) -> Case<'_> {
        Case {
            interruption: Some(interruption),
            expected: Some(&self.outcome.end_state),
            ..undisturbed(self.operation)
        }
    }
}

fn undisturbed(operation: Operation) -> Case<'static> {
    Case {
        operation,
        spec: first_spec(),
        interruption: None,
        expected: None,
    }
}

/// A client without the harness's short read timeout. That would break idle watches, and an operator
/// that lists again may repair what it should not have missed.
async fn client_for_watches(kubeconfig: &Path) -> Result<Client> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// A control plane without hosts, and the operator to run on it.
pub struct Suite {
    pub platform: Platform,
    layout: Layout,
    runs_started: Cell<usize>,
    /// The blocks of pod addresses that no run uses.
    free_blocks: RefCell<Vec<usize>>,
}

impl Suite {
    /// Runs `test` on a new control plane. The operator in the test's own Kubernetes must not see
    /// these clusters.
    pub async fn with(
        env: &TestEnv,
        build: Build,
        test: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let number = env.cluster.layout.second().number();
        let control = ControlPlane::up(number, &Progress::new()).await?;
        let outcome = async { test(&mut Self::start(&control, build).await?).await };
        let outcome = Box::pin(outcome).await;
        outcome.and(control.down().await)
    }

    async fn start(control: &ControlPlane, build: Build) -> Result<Self> {
        let account = control.install_chart().await?;
        control.start_deletion_controllers()?;
        simulated::create_hosts(&control.api.client).await?;
        for name in STORAGE_CLASSES {
            let class = json!({
                "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
                "metadata": {"name": name}, "provisioner": "simulated.standby.dev",
            });
            control.api.apply_text(&class.to_string()).await?;
        }
        let kubeconfig = control.kubeconfig_of(OPERATOR_NAMESPACE, &account).await?;
        Ok(Self {
            platform: Platform {
                administrator: client_for_watches(&control.layout.kubeconfig()).await?,
                operator: client_for_watches(&kubeconfig).await?,
                build,
                directory: control.layout.control(),
            },
            layout: control.layout,
            runs_started: Cell::new(0),
            free_blocks: RefCell::new((0..CONCURRENCY).collect()),
        })
    }

    /// Runs one case. An error describes the case, and ends with the operator's log.
    pub async fn run(&self, case: &Case<'_>) -> Result<Outcome> {
        let number = self.runs_started.replace(self.runs_started.get() + 1);
        let namespace = format!("run-{number:04}");
        let block = self.free_blocks.borrow_mut().pop();
        let block = block.expect("each concurrent run has a block");
        let addresses = (0..ADDRESSES_PER_RUN).filter_map(|index| {
            self.layout
                .simulated_address(block * ADDRESSES_PER_RUN + index)
        });
        let running = run::execute(&self.platform, &namespace, addresses.collect(), case);
        let outcome = Box::pin(running).await;
        self.free_blocks.borrow_mut().push(block);
        outcome.map_err(|error| {
            let fault = case.interruption.as_ref();
            let fault = fault.map_or("undisturbed".to_owned(), Interruption::to_string);
            let log = tail(&log_path(&self.platform.directory, &namespace));
            Error::Unexpected(format!("{:?}, {fault}: {error}\n{log}", case.operation))
        })
    }

    /// Runs all cases, and fails if any does.
    async fn run_all(&self, cases: &[Case<'_>]) -> Result<Vec<Outcome>> {
        let runs = cases.iter().enumerate();
        let runs = runs.map(async |(index, case)| {
            let outcome = self.run(case).await;
            let outcome = outcome.inspect_err(|error| eprintln!("FAILED {error}"));
            Some((index, outcome.ok()?))
        });
        let runs = stream::iter(runs).buffer_unordered(CONCURRENCY);
        let mut passed: Vec<_> = runs.filter_map(std::future::ready).collect().await;
        ensure(passed.len() == cases.len(), || {
            format!("only {} of {} runs passed", passed.len(), cases.len())
        })?;
        passed.sort_by_key(|(index, _)| *index);
        Ok(passed.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// Runs each operation without a fault.
    pub async fn references(&self, operations: &[Operation]) -> Result<Vec<Reference>> {
        let cases: Vec<_> = operations.iter().copied().map(undisturbed).collect();
        let outcomes = self.run_all(&cases).await?;
        let both = operations.iter().zip(outcomes);
        let references = both.map(|(&operation, outcome)| Reference { operation, outcome });
        Ok(references.collect())
    }

    /// Requires that a changed cluster equals one that was created with its final spec.
    pub async fn compare_with_new_clusters(&self, references: &[Reference]) -> Result<()> {
        let (references, cases): (Vec<_>, Vec<_>) = references
            .iter()
            .filter_map(|reference| {
                let case = Case {
                    spec: reference.operation.equivalent_spec()?,
                    ..undisturbed(Operation::Create)
                };
                Some((reference, case))
            })
            .unzip();
        let mut differences = Vec::new();
        for (reference, created) in references.iter().zip(self.run_all(&cases).await?) {
            let changed = reference.outcome.end_state.without_history();
            let found = changed.differences(&created.end_state.without_history());
            let operation = reference.operation;
            differences.extend(found.iter().map(|line| format!("{operation:?}: {line}")));
        }
        ensure(differences.is_empty(), || {
            format!("unlike in a new cluster:\n{}", differences.join("\n"))
        })
    }

    /// Requires that every case ends like its undisturbed run.
    pub async fn expect_convergence(&self, cases: &[Case<'_>]) -> Result<()> {
        let outcomes = self.run_all(cases).await?;
        let missed = outcomes
            .iter()
            .filter(|run| run.was_not_interrupted)
            .count();
        let interrupted = cases.len() - missed;
        eprintln!(
            "       {interrupted} interrupted runs converged; in {missed} more, the write did not occur"
        );
        ensure(
            100 * interrupted >= INTERRUPTED_MIN_PERCENT * cases.len(),
            || "too few runs were interrupted".to_owned(),
        )
    }
}
