//! Decides from `e2e/etcd/tests.yaml` what to do with each published test.

use serde::Deserialize;

use crate::error::{Error, Result};
use crate::paths::repository;

/// etcd's own suites. Each suite has a test binary named `SUITE.test`.
pub const ETCD_SUITES: [&str; 2] = ["common", "e2e"];
/// The suites of programs that store their data in etcd.
pub const USER_SUITES: [&str; 7] = [
    "kube-etcd3",
    "kube-factory",
    "cilium-kvstore",
    "cilium-store",
    "cilium-allocator",
    "cilium-doublewrite",
    "vitess-etcd2topo",
];

/// What to do with a test. Every exclusion has a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    Run,
    RunCases { cases: Vec<String>, reason: String },
    Exception(String),
    NotApplicable(String),
}

/// A top-level Go test.
#[derive(Clone, Debug)]
pub struct Test {
    pub suite: &'static str,
    pub name: String,
    pub plan: Plan,
    pub alone: bool,
    pub quick: bool,
    /// The only subtest that the quick subset runs.
    quick_case: Option<String>,
}

impl Test {
    pub fn new(suite: &'static str, name: &str) -> Self {
        Self {
            suite,
            name: name.to_owned(),
            plan: Plan::Run,
            alone: false,
            quick: false,
            quick_case: None,
        }
    }

    pub fn runs(&self) -> bool {
        matches!(self.plan, Plan::Run | Plan::RunCases { .. })
    }

    /// Restricts the test to the subtest that the quick subset names, if any.
    pub fn keep_quick_case(&mut self) {
        if let Some(case) = self.quick_case.take() {
            let cases = vec![case];
            let reason = "the full run has the others".to_owned();
            self.plan = Plan::RunCases { cases, reason };
        }
    }

    /// The subtests to run; empty for all.
    pub fn cases(&self) -> &[String] {
        match &self.plan {
            Plan::RunCases { cases, .. } => cases,
            _ => &[],
        }
    }
}

impl std::fmt::Display for Test {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.suite, self.name)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Selection {
    exceptions: Vec<Group>,
    partial: Vec<PartialGroup>,
    not_applicable: Vec<Group>,
    alone: Vec<String>,
    quick: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    reason: String,
    tests: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PartialGroup {
    reason: String,
    cases: Vec<String>,
    tests: Vec<String>,
}

impl Selection {
    pub fn read() -> Result<Self> {
        let path = repository().join("e2e/etcd/tests.yaml");
        let text = std::fs::read_to_string(&path).map_err(Error::file("read", &path))?;
        Ok(serde_yaml::from_str(&text)?)
    }

    /// Applies the selection to the tests that the suites contain.
    pub fn plan(&self, mut tests: Vec<Test>) -> Result<Vec<Test>> {
        let exceptions = self.exceptions.iter();
        let exceptions =
            exceptions.map(|entry| (&entry.tests, Plan::Exception(entry.reason.clone())));
        let excluded = self.not_applicable.iter();
        let excluded =
            excluded.map(|entry| (&entry.tests, Plan::NotApplicable(entry.reason.clone())));
        let partial = self.partial.iter().map(|entry| {
            let cases = entry.cases.clone();
            let reason = entry.reason.clone();
            (&entry.tests, Plan::RunCases { cases, reason })
        });
        // The quick subset does not build the suites of etcd's users.
        let has_users = tests.iter().any(|test| USER_SUITES.contains(&test.suite));
        let is_built = |name: &&String| {
            let suite = name.split('/').next().unwrap_or_default();
            has_users || !USER_SUITES.contains(&suite)
        };
        for (names, plan) in exceptions.chain(excluded).chain(partial) {
            for name in names.iter().filter(is_built) {
                let test = find(&mut tests, name)?;
                if test.plan != Plan::Run {
                    return Err(invalid(name, "is listed twice"));
                }
                test.plan = plan.clone();
            }
        }
        for name in self.alone.iter().filter(is_built) {
            find(&mut tests, name)?.alone = true;
        }
        for name in &self.quick {
            let (name, case) = match name.match_indices('/').nth(1) {
                Some((at, _)) => (&name[..at], Some(name[at + 1..].to_owned())),
                None => (name.as_str(), None),
            };
            let test = find(&mut tests, name)?;
            (test.quick, test.quick_case) = (true, case);
        }
        Ok(tests)
    }
}

fn find<'a>(tests: &'a mut [Test], name: &str) -> Result<&'a mut Test> {
    let wanted = name.split_once('/');
    tests
        .iter_mut()
        .find(|test| wanted == Some((test.suite, &test.name)))
        .ok_or_else(|| invalid(name, "matches no test"))
}

fn invalid(name: &str, problem: &str) -> Error {
    Error::Unexpected(format!("e2e/etcd/tests.yaml: {name} {problem}"))
}

#[cfg(test)]
mod tests;
