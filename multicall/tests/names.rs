//! Tests that the multicall binary selects a component by its own name or by its first argument.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Invokes the binary under `name`, and returns its exit code and combined output.
fn run(name: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_minipod")).arg0(name).args(arguments).output().expect("it starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn the_binary_name_or_first_argument_selects_the_component() {
    for (name, word) in [
        ("minipod-apiserver", "apiserver"),
        ("minipod-scheduler", "scheduler"),
        ("minipod-nodeagent", "nodeagent"),
        ("minipod-store", "store"),
        ("minictl", "ctl"),
    ] {
        let (code, version) = run(&format!("/usr/bin/{name}"), &["--version"]);
        assert!(code == Some(0) && version.starts_with(&format!("{name} {}", env!("CARGO_PKG_VERSION"))), "{version}");
        assert!(version.trim_end().ends_with(env!("BUILT_FROM")), "{version}");
        assert_eq!(run("minipod", &[word, "--version"]), (Some(0), version));
        let (code, refusal) = run("minipod", &[word, "--no-such-flag"]);
        assert!(code == Some(2) && refusal.contains(&format!("Usage: {name}")), "{refusal}");
    }
}

#[test]
fn traces_identify_the_component() {
    // This socket acts as a trace collector that never responds. The scheduler exits at once, because its kubeconfig is
    // invalid.
    let collector = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", collector.local_addr().expect("an address"));
    let kubeconfig = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(kubeconfig.path(), "[").expect("written");

    for (name, first) in [("minipod-scheduler", &[][..]), ("minipod", &["scheduler"])] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_minipod"));
        command.arg0(name).args(first).arg("--kubeconfig").arg(kubeconfig.path());
        let output = command.env_clear().env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).output().expect("it starts");
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(log.contains("traces are sent as the service minipod-scheduler"), "{log}");
    }
}

#[test]
fn other_commands_are_those_of_minictl() {
    assert_eq!(run("minipod", &["version", "--client"]), run("minictl", &["version", "--client"]));
    let (code, help) = run("minipod", &[]);
    assert!(code == Some(2) && help.contains("nodeagent") && help.contains("minipod up"), "{help}");
}

#[test]
fn each_command_has_a_manual_page() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_eq!(run("minipod", &["manual-pages", &dir.path().to_string_lossy()]), (Some(0), String::new()));
    for (page, text) in [("minipod", "link"), ("minipod-apiserver", "snapshot"), ("minictl-top-pods", "Examples")] {
        let content = std::fs::read_to_string(dir.path().join(format!("{page}.1"))).expect(page);
        assert!(content.contains(text), "{page}: {content}");
    }
    assert_eq!(run("minipod", &["manual-pages", "/no/such/directory"]).0, Some(1));
}
