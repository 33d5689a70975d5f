//! Shared by the chapters of `minictl demo`: calls the API server and narrates what happens.

use std::path::PathBuf;
use std::time::Duration;

use minictl_core::console::print_progress;
use minictl_core::error::CliError;
use minictl_core::manifests;
use minictl_core::view::columns::{self, Columns};
use minictl_core::view::pod_status::summary;
use minictl_core::view::text;
use minictl_core::why::view::pod::why;
use minipod_client::{Client, DeleteOptions, ExecOutput, Query};
use minipod_proto::v1::{Event, ExecStart, LogsRequest, Node, Object, Pod};
use minipod_proto::{Kind, Resource, manifest};
use tokio::time::{Instant, sleep};

/// Timeout for one step. This is generous, because the machine may be small and may have just compiled everything.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A pause that gives the user time to read.
const READING_PAUSE: Duration = Duration::from_secs(2);
pub const NAMESPACE: &str = "default";

/// Runs the steps of a chapter on the cluster and prints them.
#[derive(Debug, Clone)]
pub struct DemoRunner {
    pub client: Client,
    namespace: &'static str,
    examples: PathBuf,
    fast: bool,
}

impl DemoRunner {
    pub fn new(client: Client, examples: PathBuf, fast: bool) -> DemoRunner {
        DemoRunner { client, namespace: NAMESPACE, examples, fast }
    }

    /// A runner for a chapter whose objects are in another namespace.
    pub fn in_namespace(&self, namespace: &'static str) -> DemoRunner {
        DemoRunner { namespace, ..self.clone() }
    }

    /// Prints the title of a chapter and what it will prove.
    pub async fn chapter(&self, title: &str, claim: &str) {
        self.pause_for_reading().await;
        print_progress!("\n==> {title}");
        for line in claim.lines() {
            print_progress!("    {}", line.trim());
        }
    }

    pub fn say(&self, line: &str) {
        print_progress!("    {}", text::line(line));
    }

    /// Prints a minictl command for the runner's namespace.
    pub fn show_command(&self, arguments: &str) {
        let flag = if self.namespace == NAMESPACE { String::new() } else { format!(" -n {}", self.namespace) };
        self.say(&format!("minictl{flag} {arguments}"));
    }

    /// Prints text that comes from the cluster.
    pub fn quote(&self, block: &str) {
        for line in block.lines() {
            print_progress!("      | {}", text::line(line));
        }
    }

    pub async fn pause_for_reading(&self) {
        if !self.fast {
            sleep(READING_PAUSE).await;
        }
    }

    /// Prints that `claim` is proven if `holds` is true. Otherwise fails with an error that quotes `otherwise` as what
    /// was found instead.
    pub fn prove(&self, claim: &str, holds: bool, otherwise: &str) -> Result<(), CliError> {
        if holds {
            self.say(&format!("proven: {claim}"));
            return Ok(());
        }
        let hint = "this should not happen: please report it, with the output of the demo";
        Err(CliError::usage(format!("not so: {claim}; found: {otherwise}"), hint))
    }

    pub async fn show_nodes(&self) -> Result<(), CliError> {
        let nodes = self.client.list::<Node>(&Query::all()).await?.items;
        let columns = Columns { wide: true, ..Columns::default() };
        let mut table = columns::table(Kind::Node, columns);
        nodes.into_iter().for_each(|node| table.row(columns::row(&node.into(), columns, minipod_clock::now().into())));
        print_progress!("\n==> minictl get nodes -o wide");
        self.quote(&table.render(true));
        Ok(())
    }

    /// Creates the objects of an example. Returns the pod.
    pub async fn apply(&self, file: &str) -> Result<Pod, CliError> {
        self.create_all(self.read(file)?).await
    }

    /// Shows the command that applies an example, and returns the example's objects.
    pub fn read(&self, file: &str) -> Result<Vec<Object>, CliError> {
        let path = self.examples.join(file).display().to_string();
        self.show_command(&format!("apply -f {path}"));
        manifests::read_in_namespace(&[path], false, self.namespace, false)
    }

    /// Creates the objects of a manifest. Returns the pod.
    pub async fn create(&self, yaml: &str) -> Result<Pod, CliError> {
        let objects = manifest::parse(yaml)
            .map_err(|problems| CliError::Manifest { source_name: "the demo".to_owned(), problems })?;
        self.create_all(objects).await
    }

    async fn create_all(&self, objects: Vec<Object>) -> Result<Pod, CliError> {
        let mut pod = None;
        for object in objects {
            pod = self.client.create_object(object, false).await?.as_pod().cloned().or(pod);
        }
        pod.ok_or_else(|| CliError::usage("the example has no pod", "want one pod per example"))
    }

