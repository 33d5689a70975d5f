//! Renders the kubelet's read-only HTTP endpoints, such as `/metrics` and `/stats/summary`, with the kubelet's names
//! and labels. The code calls each of them a *page*. Clients reach them through the API server ([`crate::streams`]) or
//! on the node's own port ([`crate::kubelet_port`]).

mod cadvisor;
mod cpu_rates;
mod durations;
mod kubelet;
mod pod_list;
mod probes;
mod process;
mod resource;
mod summary;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use minipod_component_base::exposition::{Exposition, labels};
use minipod_podshim::cgroup::Cgroups;
use minipod_proto::node_pages::Page;
use prost::bytes::Bytes;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::clock::{boot_ms, wall_ms};
use crate::pod::host::PodHost;
use crate::report::chain;
use crate::stats::cgroup::Reader;
use crate::stats::disks::Disks;
use crate::stats::node::NodeStats;
use crate::stats::open_files::OpenFiles;
use crate::stats::pods;

/// Maximum number of pages that are rendered concurrently. Each takes a thread and some megabytes.
const MAX_CONCURRENT_PAGES: usize = 2;

/// Renders the kubelet-compatible endpoints.
#[derive(Debug)]
pub struct KubeletPages {
    host: Arc<PodHost>,
    /// The kubeconfig file with the node's certificate.
    kubeconfig_path: PathBuf,
    started_wall_ms: u64,
    /// Looked up once, because the mount table is long on a node with many pods.
    cgroups: OnceLock<Cgroups>,
    cgroup_files: Arc<OpenFiles>,
    disks: Disks,
    cpu_rates: Mutex<cpu_rates::CpuRates>,
    permits: Arc<Semaphore>,
}

impl KubeletPages {
    /// Takes no measurements yet.
    #[must_use]
    pub fn new(host: Arc<PodHost>, kubeconfig_path: PathBuf) -> KubeletPages {
        KubeletPages {
            host,
            kubeconfig_path,
            started_wall_ms: wall_ms(),
            cgroups: OnceLock::new(),
            cgroup_files: Arc::default(),
            disks: Disks::default(),
            cpu_rates: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
        }
    }

    /// Renders a page. `query` is the part of the URL after the question mark.
    ///
    /// # Errors
    /// When the machine has no cgroups, and for [`Page::Health`] when the node cannot run pods.
    pub async fn get(self: &Arc<Self>, page: Page, query: &str) -> Result<Bytes, Status> {
        let ending = || Status::unavailable("the node's agent is ending");
        let only_cpu_and_memory = query.split('&').any(|pair| pair == "only_cpu_and_memory=true");
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| ending())?;
        let pages = Arc::clone(self);
        let made = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            pages.make(page, only_cpu_and_memory)
        });
        made.await.map_err(|_| ending())?.map(Bytes::from)
    }

    /// Closes the files that no page has needed for a while. Call this every few seconds.
    pub fn close_unused_files(&self) {
        self.cgroup_files.close_unused(boot_ms());
    }

    fn make(&self, page: Page, only_cpu_and_memory: bool) -> Result<String, Status> {
        let no_json = |error: serde_json::Error| Status::internal(format!("print the page: {error}"));
        let states = &self.host.states;
        match page {
            Page::Metrics => Ok(kubelet::page(self)),
            Page::Cadvisor => Ok(cadvisor::page(self, &mut self.reader()?)),
            Page::Resource => Ok(resource::page(&NodeStats::now(), &pods::measure(states, &mut self.reader()?))),
            Page::Probes => Ok(probes::page(&self.host)),
            Page::Summary => summary::page(self, &mut self.reader()?, only_cpu_and_memory).map_err(no_json),
            Page::Pods => pod_list::page(states).map_err(no_json),
            Page::Health => self.health().map(|()| "ok".to_owned()).map_err(Status::internal),
            Page::Slis => {
                let mut page = Exposition::default();
                page.gauge("kubernetes_healthcheck", "1 if the node has all that pods need.")
                    .sample(&labels(&[("name", "node"), ("type", "healthz")]), u64::from(self.health().is_ok()));
                Ok(page.finish())
            }
        }
    }

    fn health(&self) -> Result<(), String> {
        self.host.network.now().ok_or("the pod network is not set up")?;
        self.host.network.problems.not_ready_reason().map_or(Ok(()), |not_ready_reason| Err(not_ready_reason.message))
    }

    fn reader(&self) -> Result<Reader, Status> {
        let cgroups = match self.cgroups.get() {
            Some(known) => known,
            None => {
                let found = Cgroups::detect().map_err(|error| Status::internal(chain(&error)))?;
                self.cgroups.get_or_init(|| found)
            }
        };
        Ok(Reader::open(cgroups, self.host.cgroup_root(), Arc::clone(&self.cgroup_files)))
    }
}
