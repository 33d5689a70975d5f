//! Reads a project from the cluster, and resolves the service names on a command line.

use std::collections::BTreeSet;

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minipod_compose::object_name;
use minipod_compose_file::{ComposeOptions, ComposeProject};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, templates};

use super::run_pods::run_of;
use super::stopped::is_job;
use crate::record::{self, ProjectRecord};
use crate::{project, stored};

/// A project's workloads and pods at one moment.
#[derive(Default)]
pub struct DeployedProject {
    pub namespace: String,
    /// It has no services if the command runs without Compose files.
    pub files: ComposeProject,
    pub record: Option<ProjectRecord>,
    /// The Deployments and Jobs.
    pub workloads: Vec<Object>,
    pub pods: Vec<Pod>,
}

/// A service that has a workload.
#[derive(Debug, Clone)]
pub struct DeployedService<'a> {
    /// Its name in the Compose files.
    pub name: String,
    pub container: String,
    pub workload: &'a Object,
}

impl DeployedProject {
    /// As in Docker, a project name without `--file` means that no file is read. `named` are the services on the command
    /// line, which must be known.
    pub async fn read(connection: &Connection, options: &ComposeOptions, named: &[String]) -> Result<Self, CliError> {
        Self::load(connection, options, named, false).await
    }

    /// Like [`Self::read`], for a command that follows the dependencies. Only the record has those of the services that
    /// the files lack.
    pub async fn read_with_order(
        connection: &Connection,
        options: &ComposeOptions,
        named: &[String],
    ) -> Result<Self, CliError> {
        Self::load(connection, options, named, true).await
    }

    async fn load(
        connection: &Connection,
        options: &ComposeOptions,
        named: &[String],
        needs_order: bool,
    ) -> Result<Self, CliError> {
        let files = match &options.project_name {
            Some(name) if options.files.is_empty() => ComposeProject { name: name.clone(), ..Default::default() },
            _ => read_files(options)?,
        };

        let mut deployed = DeployedProject { namespace: object_name(&files.name), files, ..DeployedProject::default() };
        deployed.refresh(connection).await?;

        let is_declared = |service: &DeployedService<'_>| deployed.files.services.contains_key(&service.name);
        let needs_record = needs_order && !deployed.select(named).iter().all(is_declared);
        deployed.record = record::read(connection, &deployed.namespace, needs_record).await?;

        deployed.check_names(named)?;
        Ok(deployed)
    }

    /// Reads the workloads and the pods again.
    pub async fn refresh(&mut self, connection: &Connection) -> Result<(), CliError> {
        let client = &connection.client;
        let query = stored::query(&self.namespace);
        let (deployments, jobs, pods) = tokio::try_join!(
            client.list_objects(Kind::Deployment, &query),
            client.list_objects(Kind::Job, &query),
            client.list::<Pod>(&query)
        )?;

        self.workloads = [deployments.items, jobs.items].concat();
        self.pods = pods.items;
        Ok(())
    }

    pub fn check_names(&self, named: &[String]) -> Result<(), CliError> {
        let mut known = BTreeSet::from_iter(self.declared_names().map(str::to_owned));
        known.extend(self.services().into_iter().map(|service| service.name));
        known.extend(self.pods.iter().filter_map(|pod| run_of(pod.meta())).map(|container| self.name_of(container)));

        let is_known = |name: &String| known.iter().any(|other| object_name(other) == object_name(name));
        let Some(unknown) = named.iter().find(|name| !is_known(name)) else { return Ok(()) };
        let known = Vec::from_iter(known.iter().map(String::as_str));
        Err(CliError::unknown("service", unknown, &known, "minictl compose up"))
    }

    fn declared_names(&self) -> impl Iterator<Item = &str> {
        self.files.services.keys().chain(&self.files.inactive_services).map(String::as_str)
    }

    /// The name of the service that has this container.
    pub fn name_of(&self, container: &str) -> String {
        let recorded = self.record.iter().flat_map(|record| record.workloads.values());
        let mut names =
            self.declared_names().chain(recorded.flat_map(|workload| &workload.services).map(String::as_str));
        names.find(|name| object_name(name) == container).unwrap_or(container).to_owned()
    }

    /// All deployed services, sorted by name.
    pub fn services(&self) -> Vec<DeployedService<'_>> {
        let mut services = Vec::new();
        for workload in &self.workloads {
            let template = templates::pod_of(workload).unwrap_or_default();
            let spec = template.spec();
            let sidecars = spec.init_containers.iter().filter(|container| container.is_sidecar());
            for container in spec.containers.iter().chain(sidecars) {
                let name = self.name_of(&container.name);
                services.push(DeployedService { name, container: container.name.clone(), workload });
            }
        }

        services.sort_by(|a, b| a.name.cmp(&b.name));
        services
    }

    /// The deployed services among `named`. An empty list means the active services of the files, or all services if
    /// there are no files.
    pub fn select(&self, named: &[String]) -> Vec<DeployedService<'_>> {
        let wanted = if named.is_empty() { Vec::from_iter(self.files.services.keys()) } else { Vec::from_iter(named) };
        let mut services = self.services();
        if !wanted.is_empty() {
            services.retain(|service| wanted.iter().any(|name| object_name(name) == service.container));
        }
        services
    }

    pub fn workload(&self, name: &str) -> Option<&Object> {
        self.workloads.iter().find(|workload| workload.meta().name == name)
    }
}

/// A broken file must not keep the user from looking at the services, or from stopping them.
fn read_files(options: &ComposeOptions) -> Result<ComposeProject, CliError> {
    let (files, problems) = project::read_partially(options)?;
    for problem in problems.iter().flat_map(|problems| &problems.0) {
        print_warning!("{problem}");
    }

    match problems {
        Some(problems) if files.services.is_empty() => {
            let hint = format!("correct the files, or omit them: minictl compose -p {} COMMAND", files.name);
            Err(CliError::failed(format!("the Compose files have {} errors", problems.0.len()), hint))
        }
        _ => Ok(files),
    }
}

/// Whether a pod belongs to a workload. A Job of the same name may have had other pods.
pub fn is_pod_of(workload: &Object, pod: &Pod) -> bool {
    let meta = workload.meta();
    let Some(owner) = pod.meta().controller() else { return false };

    if is_job(workload) {
        owner.uid == meta.uid
    } else {
        owner.kind == Kind::ReplicaSet.name() && stored::service_of(pod.meta()) == Some(meta.name.as_str())
    }
}