    /// Applies a merge patch to an object, and prints the equivalent command.
    pub async fn patch(&self, kind: Kind, name: &str, patch: &str) -> Result<(), CliError> {
        self.show_command(&format!("patch {} {name} -p '{patch}'", kind.name().to_lowercase()));
        self.client.patch_object(kind, self.namespace, name, patch).await?;
        Ok(())
    }

    /// Reads the pod.
    pub async fn pod(&self, name: &str) -> Result<Pod, CliError> {
        Ok(self.client.get(self.namespace, name).await?)
    }

    /// Waits until `wanted` returns true, and prints each change of the pod's status. Returns the pod.
    pub async fn until(&self, name: &str, what: &str, wanted: impl Fn(&Pod) -> bool) -> Result<Pod, CliError> {
        let start = Instant::now();
        let mut shown = String::new();
        loop {
            let pod = self.pod(name).await?;
            let summary = summary(&pod);
            let line = format!(
                "{name}   {}/{}   {}   restarts {}",
                summary.ready, summary.total, summary.status, summary.restarts
            );
            if line != shown {
                self.say(&line);
                shown = line;
            }
            if wanted(&pod) {
                return Ok(pod);
            }
            if start.elapsed() > STEP_TIMEOUT {
                let last = why(&pod, None, &self.events(&pod).await.unwrap_or_default(), minipod_clock::now().into());
                return Err(CliError::Waited { what: what.to_owned(), seconds: STEP_TIMEOUT.as_secs(), last });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the pod runs and is ready.
    pub async fn until_ready(&self, name: &str) -> Result<Pod, CliError> {
        self.until(name, &format!("{name} runs and is ready"), |pod| pod.condition_true("Ready")).await
    }

    /// Repeats `poll` until it returns `Ok(Ok(value))`. `Ok(Err(text))` means "not yet", and `text` says what it found
    /// instead.
    pub async fn until_some<T>(
        &self,
        what: &str,
        mut poll: impl AsyncFnMut() -> Result<Result<T, String>, CliError>,
    ) -> Result<T, CliError> {
        let start = Instant::now();
        loop {
            let last = match poll().await? {
                Ok(found) => return Ok(found),
                Err(last) => last,
            };
            if start.elapsed() > STEP_TIMEOUT {
                return Err(CliError::Waited { what: what.to_owned(), seconds: STEP_TIMEOUT.as_secs(), last });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes the pod and waits until it is gone.
    pub async fn delete(&self, name: &str) -> Result<(), CliError> {
        self.say(&format!("minictl delete pod {name}"));
        self.client.delete::<Pod>(self.namespace, name, &DeleteOptions::default()).await?;
        self.until_some(&format!("{name} is gone"), async || match self.pod(name).await {
            Err(CliError::Client(error)) if error.is_not_found() => Ok(Ok(())),
            Err(error) => Err(error),
            Ok(pod) => Ok(Err(summary(&pod).status)),
        })
        .await
    }

    /// The events about a pod.
    pub async fn events(&self, pod: &Pod) -> Result<Vec<Event>, CliError> {
        let query = Query::namespace(self.namespace).with_fields(format!("involvedObject.uid={}", pod.uid()));
        Ok(self.client.list(&query).await?.items)
    }

    /// The log of a container.
    pub async fn logs(&self, pod: &str, container: &str) -> Result<String, CliError> {
        let request = LogsRequest {
            namespace: self.namespace.to_owned(),
            pod: pod.to_owned(),
            container: container.to_owned(),
            ..LogsRequest::default()
        };
        let mut logs = self.client.logs(request).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = logs.next().await? {
            bytes.extend_from_slice(&chunk);
        }

        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Waits until a container's log has all of `parts`. Returns the log.
    pub async fn until_logged(&self, pod: &str, container: &str, parts: &[&str]) -> Result<String, CliError> {
        let what = format!("the log of {container} has {parts:?}");
        self.until_some(&what, async || {
            let log = self.logs(pod, container).await?;
            Ok(if parts.iter().all(|part| log.contains(part)) { Ok(log) } else { Err(log) })
        })
        .await
    }

    /// Runs a command in a container. Returns its exit code and its output.
    pub async fn exec(&self, pod: &str, container: &str, command: &[&str]) -> Result<(i32, String), CliError> {
        let start = ExecStart {
            namespace: self.namespace.to_owned(),
            pod: pod.to_owned(),
            container: container.to_owned(),
            command: command.iter().map(|&word| word.to_owned()).collect(),
            stdin: false,
            ..ExecStart::default()
        };
        let mut exec = self.client.exec(start).await?;
        let mut output = Vec::new();

        loop {
            match exec.next().await? {
                ExecOutput::Stdout(data) | ExecOutput::Stderr(data) => output.extend_from_slice(&data),
                ExecOutput::Exit(code) => return Ok((code, String::from_utf8_lossy(&output).trim_end().to_owned())),
            }
        }
    }
}
