//! Decides which workloads `stop`, `start` and `restart` act on, and in which order. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose::object_name;

use super::deployed::{DeployedProject, DeployedService};
use crate::record::{self, StartCondition};

/// The names of the workloads of these services.
pub fn workloads_of(services: &[DeployedService<'_>]) -> BTreeSet<String> {
    services.iter().map(|service| service.workload.meta().name.clone()).collect()
}

/// Groups workloads into waves that start one after the other. They stop in the opposite order.
pub fn start_waves(project: &DeployedProject, chosen: &BTreeSet<String>) -> Vec<Vec<String>> {
    let mut left = chosen.clone();
    let mut waves = Vec::new();
    for mut wave in record::stop_order(&project.files, project.record.as_ref()).into_iter().rev() {
        wave.retain(|name| left.remove(name));
        waves.push(wave);
    }

    waves.push(left.into_iter().collect());
    waves.retain(|wave| !wave.is_empty());
    waves
}

/// The dependencies between the deployed workloads.
#[derive(Debug, Default)]
pub struct DependencyGraph {
    /// For each workload, those that it waits for.
    awaited: BTreeMap<String, BTreeMap<String, StartCondition>>,
    /// For each workload, those that restart with it.
    followers: BTreeMap<String, BTreeSet<String>>,
}

impl DependencyGraph {
    /// The files decide for the services that they declare, and the record for the others.
    pub fn of(project: &DeployedProject) -> DependencyGraph {
        let services = project.services();
        let by_container: BTreeMap<&str, &String> =
            services.iter().map(|service| (service.container.as_str(), &service.workload.meta().name)).collect();

        let mut graph = DependencyGraph::default();
        for service in &services {
            let Some(declared) = project.files.services.get(&service.name) else { continue };
            let own = &service.workload.meta().name;
            let awaited = graph.awaited.entry(own.clone()).or_default();

            for (name, dependency) in &declared.depends_on {
                let Some(other) = by_container.get(object_name(name).as_str()).filter(|other| **other != own) else {
                    continue;
                };
                let dependency = dependency.value;
                let condition = if dependency.required { dependency.condition.into() } else { StartCondition::Started };
                awaited.insert((*other).clone(), condition);
                if dependency.restart {
                    graph.followers.entry((*other).clone()).or_default().insert(own.clone());
                }
            }
        }

        for (name, workload) in project.record.iter().flat_map(|record| &record.workloads) {
            graph.awaited.entry(name.clone()).or_insert_with(|| workload.depends_on.clone());
        }
        graph
    }

    /// Adds everything that the workloads wait for, directly or not.
    pub fn with_dependencies(&self, chosen: BTreeSet<String>) -> BTreeSet<String> {
        reachable(chosen, |name| self.awaited.get(name).into_iter().flat_map(BTreeMap::keys).cloned().collect())
    }

    /// Adds the workloads whose `depends_on` has `restart: true`.
    pub fn with_followers(&self, chosen: BTreeSet<String>) -> BTreeSet<String> {
        reachable(chosen, |name| self.followers.get(name).cloned().unwrap_or_default())
    }

    /// The strongest condition that one of the `chosen` workloads has for this one.
    pub fn goal_of(&self, workload: &str, chosen: &BTreeSet<String>) -> StartCondition {
        let conditions = chosen.iter().filter_map(|name| self.awaited.get(name)?.get(workload));
        conditions.copied().max().unwrap_or(StartCondition::Started)
    }
}

fn reachable(mut found: BTreeSet<String>, neighbors: impl Fn(&str) -> BTreeSet<String>) -> BTreeSet<String> {
    let mut pending = Vec::from_iter(found.iter().cloned());
    while let Some(name) = pending.pop() {
        pending.extend(neighbors(&name).into_iter().filter(|other| found.insert(other.clone())));
    }
    found
}
