//! Runs a daemon with `--check`, and turns whatever happens into a report.

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use crate::unit::Invocation;
use crate::{Check, DaemonReport, Finding, Severity};

/// The exit code with which clap rejects a command line.
const USAGE_EXIT_CODE: i32 = 2;
const BROKEN_BINARY: &str = "install the release again, or use another one";

/// Runs `binary` under the name `program`, and kills it after `timeout`.
pub async fn check(binary: &Path, program: &str, invocation: &Invocation, timeout: Duration) -> DaemonReport {
    let mut command = Command::new(binary);
    command.arg0(program).arg("--check").args(&invocation.arguments);
    command.env_clear().envs(&invocation.environment).current_dir("/");
    command.stdin(Stdio::null()).kill_on_drop(true);

    let mut report = match tokio::time::timeout(timeout, command.output()).await {
        Ok(Ok(output)) => report_of(&output),
        Ok(Err(error)) => failure(format!("run {}: {error}", binary.display()), BROKEN_BINARY),
        Err(_) => failure(
            format!("--check did not finish within {timeout:?}"),
            "look for a disk or network file system that hangs, and try again",
        ),
    };

    if !invocation.is_exact {
        for finding in report.findings.iter_mut().filter(|finding| finding.check == Check::Options) {
            finding.severity = Severity::Warning;
            finding.remedy += "; its customized unit may give it other options than this check did";
        }
    }
    report
}

fn report_of(output: &Output) -> DaemonReport {
    if let Ok(report) = serde_json::from_slice::<DaemonReport>(&output.stdout)
        && (output.status.success() || report.findings.iter().any(Finding::is_error))
    {
        return report;
    }

    // clap's usage text follows after an empty line.
    let errors = String::from_utf8_lossy(&output.stderr);
    let first_paragraph = errors.trim().split("\n\n").next().unwrap_or_default();
    let cause = first_paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    if output.status.code() != Some(USAGE_EXIT_CODE) {
        return failure(format!("--check gave no report ({}): {cause:.500}", output.status), BROKEN_BINARY);
    }

    let mut report = DaemonReport::default();
    report.check_option::<()>(Err(cause.trim_start_matches("error: ")));
    report
}

fn failure(message: String, remedy: &str) -> DaemonReport {
    DaemonReport { findings: vec![Finding::error(Check::Binary, message, remedy)], ..DaemonReport::default() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test]
    async fn every_outcome_of_a_daemon_becomes_a_report() {
        let dir = tempfile::tempdir().expect("a directory");
        let binary = dir.path().join("daemon");
        std::fs::write(&binary, "#!/bin/sh\neval \"$SCRIPT\"\n").expect("written");
        std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).expect("executable");

        let passes = r#"[ "$*$HOME" = "--check --a" ] && echo '{"findings":[],"ports":[],"directories":[]}'"#;
        let rejects = r"printf 'error: no value\n  for --a\n\nUsage: x' >&2; exit 2";
        for (script, is_exact, timeout_ms, expected) in [
            (passes, true, 60_000, None),
            (&format!("{passes}; exit 1"), true, 60_000, Some((Severity::Error, "no report (exit status: 1): "))),
            (rejects, true, 60_000, Some((Severity::Error, "no value for --a"))),
            (rejects, false, 60_000, Some((Severity::Warning, "no value for --a"))),
            ("echo crashed >&2; kill -9 $$", false, 60_000, Some((Severity::Error, "crashed"))),
            ("exec /bin/sleep 600", true, 50, Some((Severity::Error, "did not finish within 50ms"))),
        ] {
            let environment = [("SCRIPT".to_owned(), script.to_owned())].into();
            let invocation = Invocation { arguments: vec!["--a".to_owned()], environment, is_exact };
            let findings = check(&binary, "daemon", &invocation, Duration::from_millis(timeout_ms)).await.findings;

            match (findings.as_slice(), expected) {
                ([], None) => {}
                ([finding], Some((severity, end)))
                    if finding.severity == severity && finding.message.ends_with(end) => {}
                _ => panic!("{script}: {findings:?}"),
            }
        }
    }
}
