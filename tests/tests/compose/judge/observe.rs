//! Finds the facts about a project in the kernel, without asking Docker or minipod.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::scenario::Facts;

/// How long a connection may take. A network policy drops packets, so a forbidden one takes that long to fail.
const CONNECT_SECONDS: &str = "2";
/// The files of a project's directory that are input, not data.
const INPUTS: [&str; 3] = ["compose.yaml", ".env", "other"];

/// Where clients reach the published ports.
#[derive(Clone)]
pub struct Machine {
    /// The network namespace whose 127.0.0.1 counts as the machine's. `None`: that of the test.
    pub netns: Option<String>,
    /// Another address of the machine.
    pub address: String,
}

/// The main process of a container.
pub struct Process {
    pub pid: u32,
    pub service: String,
    version: String,
}

/// The running containers of a project.
pub fn processes(project: &str) -> Vec<Process> {
    let marker = format!("judged-{project}");
    let entries = fs::read_dir("/proc").expect("procfs").flatten();

    entries.filter_map(|entry| read_process(entry.file_name().to_str()?.parse().ok()?, &marker)).collect()
}

fn read_process(pid: u32, marker: &str) -> Option<Process> {
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    if !arguments.split('\0').any(|argument| argument == marker) {
        return None;
    }

    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    if !status.lines().any(|line| line.starts_with("NSpid:") && line.ends_with("\t1")) {
        return None;
    }

    let environment = fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
    let variables: BTreeMap<&str, &str> = environment.split('\0').filter_map(|entry| entry.split_once('=')).collect();
    Some(Process {
        pid,
        service: (*variables.get("NAME")?).to_owned(),
        version: variables.get("VERSION").copied().unwrap_or_default().to_owned(),
    })
}

/// `ports` has the number of each published port, by the name of its variable.
pub fn facts(project: &str, directory: &Path, machine: &Machine, ports: &BTreeMap<&str, u16>) -> Facts {
    let processes = processes(project);
    let services: BTreeSet<&str> = processes.iter().map(|process| process.service.as_str()).collect();
    let mut facts = Facts::new();
    let mut requests = Vec::new();

    for process in &processes {
        let Process { pid, service, version } = process;
        let count = processes.iter().filter(|other| other.service == *service && other.version == *version).count();
        facts.insert(format!("{service}{version} runs in {count}"));

        list_files(&PathBuf::from(format!("/proc/{pid}/root/m")), &format!("{service} has /m"), &mut facts);
        for peer in services.iter().filter(|peer| *peer != service) {
            requests.push((format!("{service} calls {peer}"), request_from_container(*pid, peer)));
        }
    }

    for (variable, port) in ports {
        let at_loopback = request_from_machine(machine.netns.as_deref(), "127.0.0.1", *port);
        requests.push((format!("{variable} at 127.0.0.1"), at_loopback));
        requests.push((format!("{variable} from outside"), request_from_machine(None, &machine.address, *port)));
    }

    list_files(directory, "the machine has .", &mut facts);
    for (title, request) in requests {
        let response = request.wait_with_output().expect("the client ends");
        if response.status.success() {
            facts.insert(format!("{title}: {}", String::from_utf8_lossy(&response.stdout).trim()));
        }
    }

    facts
}

/// Follows links and skips names that begin with `..`, as an application would not notice how a file was projected.
fn list_files(directory: &Path, prefix: &str, facts: &mut Facts) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Ok(metadata) = fs::metadata(entry.path()) else { continue };
        if name.starts_with("..") || INPUTS.contains(&name.as_str()) {
            continue;
        }

        let title = format!("{prefix}/{name}");
        let mut owner = format!("{}:{} {:o}", metadata.uid(), metadata.gid(), metadata.mode() & 0o7777);
        // The documented difference "A new volume's mode". A mounted directory also has facts on the machine's side.
        if directory.ends_with("root/m") && owner == "0:0 777" {
            owner = "0:0 755".to_owned();
        }

        if metadata.is_dir() {
            facts.insert(format!("{title}/ {owner}"));
            list_files(&entry.path(), &title, facts);
        } else {
            let content = fs::read_to_string(entry.path()).unwrap_or_default();
            facts.insert(format!("{title} {owner} {content:?}"));
        }
    }
}

fn request_from_container(pid: u32, host: &str) -> Child {
    let mut client = Command::new("timeout");
    client.args([CONNECT_SECONDS, "nsenter", "--mount", "--net", "--uts", "--root", "--target", &pid.to_string()]);
    start(client.args(["/bin/wget", "-qO-", &format!("http://{host}:8000/")]))
}

fn request_from_machine(netns: Option<&str>, address: &str, port: u16) -> Child {
    let mut client = Command::new("timeout");
    client.arg(CONNECT_SECONDS);
    if let Some(netns) = netns {
        client.args(["nsenter", &format!("--net=/run/netns/{netns}")]);
    }

    start(client.args(["busybox", "wget", "-qO-", &format!("http://{address}:{port}/")]))
}

fn start(client: &mut Command) -> Child {
    client.env_clear().env("PATH", "/usr/bin:/bin");
    client.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("a client")
}
