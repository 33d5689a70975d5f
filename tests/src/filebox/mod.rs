//! The reference app: `deploy/examples/filebox`, with a client that records its writes and a check of its data.
//!
//! A test starts an [`App`] and a [`Writer`], disrupts the app, and passes the writer's record to [`App::check`].
//! [`Writer`] needs only an address, and [`verdict`] only the output of [`INVENTORY_COMMAND`], so both also work with
//! the app under Docker.

mod verdict;
mod writer;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minipod_client::KUBECONFIG_VARIABLE;
use tempfile::TempDir;

pub use self::verdict::{Fault, Inventory, verdict};
pub use self::writer::{Load, Outcome, Summary, Write, Writer};
use crate::cluster::{Cluster, bin_dir, image, text};
use crate::wait;

/// The namespace of the app, and the name of its Compose project.
pub const NAMESPACE: &str = "filebox";
/// The app's Deployments. The pod of `proxy` also has the container `web`.
pub const DEPLOYMENTS: [&str; 4] = ["proxy", "backend", "worker", "db"];
/// The names of the app's archives for [`image`].
pub const IMAGES: [&str; 3] = ["filebox-app", "filebox-db", "filebox-proxy"];
/// Prints an [`Inventory`] as JSON, in the container `backend`.
pub const INVENTORY_COMMAND: &str = "python3 check.py --inventory";

const PAGE: &str = include_str!("../../../docs/guides/example-app.md");
const PORT: u16 = 8080;

/// The file that describes the app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `compose.yaml`
    Compose,
    /// `manifests.yaml`
    Manifests,
}

/// A user's copy of the example, and the cluster that runs it.
pub struct App {
    home: TempDir,
    server: String,
    /// Set if the API server requires credentials.
    kubeconfig: Option<PathBuf>,
    address: SocketAddr,
}

impl App {
    /// Copies the example, and loads its images onto each node. A test may edit the files in [`App::dir`] before it
    /// calls [`App::start`].
    ///
    /// # Panics
    /// When an image is missing or cannot be loaded.
    #[must_use]
    pub fn prepare(cluster: &Cluster) -> App {
        let options = cluster.local.options();
        let app = App {
            home: tempfile::tempdir().expect("a directory"),
            server: cluster.local.server().to_owned(),
            kubeconfig: options.has_servers_apart.then(|| cluster.local.admin_kubeconfig()),
            address: (cluster.local.names().node_ip(0), PORT).into(),
        };
        app.run(concat!("cp -r '", env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/filebox/.' ."));

        let nodes = Vec::from_iter(options.nodes.iter().map(|node| format!("--node={}", node.name))).join(" ");
        for archive in IMAGES.map(image) {
            app.run(&format!("minictl image load '{}' {nodes}", archive.display()));
        }
        app
    }

    /// Starts the app with the commands of the manual, and waits until a request reaches the database.
    ///
    /// # Panics
    /// When a command fails, or the app does not respond.
    pub fn start(&self, source: Source) {
        let heading = match source {
            Source::Compose => "Start it with Compose",
            Source::Manifests => "Start it with manifests",
        };
        self.run(documented_commands(heading));

        let list = format!("curl -fsS --max-time 10 http://{}/", self.address);
        wait::blocking("filebox to serve", || self.try_run(&list));
    }

    /// The directory with `compose.yaml` and `manifests.yaml`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.home.path()
    }

    /// The app's port on the first node. The other nodes publish it too.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs a shell script in [`App::dir`], with a minictl that uses the cluster. Returns its standard output.
    ///
    /// # Errors
    /// When a command of the script fails. The error includes the script and its output.
    pub fn try_run(&self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("timeout");
        shell.arg(wait::WAIT_TIMEOUT.as_secs().to_string()).args(["bash", "-eo", "pipefail", "-c", script]);
        shell.current_dir(self.dir()).stdin(Stdio::null()).env_clear();
        shell.env("PATH", format!("{}:/usr/bin:/bin", bin_dir().display())).env("HOME", self.dir());
        shell.env("MINIPOD_SERVER", &self.server).env("MINIPOD_ENGINE", "none");
        if let Some(kubeconfig) = &self.kubeconfig {
            shell.env(KUBECONFIG_VARIABLE, kubeconfig);
        }

        let output = shell.output().map_err(|error| format!("start a shell: {error}"))?;
        let printed = text(&output.stdout);
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("$ {script}\n{printed}{}{}", text(&output.stderr), output.status))
        }
    }

    /// As [`App::try_run`], for a script that must succeed.
    ///
    /// # Panics
    /// When the script fails. The message includes the state of the pods and their logs.
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|failure| panic!("{failure}\n{}", self.describe()))
    }

    /// The app's pods and the ends of their logs, for the message of a failed test.
    #[must_use]
    pub fn describe(&self) -> String {
        let script = format!(
            "minictl -n {NAMESPACE} get pods -o wide
            for pod in $(minictl -n {NAMESPACE} get pods -o name); do
              echo $pod; minictl -n {NAMESPACE} logs $pod --all-containers --tail=15 2>&1 || true
            done"
        );
        self.try_run(&script).unwrap_or_else(|failure| failure)
    }

    /// Reads the app's rows and files, and runs amcheck.
    ///
    /// # Errors
    /// When the back end or the database is down.
    pub fn inventory(&self) -> Result<Inventory, String> {
        let json = self.try_run(&format!("minictl -n {NAMESPACE} exec deployment/backend -- {INVENTORY_COMMAND}"))?;
        serde_json::from_str(&json).map_err(|error| format!("parse the inventory: {error}"))
    }

    /// Returns all faults in the app's data, once the worker has caught up with `writes`. Writers may keep running.
    /// After a restore, leave out the writes that the backup cannot have.
    ///
    /// # Panics
    /// When the back end or the database stays down, or the worker does not catch up.
    #[must_use]
    pub fn check(&self, writes: &[Write]) -> Vec<Fault> {
        wait::blocking("the check of filebox", || {
            let inventory = self.inventory().map_err(|failure| format!("{failure}\n{}", self.describe()))?;
            let faults = verdict(writes, &inventory);
            let is_worker_behind =
                !faults.is_empty() && faults.iter().all(|fault| matches!(fault, Fault::Uncounted(_)));
            if is_worker_behind { Err(format!("{faults:?}")) } else { Ok(faults) }
        })
    }
}

/// The shell commands under a heading of the app's page in the manual.
///
/// # Panics
/// When the page has no such commands.
#[must_use]
pub fn documented_commands(heading: &str) -> &'static str {
    let section = PAGE.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let block = section.and_then(|section| section.split("```").find_map(|block| block.strip_prefix("sh\n")));
    block.unwrap_or_else(|| panic!("the manual has no commands under {heading:?}"))
}
