//! Runs minictl as a user does: with a kubeconfig, a namespace, and a command line for the shell.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use minipod_tests::cluster::{Cluster, bin_dir, text};
use minipod_tests::wait::{self, WAIT_TIMEOUT};
use tempfile::NamedTempFile;

/// Each attempt spawns a process, so poll less often than usual.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How much of each daemon's log a failure shows.
const LOG_LINES: usize = 25;

#[derive(Clone)]
pub struct User {
    server: String,
    kubeconfig: Option<PathBuf>,
    pub namespace: String,
    /// The directory with the daemons' logs.
    logs: PathBuf,
    /// The daemons' environment variables, such as the one that shifts their clock.
    environment: Vec<(String, String)>,
}

impl User {
    /// The cluster's administrator, in the namespace `default`.
    pub fn admin(cluster: &Cluster) -> User {
        let logs = cluster.local.names().data();
        let environment = cluster.local.options().environment.clone();
        User {
            server: cluster.local.server().to_owned(),
            kubeconfig: None,
            namespace: "default".to_owned(),
            logs,
            environment,
        }
    }

    pub fn in_namespace(&self, namespace: &str) -> User {
        User { namespace: namespace.to_owned(), ..self.clone() }
    }

    pub fn with_kubeconfig(&self, kubeconfig: &Path) -> User {
        User { kubeconfig: Some(kubeconfig.to_owned()), ..self.clone() }
    }

    fn command(&self, launcher: &str, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec {launcher} \"$0\" --namespace {} {line}", self.namespace)]);
        command.arg(bin_dir().join("minictl")).envs(self.environment.clone()).stdin(Stdio::null());
        match &self.kubeconfig {
            Some(file) => command.env("MINIPOD_KUBECONFIG", file).env_remove("MINIPOD_SERVER"),
            None => command.env("MINIPOD_SERVER", &self.server).env_remove("MINIPOD_KUBECONFIG"),
        };
        command
    }

    pub fn run(&self, line: &str) -> Output {
        self.command(&format!("timeout {}", WAIT_TIMEOUT.as_secs()), line).output().expect("the shell starts")
    }

    /// The standard output of a command that must succeed.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "minictl {line}: {}\n{}\n{}", output.status, both(&output), self.logs());
        text(&output.stdout)
    }

    /// Runs a command that must fail, with `reason` in its output.
    #[track_caller]
    pub fn refused(&self, line: &str, reason: &str) {
        let output = self.run(line);
        let said = both(&output);
        assert!(!output.status.success(), "minictl {line} has succeeded: {said}");
        assert!(said.contains(reason), "minictl {line} does not say {reason:?}: {said}\n{}", self.logs());
    }

    #[track_caller]
    pub fn apply(&self, manifest: &str) {
        self.ok(&format!("apply -f - <<'END'\n{manifest}\nEND"));
    }

    /// Repeats a command until its standard output contains all of `parts`, and returns that output.
    pub async fn until_says(&self, line: &str, parts: &[&str]) -> String {
        wait::until(&format!("minictl {line} to say {parts:?}"), || async {
            let output = self.run(line);
            let said = text(&output.stdout);
            let unwrapped = Vec::from_iter(said.split_whitespace()).join(" ");
            if parts.iter().all(|part| said.contains(part) || unwrapped.contains(part)) {
                return Ok(said);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            Err(format!("{}\n{}", both(&output), self.logs()))
        })
        .await
    }

    /// Starts a command without waiting for it to exit.
    pub fn begin(&self, line: &str) -> Running {
        let output = NamedTempFile::new().expect("a file");
        let open = || File::options().append(true).open(output.path()).expect("the file");
        let child = self.command("", line).stdout(open()).stderr(open()).spawn().expect("the shell starts");
        Running { child, output }
    }

    /// The warnings and errors at the end of the daemons' logs.
    pub fn logs(&self) -> String {
        let mut shown = String::new();
        for path in fs::read_dir(&self.logs).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == "log") {
                let log = fs::read_to_string(&path).unwrap_or_default();
                let is_trouble = |line: &&str| ["WARN", "ERROR", "panic"].iter().any(|word| line.contains(word));
                let lines: Vec<&str> = log.lines().filter(is_trouble).collect();
                let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
                shown += &format!("--- {}\n{}\n", path.display(), last.join("\n"));
            }
        }

        shown
    }
}

/// A running minictl. Dropping it kills the process.
pub struct Running {
    child: Child,
    output: NamedTempFile,
}

impl Running {
    fn said(&self) -> String {
        fs::read_to_string(self.output.path()).unwrap_or_default()
    }

    pub async fn until_says(&self, part: &str) {
        wait::until(&format!("minictl to say {part:?}"), || async {
            let output = self.said();
            if output.contains(part) { Ok(()) } else { Err(output) }
        })
        .await;
    }

    pub fn succeeds(mut self) {
        assert!(self.until_exit().success(), "{}", self.said());
    }

    /// Returns the output of a command that must fail.
    pub fn fails(mut self) -> String {
        assert!(!self.until_exit().success(), "{}", self.said());
        self.said()
    }

    fn until_exit(&mut self) -> ExitStatus {
        wait::blocking("minictl to end", || self.child.try_wait().expect("a child").ok_or(self.said()))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Standard output and standard error, concatenated.
pub fn both(output: &Output) -> String {
    text(&output.stdout) + &text(&output.stderr)
}

#[track_caller]
pub fn assert_has(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is missing in:\n{output}");
    }
}
