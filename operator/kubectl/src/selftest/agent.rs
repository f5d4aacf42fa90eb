//! Runs the node image's agent in a container, through `kubectl exec`.

use std::process::Stdio;

use serde::de::DeserializeOwned;
use serde_json::json;
use standby_diagnosis::selftest::{REQUEST_TIMEOUT, Request};
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines, Take,
};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::report::{Finding, Step};
use super::scratch::Scratch;
use crate::error::Error;
use crate::limits::{API_CALL_MS, SELFTEST_OUTPUT_BYTES, ms};

const CHECK_EXEC: &str = "check that `kubectl exec` works in this namespace";

pub(super) struct Agent {
    /// Names the agent in messages.
    pub description: String,
    namespace: String,
    kubectl: Child,
    answers: Lines<BufReader<Take<ChildStdout>>>,
}

impl Agent {
    pub fn start(scratch: &Scratch<'_>, pod: &str, container: &str) -> Step<Self> {
        let settings = &scratch.client.kubectl;
        let mut kubectl = Command::new(&settings.program)
            .args(&settings.flags)
            .args([
                "exec",
                "--stdin",
                "--namespace",
                &scratch.namespace,
                "--container",
                container,
            ])
            .args([
                &format!("pod/{pod}"),
                "--",
                "/standby-node",
                "selftest",
                "agent",
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                Finding::failed(
                    format!("cannot run kubectl: {error}"),
                    "put kubectl on PATH",
                )
            })?;
        let output = kubectl.stdout.take().expect("it is piped");
        Ok(Self {
            description: pod.to_owned(),
            namespace: scratch.namespace.clone(),
            answers: BufReader::new(output.take(SELFTEST_OUTPUT_BYTES)).lines(),
            kubectl,
        })
    }

    /// Sends a request. `remedy` applies if the agent reports that it has failed.
    pub async fn ask<T: DeserializeOwned>(&mut self, request: &Request, remedy: &str) -> Step<T> {
        let exchange = async {
            let input = self.kubectl.stdin.as_mut()?;
            input
                .write_all(format!("{}\n", json!(request)).as_bytes())
                .await
                .ok()?;
            let line = self.answers.next_line().await.ok()??;
            serde_json::from_str::<Result<T, String>>(&line).ok()
        };
        match timeout(REQUEST_TIMEOUT + ms(API_CALL_MS), exchange).await {
            Ok(Some(answer)) => answer
                .map_err(|cause| Finding::failed(format!("{}: {cause}", self.description), remedy)),
            _ => Err(self.explain_silence().await),
        }
    }

    /// Ends the agent's input, and returns what kubectl has reported by the time it exits.
    pub async fn stop(&mut self) -> String {
        self.kubectl.stdin = None;
        let mut message = String::new();
        if let Some(errors) = &mut self.kubectl.stderr {
            // A part of the message is as useful, and dropping the agent kills kubectl.
            let _ = timeout(
                ms(API_CALL_MS),
                errors
                    .take(SELFTEST_OUTPUT_BYTES)
                    .read_to_string(&mut message),
            )
            .await;
        }
        message.trim().to_owned()
    }

    async fn explain_silence(&mut self) -> Finding {
        let message = self.stop().await;
        if message.contains("is forbidden") {
            let namespace = Some(self.namespace.clone());
            return Error::Forbidden {
                verb: "create",
                resource: "pods/exec".into(),
                namespace,
                message,
            }
            .into();
        }
        Finding::failed(
            format!(
                "{}: no answer through kubectl exec: {message}",
                self.description
            ),
            CHECK_EXEC,
        )
    }
}
