//! Starts a cluster of the real binaries on this machine, with helper functions for tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use minictl_machine::local::{LocalCluster, NodeOptions, Options, Store};
use minipod_client::{Client, DeleteOptions, ExecOutput, KUBECONFIG_VARIABLE, Options as ClientOptions};
use minipod_proto::Resource;
use minipod_proto::v1::{ExecStart, LogsRequest, Object, Pod};

use crate::wait;

/// The directory of the binaries: `MINIPOD_BIN_DIR` if set, otherwise cargo's output directory, derived from the
/// running test's path.
///
/// # Panics
/// When the test's own executable cannot be found.
pub fn bin_dir() -> PathBuf {
    if let Some(dir) = std::env::var_os("MINIPOD_BIN_DIR") {
        return PathBuf::from(dir);
    }
    let exe = std::env::current_exe().expect("the test has an executable");
    let dir = exe.parent().expect("it is in a directory");

    // Cargo puts a test into build/PACKAGE/HASH/out, below the directory of the programs.
    let build = dir.ancestors().nth(3).filter(|build| dir.ends_with("out") && build.ends_with("build"));
    build.and_then(|build| build.parent()).unwrap_or(dir).to_owned()
}

/// The busybox and toolbox image archives that `cargo xtask images` builds.
///
/// # Panics
/// When an archive is missing.
pub fn images() -> Vec<PathBuf> {
    ["busybox", "toolbox"].map(image).into()
}

/// One of the archives that `cargo xtask images` builds.
///
/// # Panics
/// When the archive is missing.
pub fn image(name: &str) -> PathBuf {
    let dir = std::env::var_os("MINIPOD_IMAGES").map_or_else(|| root().join("target/images"), PathBuf::from);
    let archive = dir.join(format!("{name}.oci.tar"));
    assert!(archive.is_file(), "{} is missing: run `cargo xtask images`", archive.display());
    archive
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace").to_owned()
}

/// The datastore for all clusters in this test run, from the environment variable `MINIPOD_TEST_STORE`: `embedded` (the
/// default) or `etcd`.
///
/// # Panics
/// When the variable has any other value.
pub fn store() -> Store {
    match std::env::var("MINIPOD_TEST_STORE").as_deref() {
        Err(_) | Ok("embedded") => Store::Embedded,
        Ok("etcd") => Store::Etcd,
        Ok(other) => panic!("MINIPOD_TEST_STORE is {other:?}: want embedded or etcd"),
    }
}

/// The contents of a file in `deploy/examples`.
///
/// # Panics
/// When the file does not exist.
pub fn example(name: &str) -> String {
    let path = root().join("deploy/examples").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}

/// Parses a manifest that contains exactly one pod.
///
/// # Panics
/// When the manifest is invalid or contains anything else.
pub fn pod(manifest: &str) -> Pod {
    let objects = minipod_proto::manifest::parse(manifest).unwrap_or_else(|problems| panic!("{problems}"));
    let [object]: [Object; 1] = objects.try_into().expect("one object");
    Pod::try_from(object).expect("a pod")
}

/// A cluster for one test.
pub struct Cluster {
    /// The processes.
    pub local: LocalCluster,
}

impl Cluster {
    /// Starts a cluster and loads the test images. Each node is given as its name and its memory.
    ///
    /// # Panics
    /// When the cluster does not start.
    pub async fn start(nodes: &[(&str, &str)]) -> Cluster {
        let nodes = nodes.iter().map(|(name, memory)| NodeOptions::with_memory(name, memory)).collect();
        Cluster::start_with(Options::new(bin_dir(), nodes)).await
    }

    /// Like [`Cluster::start`], with full control over the options.
    ///
    /// # Panics
    /// When the cluster does not start.
    pub async fn start_with(options: Options) -> Cluster {
        let options = Options { store: store(), ..options };
        // Loading onto explicit nodes creates no replicated ClusterImage, so these images do not slow down startup or
        // backups.
        let nodes = Vec::from_iter(options.nodes.iter().map(|node| format!("--node={}", node.name)));
        let local = LocalCluster::start(options).await.unwrap_or_else(|error| panic!("start the cluster: {error}"));
        let cluster = Cluster { local };

        if !nodes.is_empty() {
            for archive in images() {
                let path = archive.to_string_lossy();
                let words = ["image", "load", &path].into_iter().chain(nodes.iter().map(String::as_str));
                let loaded = cluster.minictl(&Vec::from_iter(words));
                assert!(loaded.status.success(), "load {}: {}", archive.display(), text(&loaded.stderr));
            }
        }

        cluster
    }

