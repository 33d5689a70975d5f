//! Upgrades the daemons of a local cluster that the previous release's `minictl up` started.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use minipod_tests::cluster::bin_dir;
use minipod_tests::netns::Netns;

use crate::commands::run;
use crate::support::{Process, until};

pub const NODES: [&str; 2] = ["node-a", "node-b"];
pub const SERVERS: [&str; 3] = ["apiserver-0", "apiserver-1", "apiserver-2"];

/// A daemon that the old `minictl up` has started.
struct OldDaemon {
    pid: String,
    command_line: Vec<String>,
}

/// The daemons of one cluster. Dropping this value removes the cluster.
pub struct Daemons {
    number: String,
    /// Keyed by log name.
    old: BTreeMap<String, OldDaemon>,
    upgraded: BTreeMap<String, Process>,
}

impl Daemons {
    /// Finds the daemons of the cluster that has a node or a server at `address`, which is 172.29.NUMBER.x.
    pub fn find(address: &str) -> Daemons {
        let number = address.split('.').nth(2).expect("an IP address").to_owned();
        let processes = fs::read_to_string(format!("/run/mp/{number}/processes")).expect("its processes");
        let mut daemons = Daemons { number, old: BTreeMap::new(), upgraded: BTreeMap::new() };
        for (pid, _) in processes.lines().filter_map(|line| line.split_once(' ')) {
            let log = fs::read_link(format!("/proc/{pid}/fd/2")).expect("a log");
            let name = log.file_stem().expect("a name").to_string_lossy().into_owned();
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("a command line");
            let command_line = line.split_terminator('\0').map(str::to_owned).collect();
            daemons.old.insert(name, OldDaemon { pid: pid.to_owned(), command_line });
        }

        daemons
    }

    /// The cluster's data directory.
    pub fn data(&self) -> PathBuf {
        Path::new("/var/lib/minipod-local").join(&self.number)
    }

    /// The network namespace of the node with this index in [`NODES`].
    pub fn netns(&self, index: usize) -> Netns {
        Netns::named(&format!("mp{}n{index}", self.number))
    }

    /// The name of the scheduler.
    pub fn scheduler(&self) -> String {
        self.old.keys().find(|name| name.starts_with("scheduler")).expect("a scheduler").clone()
    }

    /// The command line with which the old release has started a daemon.
    pub fn command_line(&self, name: &str) -> Vec<String> {
        self.old[name].command_line.clone()
    }

    /// Stops a daemon, and starts the current binary of the same name with this command line.
    pub fn replace(&mut self, name: &str, mut line: Vec<String>) {
        match self.upgraded.remove(name) {
            Some(process) => process.terminate(),
            None => terminate(&self.old[name].pid),
        }

        line[0] = bin_dir().join(Path::new(&line[0]).file_name().expect("a program")).to_string_lossy().into_owned();
        if let Some(index) = NODES.iter().position(|node| *node == name) {
            line.splice(..0, ["nsenter".to_owned(), format!("--net=/run/netns/mp{}n{index}", self.number)]);
        }

        let process = Process::start(Path::new(&line[0]), &line[1..], self.data().join(format!("{name}.log")));
        self.upgraded.insert(name.to_owned(), process);
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        for (name, process) in std::mem::take(&mut self.upgraded) {
            // Always print the logs: the test runner shows them only if the test fails.
            eprintln!("--- {name}\n{}", process.log_text());
        }
        let down = run(Command::new(bin_dir().join("minictl")).args(["down", &self.number]));
        assert!(down.is_ok() || std::thread::panicking(), "{down:?}");
    }
}

/// Terminates a daemon that is not a child of the test.
fn terminate(pid: &str) {
    run(Command::new("kill").args(["-TERM", pid])).expect("kill");
    until("the end of the old daemon", || match fs::read_to_string(format!("/proc/{pid}/status")) {
        Ok(status) if !(status.contains("(zombie)") && status.contains("Threads:\t1\n")) => Err(status),
        _ => Ok(()),
    });
}
