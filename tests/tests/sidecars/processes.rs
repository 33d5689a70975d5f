//! Finds the main processes of apps and injected sidecars ("helpers" in the API) in the kernel.

use std::collections::BTreeMap;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::kernel::{self, Process};

/// A process id and a start time. Together they identify a process.
pub type Identity = (u32, u64);

/// The main processes of some pods at one moment, by the pod's name.
pub struct Processes(BTreeMap<String, Vec<Process>>);

impl Processes {
    pub fn of(pods: &[Pod]) -> Processes {
        let mut all = kernel::processes_in_cgroup("");
        all.retain(|process| process.inner_pid == 1);
        let of_pod = |pod: &Pod| all.iter().filter(|process| process.cgroup.contains(pod.uid())).cloned().collect();
        Processes(pods.iter().map(|pod| (pod.name().to_owned(), of_pod(pod))).collect())
    }

    /// The processes whose container's name on the node begins with `prefix`, each with its pod.
    fn named(&self, prefix: &str) -> impl Iterator<Item = (&String, &Process)> {
        let all = self.0.iter().flat_map(|(pod, processes)| processes.iter().map(move |process| (pod, process)));
        all.filter(move |(_, process)| process.cgroup.rsplit('/').next().is_some_and(|name| name.starts_with(prefix)))
    }

    fn identities(&self, prefix: &str) -> Vec<(String, Identity)> {
        self.named(prefix).map(|(pod, process)| (pod.clone(), (process.pid, process.start_ticks))).collect()
    }

    /// The app of each pod. Every pod must have one.
    pub fn apps(&self) -> Vec<(String, Identity)> {
        let apps = self.identities("app.");
        assert_eq!(apps.len(), self.0.len(), "want one app in each pod: {apps:?}");
        apps
    }

    pub fn helpers(&self) -> Vec<(String, Identity)> {
        self.identities("helper")
    }

    /// The version of each injected sidecar that runs, in the order of the pods' names. The version is the last
    /// argument.
    pub fn versions(&self) -> Vec<&str> {
        self.named("helper").filter_map(|(_, process)| process.command.rsplit(' ').next()).collect()
    }

    pub fn count(&self, version: &str) -> usize {
        self.versions().into_iter().filter(|found| *found == version).count()
    }
}