    /// A client of the cluster's API server.
    pub fn client(&self) -> &Client {
        self.local.client()
    }

    /// Runs the real minictl against the cluster.
    ///
    /// # Panics
    /// When minictl cannot be started.
    pub fn minictl(&self, arguments: &[&str]) -> Output {
        let mut command = minictl_command(self.local.server());
        if self.local.options().has_servers_apart {
            command.env(KUBECONFIG_VARIABLE, self.local.admin_kubeconfig());
        }
        output_of(command.args(arguments))
    }

    /// Reruns minictl until its output contains `part`, and returns the output.
    pub async fn until_output_has(&self, arguments: &[&str], part: &str) -> String {
        wait::until(part, || async {
            let output = text(&self.minictl(arguments).stdout);
            if output.contains(part) { Ok(output) } else { Err(output) }
        })
        .await
    }

    /// Creates the objects of a manifest.
    ///
    /// # Panics
    /// When the manifest is invalid, or the API server refuses an object.
    pub async fn create_all(&self, manifest: &str) {
        for object in minipod_proto::manifest::parse(manifest).unwrap_or_else(|problems| panic!("{problems}")) {
            self.client().create_object(object, false).await.unwrap_or_else(|error| panic!("{error}: {manifest}"));
        }
    }

    /// Creates a pod.
    ///
    /// # Panics
    /// When the API server refuses the pod.
    pub async fn create(&self, pod: Pod) -> Pod {
        let name = pod.name().to_owned();
        self.client().create(pod).await.unwrap_or_else(|error| panic!("create {name}: {error}"))
    }

    /// The current state of a pod.
    ///
    /// # Errors
    /// When the pod cannot be read.
    pub async fn pod(&self, name: &str) -> Result<Pod, String> {
        self.client().get::<Pod>("default", name).await.map_err(|error| error.to_string())
    }

    /// Waits until the pod has this phase. A pod in the phase Running must also be ready.
    ///
    /// # Panics
    /// When the pod does not reach the phase in time.
    pub async fn until_phase(&self, name: &str, phase: &str) -> Pod {
        wait::until(&format!("pod {name} to be {phase}"), || async {
            let pod = self.pod(name).await?;
            let ready = phase != "Running" || pod.condition_true("Ready");
            if pod.status().phase == phase && ready { Ok(pod) } else { Err(format!("{:#?}", pod.status())) }
        })
        .await
    }

    /// Waits until the message of the pod's `PodScheduled` condition contains `part`.
    ///
    /// # Panics
    /// When the pod does not get such a message in time.
    pub async fn until_unschedulable(&self, name: &str, part: &str) -> Pod {
        wait::until(&format!("pod {name} to be told: {part}"), || async {
            let pod = self.pod(name).await?;
            let is_told = pod.condition("PodScheduled").is_some_and(|condition| condition.message.contains(part));
            if is_told { Ok(pod) } else { Err(format!("{:#?}", pod.status())) }
        })
        .await
    }

    /// Runs a command in a container and returns its standard output.
    ///
    /// # Errors
    /// When the command cannot run, or its exit code is not 0.
    pub async fn exec(&self, pod: &str, container: &str, command: &[&str]) -> Result<String, String> {
        exec(self.client(), pod, container, command).await
    }

