//! A local two-node cluster, started with `minictl up`, for one part (parallel or serial) of the Kubernetes conformance
//! suite.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{images, run};

/// The options of `minictl up` for the nodes.
pub const NODES: [&str; 2] = ["--node=node-a=cpu=8,memory=8Gi", "--node=node-b=cpu=8,memory=8Gi"];

/// A running cluster. Dropping this value saves the logs of its daemons and stops it.
pub struct Cluster {
    name: String,
    minictl: PathBuf,
    kubeconfig: PathBuf,
    logs: PathBuf,
}

impl Cluster {
    /// Starts the cluster `conformance-PART`. Its logs go to `reports/PART`.
    pub fn start(part: &str, bin_dir: &Path, agent_options: &[String], reports: &Path) -> Result<Cluster, String> {
        let name = format!("conformance-{part}");
        let minictl = bin_dir.join("minictl");
        // Pods must not query this machine's nameserver: nothing responds there, and each query would take seconds.
        let resolv_conf = reports.join("resolv.conf");
        images::write(&resolv_conf, "")?;

        let mut up = Command::new(&minictl);
        up.args(["up", "--isolated", "--name", &name]).args(NODES);
        up.arg(format!("--agent-option=--resolv-conf={}", resolv_conf.display()));
        up.args(agent_options.iter().map(|option| format!("--agent-option={option}")));
        let usage = run::output(&mut up)?;
        let mut cluster = Cluster { name, minictl, kubeconfig: PathBuf::new(), logs: reports.join(part) };
        let mut words = usage.split_whitespace().skip_while(|word| *word != "--kubeconfig");
        cluster.kubeconfig = words.nth(1).ok_or(format!("minictl up names no kubeconfig:\n{usage}"))?.into();
        Ok(cluster)
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Copies the daemons' logs, which are next to the kubeconfig.
    fn save_logs(&self) -> Result<(), String> {
        let Some(data) = self.kubeconfig.parent() else { return Ok(()) };
        for file in run::entries(data)? {
            if let Some(name) = file.file_name().filter(|name| name.to_string_lossy().ends_with(".log")) {
                images::copy(&file, &self.logs.join(name))?;
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let saved = self.save_logs();
        let ended = run::output(Command::new(&self.minictl).args(["down", &self.name]));
        for error in saved.err().into_iter().chain(ended.err()) {
            eprintln!("xtask: {error}");
        }
    }
}
