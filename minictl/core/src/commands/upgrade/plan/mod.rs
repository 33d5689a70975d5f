//! Decides what prevents an upgrade, and in which order the machines switch. Everything follows from what the machines
//! report, so the same functions continue an interrupted upgrade.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;

use minipod_release::{ReleaseInfo, Version};

use super::survey::{Machine, MissingKind, Survey};
use crate::view::text;

/// The most names in one line.
const MAX_NAMES: usize = 10;

/// A machine, and the release that it switches to.
#[derive(Debug, Clone)]
pub(super) struct Switch {
    pub machine: Machine,
    pub to: Version,
}

/// Machines that switch at the same time.
pub(super) type Wave = Vec<Switch>;

/// The API servers one by one with the leader last, so that the datastore keeps its quorum and elects only once. Then
/// one node, and then the rest.
pub(super) fn upgrade_waves(machines: &[Machine], target: &Version) -> Vec<Wave> {
    let due = machines
        .iter()
        .filter(|machine| machine.current().is_some_and(|current| current != *target || machine.needs_restart))
        .map(|machine| Switch { machine: machine.clone(), to: target.clone() });
    let (mut waves, mut nodes) = split_by_role(due);

    let rest = nodes.split_off(nodes.len().min(1));
    waves.extend([nodes, rest].into_iter().filter(|wave| !wave.is_empty()));
    waves
}

/// Returns the machines that run `version` to their previous release. The nodes go first, because no agent may be newer
/// than its API servers.
pub(super) fn return_waves(machines: &[Machine], version: &Version) -> Vec<Wave> {
    let due = running(machines, version)
        .filter_map(|machine| Some(Switch { machine: machine.clone(), to: machine.status.previous.parse().ok()? }));
    let (servers, nodes) = split_by_role(due);

    std::iter::once(nodes).chain(servers).filter(|wave| !wave.is_empty()).collect()
}

/// A wave for each API server with the leader last, and the other machines.
fn split_by_role(switches: impl Iterator<Item = Switch>) -> (Vec<Wave>, Vec<Switch>) {
    let (mut servers, nodes): (Vec<_>, Vec<_>) = switches.partition(|switch| switch.machine.has_server());
    servers.sort_by_key(|switch| switch.machine.is_leader);

    (servers.into_iter().map(|switch| vec![switch]).collect(), nodes)
}

fn running<'a>(machines: &'a [Machine], version: &'a Version) -> impl Iterator<Item = &'a Machine> {
    machines.iter().filter(move |machine| machine.status.current == version.as_str())
}

/// The names of the machines that run `version` and cannot leave it.
pub(super) fn without_previous(machines: &[Machine], version: &Version) -> Vec<String> {
    let stuck = running(machines, version).filter(|machine| machine.status.previous.is_empty());
    stuck.map(|machine| machine.name.clone()).collect()
}

/// Takes back the newest release in the cluster. The error is the reason why that is impossible.
pub(super) fn undo_waves(machines: &[Machine], level: i32) -> Result<Vec<Wave>, String> {
    let newest = machines.iter().filter_map(Machine::current).max();
    let newest = newest.ok_or("no machine was installed with install.sh")?;

    let stuck = without_previous(machines, &newest);
    if !stuck.is_empty() {
        return Err(format!("these machines have no release from before {newest}: {}", list(&stuck)));
    }

    let waves = return_waves(machines, &newest);
    for Switch { machine, to } in waves.iter().flatten() {
        let release = machine.status.releases.iter().find(|release| release.version == to.as_str());
        match release.and_then(|release| release.levels) {
            Some(levels) if levels.highest >= level => {}
            Some(_) => {
                return Err(format!("the upgrade is finished, and {to} cannot read the formats of level {level}"));
            }
            None => return Err(format!("release {to} is damaged on {}", machine.name)),
        }
    }

    Ok(waves)
}

