//! The tutorial's `sh` blocks run as written, in one shell, and print what the page says.

use std::path::Path;
use std::process::Stdio;

use regex_lite::Regex;
use rustix::process::{Pid, Signal, kill_process_group};
use standby_e2e::cargo;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::paths;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::runner::TestEnv;
use crate::support::backups::existing;
use crate::support::registry::with_registry;

const PAGE: &str = include_str!("../../../../docs/quickstart.md");
const NAMESPACE: &str = "tutorial";
const BOTH_KEYS: &str = "/shop/apples\n12\n/shop/pears\n7\n";
/// The only departure from the page: the registry has no TLS, and the tests' binaries take the place
/// of a release build.
const PRELUDE: &str = r#"set -euo pipefail
cargo() {
  case "$*" in
    "xtask install "*) command cargo "$@" --insecure-registry --binaries "$BINARIES" ;;
    *) echo "unexpected: cargo $*" >&2; return 1 ;;
  esac
}
"#;
/// The line that follows the output of a block.
const END: &str = "-- end of block --";

pub async fn run(env: &TestEnv) -> Result<()> {
    with_registry(env, async |registry| {
        let api = &env.cluster.api;
        let outcome = follow_page(env, registry).await;
        if outcome.is_err() {
            eprintln!("{}", api.diagnostics(NAMESPACE).await);
        }
        // The runner removes only the test's own namespace.
        let removed = async { api.namespace(NAMESPACE).await?.remove().await };
        outcome.and(removed.await)
    })
    .await
}

async fn follow_page(env: &TestEnv, registry: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut shell = Shell::start(env, registry, directory.path())?;
    shell.run(PRELUDE).await?;
    let db = Database {
        namespace: NAMESPACE.to_owned(),
        ..existing(env, "db")
    };
    for section in PAGE.split("\n## ").skip(1) {
        let mut output = String::new();
        for block in section.split("```").skip(1).step_by(2) {
            match block.split_once('\n') {
                Some(("sh", commands)) => output = shell.run(commands).await?,
                Some(("text", shown)) => expect_ending(&output, shown)?,
                _ => return Err(Error::Unexpected(format!("unknown block: {block}"))),
            }
        }
        let heading = section.lines().next().unwrap_or_default();
        check_prose(&db, heading, &output).await?;
    }
    Ok(())
}

/// Checks what a section says in words about the `output` of its last block.
async fn check_prose(db: &Database<'_>, heading: &str, output: &str) -> Result<()> {
    let holds = match heading {
        "Install" | "Create a cluster" | "Write" | "Restore" => true,
        "Fail over" => ["kill", "freeze", "data"]
            .iter()
            .all(|check| output.contains(&format!("passed   {check}"))),
        "Rewind" => output.ends_with(BOTH_KEYS),
        "Back up" => Regex::new(r"RESTORABLE-FROM.*\n\d")?.is_match(output),
        "Clean up" => {
            let namespaces = db.cluster.api.kubectl(&["get", "namespaces"]).await?;
            !namespaces.contains(NAMESPACE)
        }
        _ => return Err(Error::Unexpected(format!("no check for `## {heading}`"))),
    };
    ensure(holds, || format!("`## {heading}` printed:\n{output}"))
}

/// Checks that `output` ends as `shown`, except for column widths, ages and the numbers of nodes.
fn expect_ending(output: &str, shown: &str) -> Result<()> {
    let varying = Regex::new(r"^(db-\d|(\d+[ms])+)$")?;
    let words = |text: &str| -> Vec<String> {
        let masked = |word| varying.replace(word, "*").into_owned();
        text.split_whitespace().map(masked).collect()
    };
    ensure(words(output).ends_with(&words(shown)), || {
        format!("the page shows:\n{shown}but the commands printed:\n{output}")
    })
}

/// The reader's shell. Dropping it also terminates its background jobs.
struct Shell {
    process: Child,
    group: Option<Pid>,
    output: Lines<BufReader<ChildStdout>>,
}

impl Shell {
    /// `directory` gets the temporary files and the plugin.
    fn start(env: &TestEnv, registry: &str, directory: &Path) -> Result<Self> {
        let layout = env.cluster.layout;
        let tools = layout.bin();
        let inherited = std::env::var("PATH")?;
        let path = format!(
            "{}/bin:{}:{inherited}",
            directory.display(),
            tools.display()
        );
        let mut command = Command::new("bash");
        // These would make the shell's cargo compile again.
        for (name, _) in cargo::command().get_envs() {
            command.env_remove(name);
        }
        let mut process = command
            .current_dir(paths::repository())
            .env("PATH", path)
            .env("KUBECONFIG", layout.kubeconfig())
            .env("REGISTRY", registry)
            .env("BINARIES", layout.control())
            .env("CARGO_INSTALL_ROOT", directory)
            .env("TMPDIR", directory)
            .env("NO_PROXY", layout.whole_subnet())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        Ok(Self {
            group: process.id().and_then(|id| Pid::from_raw(id.cast_signed())),
            output: BufReader::new(process.stdout.take().expect("piped")).lines(),
            process,
        })
    }

    /// Runs `commands`, and prints and returns their standard output.
    async fn run(&mut self, commands: &str) -> Result<String> {
        eprintln!("$ {commands}");
        // No command may read the following ones as its input.
        let script = format!("{{\n{commands}}} </dev/null\necho '{END}'\n");
        let input = self.process.stdin.as_mut().expect("piped");
        input.write_all(script.as_bytes()).await?;
        let mut output = String::new();
        while let Some(line) = self.output.next_line().await? {
            if line == END {
                return Ok(output);
            }
            eprintln!("{line}");
            output.extend([line.as_str(), "\n"]);
        }
        Err(Error::Unexpected(format!("a command failed:\n{commands}")))
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if let Some(group) = self.group {
            // The group is gone if the shell has failed without a job.
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}
