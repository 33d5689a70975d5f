//! Injects and heals the faults, with docker and with firewall rules inside a container's network namespace.

use super::super::container;
use super::plan::{Action, Fault};
use crate::run;
use std::process::Command;

/// The nftables table of the firewall rules. The rules match only `eth0`, so the container's loopback keeps working.
const TABLE: &str = "ip chaos";
const DROP_IN: &str = "chain in { type filter hook prerouting priority -400; iifname \"eth0\" drop; };";
const DROP_OUT: &str = "chain out { type filter hook postrouting priority 400; oifname \"eth0\" drop; };";

/// Injects the fault.
pub fn begin(fault: &Fault) -> Result<(), String> {
    match fault.action {
        Action::Kill => docker("kill", fault),
        Action::Pause => docker("pause", fault),
        // `docker network disconnect` would remove the network interface. A process notices that at once, unlike a
        // broken network.
        Action::Cut => nft(&format!("table {TABLE} {{ {DROP_IN} {DROP_OUT} }}"), fault),
        Action::Mute => nft(&format!("table {TABLE} {{ {DROP_OUT} }}"), fault),
    }
}

/// Heals the fault.
pub fn heal(fault: &Fault) -> Result<(), String> {
    match fault.action {
        Action::Kill => docker("start", fault),
        Action::Pause => docker("unpause", fault),
        Action::Cut | Action::Mute => nft(&format!("delete table {TABLE}"), fault),
    }
}

fn docker(verb: &str, fault: &Fault) -> Result<(), String> {
    run::output(Command::new("docker").arg(verb).args(fault.victims.iter().map(|victim| container(victim)))).map(drop)
}

fn nft(rules: &str, fault: &Fault) -> Result<(), String> {
    let program = run::find("nft").ok_or("nft is not installed: run `cargo xtask setup`")?;
    for victim in &fault.victims {
        let pid = run::output(Command::new("docker").args(["inspect", "--format={{.State.Pid}}", &container(victim)]))?;
        let netns = format!("--net=/proc/{}/ns/net", pid.trim());
        run::output(Command::new("nsenter").arg(netns).arg(&program).arg(rules))?;
    }
    Ok(())
}

/// The containers that docker has restarted by itself, which it does when their main process has crashed.
pub fn crashed(ids: &str) -> Result<Vec<String>, String> {
    let format = "--format={{if .RestartCount}}{{.Name}}{{end}}";
    let names = run::output(Command::new("docker").args(["inspect", format]).args(ids.split_whitespace()))?;
    Ok(names.split_whitespace().map(|name| name.trim_start_matches('/').to_owned()).collect())
}
