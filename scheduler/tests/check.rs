//! Tests `minipod-scheduler --check`.

use std::process::Command;

use minipod_preflight::{DaemonReport, Port, Severity};

#[test]
fn the_check_validates_the_environment_and_lists_the_ports() {
    for (name, value, code, severities) in [
        ("MINIPOD_SCHEDULER_PROFILE", "pack", 0, Some(&[][..])),
        ("MINIPOD_SCHEDULER_PROFILE", "tight", 2, None),
        ("MINIPOD_LOG_FORMAT", "xml", 1, Some(&[Severity::Error])),
        ("MINIPOD_KUBECONFIG", "/nowhere/scheduler.conf", 0, Some(&[Severity::Warning])),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_minipod-scheduler"));
        command.env_clear().env(name, value).args(["--check", "--metrics-listen=127.0.0.1:1"]);
        let output = command.output().expect("the scheduler runs");
        assert_eq!(output.status.code(), Some(code), "{name}={value}: {output:?}");

        let Some(severities) = severities else { continue };
        let report: DaemonReport = serde_json::from_slice(&output.stdout).expect("a report");
        assert_eq!(Vec::from_iter(report.findings.iter().map(|finding| finding.severity)), severities, "{name}");
        assert_eq!(report.ports, [Port::required(([127, 0, 0, 1], 1).into(), "--metrics-listen")]);
    }
}
