//! Runs `kubectl standby selftest`, and checks its report.

use serde_json::Value;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::GONE_TIMEOUT;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

pub struct Report {
    code: i32,
    checks: Vec<Value>,
}

impl Report {
    pub async fn of_run(env: &TestEnv, flags: &[&str]) -> Result<Self> {
        let arguments = [&["selftest", "-o", "json", "-n", &env.namespace], flags].concat();
        let output = Plugin::of(&env.cluster)?.run(&arguments).await?;
        eprintln!("{}", output.stderr);
        let mut document: Value = serde_json::from_str(&output.stdout)?;
        let checks = serde_json::from_value(document["checks"].take())?;
        Ok(Self {
            code: output.code,
            checks,
        })
    }

    /// Requires the exit code, and for each named check its outcome and a part of its text. Every other
    /// check must have the outcome `others`.
    pub fn expect(&self, code: i32, named: &[(&str, &str, &str)], others: &str) -> Result<()> {
        for (name, outcome, part) in named {
            let found = self.checks.iter().find(|check| check["name"] == *name);
            let matches = found.is_some_and(|check| {
                check["outcome"] == *outcome && check.to_string().contains(part)
            });
            ensure(matches, || {
                format!("expected {name} to be {outcome} with {part:?}: {found:?}")
            })?;
        }
        for check in &self.checks {
            let is_named = named.iter().any(|(name, ..)| check["name"] == *name);
            // These warnings depend on the test machine's speed.
            let is_slow = check["outcome"] == "warning"
                && (check["name"] == "disk" || check["pauseMs"].is_number());
            ensure(is_named || is_slow || check["outcome"] == others, || {
                format!("expected {others}: {check}")
            })?;
        }
        ensure(self.code == code, || {
            format!("the exit code is {}", self.code)
        })
    }
}

pub async fn expect_nothing_left(env: &TestEnv) -> Result<()> {
    let list =
        "kubectl get sbc,standbyviews,all,pvc,secrets,configmaps,networkpolicies,pdb -o name";
    poll_until(
        "the self-test's objects to be gone",
        GONE_TIMEOUT,
        async || {
            let listed = env
                .cluster
                .api
                .shell(&env.namespace, list)
                .await
                .map_err(|error| error.to_string())?;
            if listed.contains("/selftest-") {
                Err(listed)
            } else {
                Ok(())
            }
        },
    )
    .await
}
