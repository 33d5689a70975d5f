//! Decides in which order a project's workloads stop: each before those that it depends on. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose::object_name;
use minipod_compose_file::ComposeProject;

use super::format::ProjectRecord;

/// The names of the workloads that each workload depends on.
type Dependencies = BTreeMap<String, BTreeSet<String>>;

/// The names of all declared and recorded workloads, in waves that stop one after the other. The files decide for the
/// services that they declare, and the record for the others. `project` may have no services.
pub fn stop_order(project: &ComposeProject, record: Option<&ProjectRecord>) -> Vec<Vec<String>> {
    let mut dependencies = declared_dependencies(project);
    let mut depths: BTreeMap<String, usize> = dependencies.keys().map(|name| (name.clone(), 0)).collect();

    for (name, workload) in record.iter().flat_map(|record| &record.workloads) {
        if !dependencies.contains_key(name) {
            dependencies.insert(name.clone(), workload.depends_on.keys().cloned().collect());
            depths.insert(name.clone(), workload.depth);
        }
    }
    deepen(&mut depths, &dependencies);

    let mut waves: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for (name, depth) in depths {
        waves.entry(depth).or_default().push(name);
    }
    waves.into_values().rev().collect()
}

fn declared_dependencies(project: &ComposeProject) -> Dependencies {
    let mut dependencies = Dependencies::new();
    for (name, service) in &project.services {
        let workload = workload_of(project, name);
        let others = service.depends_on.keys().map(|other| workload_of(project, other));
        dependencies.entry(workload.clone()).or_default().extend(others.filter(|other| *other != workload));
    }

    dependencies
}

/// Follows `network_mode: service:NAME` to the service that names the workload. Invalid files may have a cycle.
fn workload_of(project: &ComposeProject, service: &str) -> String {
    let mut leader = service;
    for _ in 0..project.services.len() {
        let mode = project.services.get(leader).and_then(|service| service.network_mode.as_ref());
        match mode.and_then(|mode| mode.value.strip_prefix("service:")) {
            Some(owner) => leader = owner,
            None => break,
        }
    }

    object_name(leader)
}

/// Puts each workload deeper than its dependencies. Records of different runs can form a cycle, whose members then come
/// deepest, so that they stop first.
fn deepen(depths: &mut BTreeMap<String, usize>, dependencies: &Dependencies) {
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut open_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (name, others) in dependencies {
        let known: Vec<&String> = others.iter().filter(|other| dependencies.contains_key(*other)).collect();
        open_counts.insert(name, known.len());
        for other in known {
            dependents.entry(other).or_default().push(name);
        }
    }

    let mut settled: Vec<&str> = open_counts.iter().filter(|(_, count)| **count == 0).map(|(name, _)| *name).collect();
    while let Some(name) = settled.pop() {
        let next_depth = depths[name].saturating_add(1);
        for dependent in dependents.remove(name).unwrap_or_default() {
            depths.entry(dependent.to_owned()).and_modify(|depth| *depth = next_depth.max(*depth));

            let open_count = open_counts.entry(dependent).or_default();
            *open_count -= 1;
            if *open_count == 0 {
                settled.push(dependent);
            }
        }
    }

    for (name, _) in open_counts.into_iter().filter(|(_, count)| *count > 0) {
        depths.insert(name.to_owned(), usize::MAX);
    }
}