/// The daemons that do not respond or are busy, each with a remedy.
pub(super) fn absence_blockers(survey: &Survey, ignores_absent_nodes: bool) -> Vec<String> {
    let mut blockers = Vec::new();
    for daemon in &survey.missing {
        let remedy = match daemon.kind {
            MissingKind::AbsentNode | MissingKind::Node if ignores_absent_nodes => continue,
            MissingKind::AbsentNode | MissingKind::Node => "start it, remove it, or add --ignore-absent-nodes",
            MissingKind::Server => "start or remove it, because the restart of another one could stop the cluster",
        };
        blockers.push(format!("{} cannot be managed ({}): {remedy}", daemon.name, daemon.reason));
    }

    let switching = survey.machines.iter().filter(|machine| machine.is_switching());
    blockers.extend(switching.map(|machine| format!("{} is switching between releases: wait", machine.name)));
    blockers
}

/// What makes this release unsuitable for the cluster, each with a remedy.
pub(super) fn release_blockers(machines: &[Machine], release: &ReleaseInfo, level: i32) -> Vec<String> {
    let ReleaseInfo { version, levels } = release;
    let mut blockers = Vec::new();

    if level < *levels.start() {
        blockers.push(format!(
            "{version} needs a cluster at level {}, and this one is at level {level}: upgrade to each release in \
             between, and run `minictl upgrade finish` after each",
            levels.start()
        ));
    } else if level > *levels.end() {
        blockers.push(format!("{version} cannot read the formats of the cluster's level {level}: use a newer release"));
    }

    let newer = machines.iter().filter(|machine| machine.current().is_some_and(|current| current > *version));
    let newer: Vec<String> = newer.map(|machine| machine.name.clone()).collect();
    if !newer.is_empty() {
        blockers.push(format!(
            "these machines run a newer release than {version}: {}; upgrade to theirs, or take it back with \
             `minictl upgrade undo` (or `install.sh --downgrade` on a machine without a previous release)",
            list(&newer)
        ));
    }

    // The API servers go first, so the upgrade cannot start without them.
    let servers = needing_manual_upgrade(machines, version).filter(|machine| machine.has_server());
    blockers.extend(servers.map(manual_instruction));
    blockers
}

/// The machines that `minictl upgrade` cannot manage, and whose daemons have another version.
pub(super) fn needing_manual_upgrade<'a>(
    machines: &'a [Machine],
    target: &'a Version,
) -> impl Iterator<Item = &'a Machine> {
    machines.iter().filter(move |machine| {
        machine.current().is_none() && without_build(&machine.status.running) != without_build(target.as_str())
    })
}

/// A binary and its release write the build after `+` differently.
pub(super) fn without_build(version: &str) -> &str {
    version.split_once('+').map_or(version, |(release, _)| release)
}

pub(super) fn manual_instruction(machine: &Machine) -> String {
    format!(
        "{} needs a manual upgrade, because {}: with systemd, run the release's install.sh there; otherwise replace \
         the binaries or the image, and restart the daemons",
        machine.name, machine.status.unmanaged_reason
    )
}

/// One numbered line for each wave.
pub(super) fn describe(waves: &[Wave]) -> String {
    let mut lines = String::new();
    for (number, wave) in (1..).zip(waves) {
        let Some(first) = wave.first() else { continue };
        let role = match (first.machine.has_server(), wave.len()) {
            (true, _) => "API server",
            (false, 1) => "node",
            (false, _) => "nodes",
        };

        let names: Vec<String> = wave.iter().map(|switch| switch.machine.name.clone()).collect();
        let is_uniform = wave.iter().all(|switch| switch.to == first.to);
        let target = if is_uniform { first.to.as_str() } else { "their previous releases" };
        let _ = writeln!(lines, "step {number}: {role} {} to {target}", text::line(&list(&names)));
    }
    lines
}

/// The first names, and the number of the others.
pub(super) fn list(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