    /// The log of a container.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn logs(&self, pod: &str, container: &str) -> Result<String, String> {
        logs(self.client(), pod, container).await
    }

    /// Deletes a pod and waits until the object, and all processes and files of the pod on this machine, are gone.
    ///
    /// # Panics
    /// When something remains.
    pub async fn delete_completely(&self, name: &str) {
        let pod = self.delete(name).await;
        self.assert_no_pod_leftovers(&pod).await;
    }

    /// Deletes a pod with its grace period, waits until the object is gone, and returns the pod as it was before the
    /// deletion.
    ///
    /// # Panics
    /// When the object remains.
    pub async fn delete(&self, name: &str) -> Pod {
        let pod = self.pod(name).await.unwrap_or_else(|error| panic!("read {name}: {error}"));
        let deleted = self.client().delete::<Pod>("default", name, &DeleteOptions::default()).await;
        deleted.unwrap_or_else(|error| panic!("delete {name}: {error}"));
        self.until_gone(name).await;
        pod
    }

    /// Waits until the pod's object is gone.
    ///
    /// # Panics
    /// When the object remains.
    pub async fn until_gone(&self, name: &str) {
        wait::until(&format!("pod {name} to be gone"), || async {
            match self.client().get::<Pod>("default", name).await {
                Err(error) if error.is_not_found() => Ok(()),
                Err(error) => Err(error.to_string()),
                Ok(pod) => Err(format!("{:?}", pod.status())),
            }
        })
        .await;
    }

    /// Waits until this machine has no process, cgroup, mount or file of the pod.
    ///
    /// # Panics
    /// When something remains.
    pub async fn assert_no_pod_leftovers(&self, pod: &Pod) {
        let names = self.local.names();
        let run = names.run();
        let data = names.data();
        wait::until(&format!("pod {} to leave nothing", pod.name()), || async {
            let left = crate::kernel::remains(pod.uid(), &[&run, &data]);
            if left.is_empty() { Ok(()) } else { Err(left.join("\n")) }
        })
        .await;
    }
}

/// A client that uses only the given address, to reach a particular API server of the cluster.
///
/// # Panics
/// When the address is invalid.
pub fn client_of(server: &str) -> Client {
    Client::new(&ClientOptions::servers(server)).unwrap_or_else(|error| panic!("{error}"))
}

/// Erases the deleted volumes of the namespace `default`, as `minictl volume discard` does.
///
/// # Errors
/// When a call fails.
pub async fn erase_deleted_volumes(client: &Client) -> Result<(), String> {
    let listed = client.list_volume_directories("", "default").await.map_err(|error| error.to_string())?;
    for volume in listed.directories {
        client
            .remove_volume_directory(&volume.node, &volume.path, "default")
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// As [`Cluster::exec`], through any client.
///
/// # Errors
/// As [`Cluster::exec`].
pub async fn exec(client: &Client, pod: &str, container: &str, command: &[&str]) -> Result<String, String> {
    let start = ExecStart {
        namespace: "default".to_owned(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        command: command.iter().map(|&word| word.to_owned()).collect(),
        stdin: false,
        ..ExecStart::default()
    };
    let mut exec = client.exec(start).await.map_err(|error| error.to_string())?;
    let mut output = Vec::new();
    let mut errors = Vec::new();

    loop {
        match exec.next().await.map_err(|error| error.to_string())? {
            ExecOutput::Stdout(data) => output.extend_from_slice(&data),
            ExecOutput::Stderr(data) => errors.extend_from_slice(&data),
            ExecOutput::Exit(0) => return Ok(text(&output)),
            ExecOutput::Exit(code) => return Err(format!("{command:?} exited with {code}: {}", text(&errors))),
        }
    }
}

/// As [`Cluster::logs`], through any client.
///
/// # Errors
/// As [`Cluster::logs`].
pub async fn logs(client: &Client, pod: &str, container: &str) -> Result<String, String> {
    let request = LogsRequest {
        namespace: "default".to_owned(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        ..LogsRequest::default()
    };
    let mut logs = client.logs(request).await.map_err(|error| error.to_string())?;
    let mut all = Vec::new();
    while let Some(data) = logs.next().await.map_err(|error| error.to_string())? {
        all.extend_from_slice(&data);
    }

    Ok(text(&all))
}

/// Runs the real minictl against an API server.
///
/// # Panics
/// When minictl cannot be started.
pub fn minictl(server: &str, arguments: &[&str]) -> Output {
    output_of(minictl_command(server).args(arguments))
}

fn minictl_command(server: &str) -> Command {
    let mut command = Command::new(bin_dir().join("minictl"));
    command.env("MINIPOD_SERVER", server).stdin(Stdio::null());
    command
}

fn output_of(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("start {}: {error}", command.get_program().display()))
}

/// Converts bytes to a string, replacing invalid UTF-8.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
