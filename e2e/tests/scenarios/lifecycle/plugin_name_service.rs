//! The static plugin loads no module that `nsswitch.conf` names, because some of them crash it.

use standby_e2e::error::{Result, ensure};
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

/// Installs a module that crashes when it is loaded, and runs `$0` against a closed port.
const SCRIPT: &str = r#"set -e
echo '__attribute__((constructor)) void crash(void) { __builtin_trap(); }' |
    cc -shared -nostdlib -x c -o libnss_crash.so.2 -
echo 'hosts: crash files' > nsswitch.conf
mount --bind nsswitch.conf /etc/nsswitch.conf
echo '{current-context: a, contexts: [{name: a, context: {cluster: a}}],
  clusters: [{name: a, cluster: {server: "http://localhost:1"}}]}' > kubeconfig
env -i LD_LIBRARY_PATH="$PWD" KUBECONFIG=kubeconfig "$0" status db"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let plugin = Plugin::of(&env.cluster)?;
    let directory = tempfile::tempdir()?;
    let mut command = tokio::process::Command::new("unshare");
    command.args(["--mount", "sh", "-c", SCRIPT]);
    command.arg(plugin.binary()).current_dir(&directory);
    let timeout = standby_e2e::limits::COMMAND_TIMEOUT;
    let output = standby_e2e::command::run_unchecked(&mut command, timeout).await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure(stderr.contains("Connection refused"), || {
        format!("the plugin ended with {}: {stderr}", output.status)
    })
}
