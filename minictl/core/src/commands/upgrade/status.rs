//! `upgrade status`: shows the release of each machine, and how its last switch has ended.

use minipod_client::Client;
use minipod_proto::v1::SwitchReport;
use minipod_proto::v1::machine_request::Daemon;
use minipod_proto::v1::switch_report::Phase;
use serde::Serialize;

use super::survey::{Machine, Survey};
use crate::args::JsonArgs;
use crate::console::{print, print_json};
use crate::error::CliError;
use crate::view::table::Table;
use crate::view::text;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    level: i32,
    /// The level that `upgrade finish` would set.
    highest_level: i32,
    machines: Vec<MachineReport>,
    unreachable: Vec<UnreachableReport>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MachineReport {
    name: String,
    roles: Vec<&'static str>,
    version: String,
    previous: Option<String>,
    unmanaged_reason: Option<String>,
    is_switching: bool,
    last_switch: Option<LastSwitch>,
}

#[derive(Serialize)]
struct LastSwitch {
    from: String,
    to: String,
    phase: &'static str,
    cause: String,
    log: String,
}

#[derive(Serialize)]
struct UnreachableReport {
    daemon: String,
    reason: String,
}

pub(super) async fn run(client: &Client, output: &JsonArgs) -> Result<(), CliError> {
    let Survey { machines, missing } = Survey::take(client).await?;
    let level = client.cluster_level().await?;

    let report = Report {
        level: level.level,
        highest_level: level.supported.map_or(level.level, |supported| supported.highest),
        machines: machines.into_iter().map(of_machine).collect(),
        unreachable: missing
            .into_iter()
            .map(|daemon| UnreachableReport { daemon: daemon.name, reason: daemon.reason })
            .collect(),
    };
    if output.is_json() { print_json(&report) } else { print(&render(&report)) }
}

fn of_machine(machine: Machine) -> MachineReport {
    let role = |daemon: &Daemon| if matches!(daemon, Daemon::Server(_)) { "apiserver" } else { "node" };
    let if_set = |text: String| (!text.is_empty()).then_some(text);

    MachineReport {
        is_switching: machine.is_switching(),
        name: machine.name,
        roles: machine.daemons.iter().map(role).collect(),
        version: machine.status.running,
        previous: if_set(machine.status.previous),
        unmanaged_reason: if_set(machine.status.unmanaged_reason),
        last_switch: machine.status.last_switch.map(of_switch),
    }
}

fn of_switch(report: SwitchReport) -> LastSwitch {
    let phase = match report.phase() {
        Phase::Unspecified => "Unknown",
        Phase::Checking => "Checking",
        Phase::Starting => "Starting",
        Phase::Observing => "Observing",
        Phase::Succeeded => "Succeeded",
        Phase::Refused => "Refused",
        Phase::RollingBack => "RollingBack",
        Phase::RolledBack => "RolledBack",
    };
    LastSwitch { from: report.from, to: report.to, phase, cause: report.cause, log: report.log }
}

fn render(report: &Report) -> String {
    let mut table = Table::new(&["MACHINE", "ROLES", "VERSION", "PREVIOUS", "LAST-SWITCH"]);
    let mut remarks = Vec::new();
    for machine in &report.machines {
        let name = &machine.name;
        let last_switch = machine.last_switch.as_ref().map(|switch| format!("{} ({})", switch.phase, switch.to));
        let [previous, last_switch] =
            [machine.previous.clone(), last_switch].map(|cell| cell.unwrap_or("<none>".to_owned()));
        table.row([name.clone(), machine.roles.join(","), machine.version.clone(), previous, last_switch]);

        if let Some(reason) = &machine.unmanaged_reason {
            remarks.push(format!("{name} needs manual upgrades, because {reason}"));
        }
        if let Some(switch) = machine.last_switch.as_ref().filter(|switch| !switch.cause.is_empty()) {
            remarks.push(format!("{name}, with {}: {}", switch.to, switch.cause));
            remarks.extend(switch.log.lines().map(|line| format!("  | {line}")));
        }
    }

    remarks.extend(
        report.unreachable.iter().map(|missing| format!("{} is not listed: {}", missing.daemon, missing.reason)),
    );
    remarks.push(summary(report));

    let remarks: Vec<_> = remarks.iter().map(|remark| text::line(remark)).collect();
    format!("{}\n{}\n", table.render(true), remarks.join("\n"))
}

fn summary(report: &Report) -> String {
    let mut versions =
        report.machines.iter().filter(|machine| machine.unmanaged_reason.is_none()).map(|machine| &machine.version);
    let first = versions.next();
    let level = report.level;

    if report.machines.iter().any(|machine| machine.is_switching) {
        format!("level {level}; a machine is switching between releases")
    } else if versions.any(|version| Some(version) != first) {
        format!("level {level}; the releases differ: run `minictl upgrade` with the newest one")
    } else if report.highest_level > level {
        format!("level {level}; `minictl upgrade finish` enables the formats of level {}", report.highest_level)
    } else if !report.machines.is_empty() && report.machines.iter().all(|machine| machine.previous.is_some()) {
        format!("level {level}; `minictl upgrade undo` works until you run `minictl upgrade finish`")
    } else {
        format!("level {level}")
    }
}
