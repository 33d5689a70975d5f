//! Test helpers that run the real minictl binary against a fake API server.

// Each test binary uses only some of these functions. The compiler would warn about the others.
#![allow(dead_code)]

pub mod home;
pub mod secure;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use minipod_client::fake::Fake;
use minipod_proto::Resource;
use minipod_proto::v1::{Container, Node, Pod, Time};

/// Time limit for a run of minictl. After it the test kills minictl and fails.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

pub fn command(server: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_minictl-client"));
    command.args(arguments).env_clear().env("MINIPOD_SERVER", server).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub fn ran(output: Output) -> CommandOutput {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("minictl prints UTF-8");
    CommandOutput { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

pub async fn fake_pod(fake: &Fake, name: &str) -> Pod {
    let client = minipod_client::Client::new(&minipod_client::Options::servers(&fake.url())).expect("a client");
    client.get("default", name).await.expect("it is there")
}

/// Runs minictl. Does not block the runtime, which also runs the fake API server.
pub async fn minictl(fake: &Fake, arguments: &[&str]) -> CommandOutput {
    minictl_with_input(fake, arguments, b"").await
}

pub async fn minictl_with_input(fake: &Fake, arguments: &[&str], input: &[u8]) -> CommandOutput {
    let mut command = command(&fake.url(), arguments);
    command.stdin(Stdio::piped());
    let mut child = command.spawn().expect("minictl starts");
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_vec();
    let words = arguments.join(" ");
    let pid = child.id();
    let waited = tokio::task::spawn_blocking(move || {
        // minictl may exit without reading its input.
        let _ = stdin.write_all(&input);
        drop(stdin);
        child.wait_with_output().expect("it can be waited for")
    });

    match tokio::time::timeout(WAIT_TIMEOUT, waited).await {
        Ok(output) => ran(output.expect("the wait does not fail")),
        Err(_) => {
            let _ = Command::new("kill").args(["-9", &pid.to_string()]).status();
            panic!("minictl {words} did not end within {WAIT_TIMEOUT:?}");
        }
    }
}

pub fn ok(ran: &CommandOutput) -> &str {
    assert_eq!(ran.code, Some(0), "stdout: {}\nstderr: {}", ran.stdout, ran.stderr);
    &ran.stdout
}

pub fn pod(name: &str) -> Pod {
    let mut pod = Pod::default();
    (pod.meta_mut().name, pod.meta_mut().namespace) = (name.into(), "default".into());
    let container = |name: &str| Container { name: name.into(), image: "x".into(), ..Container::default() };
    pod.spec_mut().containers = vec![container("main"), container("log")];
    pod
}

pub fn running(name: &str) -> Pod {
    let mut pod = pod(name);
    pod.spec_mut().node_name = "node-a".into();
    pod.status_mut().phase = "Running".into();
    pod
}

pub async fn fake() -> Fake {
    let fake = Fake::start().await.expect("a port on the loopback interface");
    let mut node = Node::default();
    node.meta_mut().name = "node-a".into();
    node.status_mut().set_condition("Ready", "True", "", "", Time::from_unix(1, 0));
    fake.put(node);
    fake
}

pub fn file(dir: &Path, name: &str, content: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, content).expect("written");
    path.display().to_string()
}

/// Kills the child process when the test ends, even after a failure.
pub struct Running(pub std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
