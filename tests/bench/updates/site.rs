//! The reference app on one side of the `updates` benchmark, and the commands that change it.
//!
//! The commands are shell functions in `app/compose.sh` and `app/manifests.sh`. Each waits until the tool is done:
//!
//! - `start` deploys the app.
//! - `update PART VERSION` rolls out a version of `app/common/version.py`, and fails if the tool rejects it.
//! - `undo` returns `web` to its previous version.
//! - `allow_in_place` lets minipod replace single containers of the proxy's pod.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};

use minipod_tests::cluster::{Cluster, bin_dir, image, text};
use minipod_tests::filebox::IMAGES;

use super::BACKEND_NODE_PORT;
use crate::print_measurement;

const APP_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/updates/app");
const EXAMPLE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/examples/filebox");
/// Longer than any verdict on a rollout takes.
const TIMEOUT_S: &str = "600";
/// The exit code of `timeout` when its time is up.
const TIMED_OUT: i32 = 124;

/// The version with which both parts start.
pub const GOOD: &str = "good";

/// A part of the app that has versions.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    /// The HTTP front end. It shares its network with nginx and an idle container.
    Web,
    /// The gRPC server, which has a volume.
    Backend,
}

pub struct Site {
    /// Where the app serves HTTP.
    pub web: SocketAddr,
    /// The published port of the back end.
    pub backend: SocketAddr,
    /// The name of the side, with which its keys begin.
    side: &'static str,
    /// The file with the shell functions.
    functions: &'static str,
    variables: BTreeMap<&'static str, String>,
    cleanup: Option<&'static str>,
}

impl Site {
    /// `publish_at` precedes the port numbers of `web` and `backend` in the Compose file.
    pub fn compose(side: &'static str, tool: &str, publish_at: &str, web: SocketAddr, backend: SocketAddr) -> Site {
        let mut site = Site::new(side, "compose.sh", tool, web, backend);
        site.set("EXAMPLE", EXAMPLE_DIR);
        site.set("PUBLISH_AT", publish_at);
        site.set("WEB_PORT", &web.port().to_string());
        site.set("BACKEND_PORT", &backend.port().to_string());
        site.set("WEB_VERSION", GOOD);
        site.set("BACKEND_VERSION", GOOD);
        site
    }

    pub fn manifests(side: &'static str, tool: &str, node: Ipv4Addr, web_port: u16) -> Site {
        Site::new(side, "manifests.sh", tool, (node, web_port).into(), (node, BACKEND_NODE_PORT).into())
    }

    fn new(side: &'static str, functions: &'static str, tool: &str, web: SocketAddr, backend: SocketAddr) -> Site {
        let variables = [("SIDE", side.to_owned()), ("TOOL", tool.to_owned())].into();
        Site { web, backend, side, functions, variables, cleanup: None }
    }

    /// Sets an environment variable for all later scripts.
    pub fn set(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    /// Registers a script that also runs after a panic.
    pub fn on_drop(&mut self, script: &'static str) {
        self.cleanup = Some(script);
    }

    /// Points minictl at the cluster, and loads the app's images.
    pub fn use_cluster(&mut self, cluster: &Cluster) -> Result<(), String> {
        self.set("PATH", &format!("{}:/usr/bin:/bin", bin_dir().display()));
        self.set("MINIPOD_SERVER", cluster.local.server());
        self.set("MINIPOD_ENGINE", "none");
        IMAGES.iter().try_for_each(|name| self.run(&format!("minictl image load '{}'", image(name).display())))
    }

    pub fn update(&mut self, part: Part, version: &str) -> Result<(), String> {
        let (name, variable) = match part {
            Part::Web => ("web", "WEB_VERSION"),
            Part::Backend => ("backend", "BACKEND_VERSION"),
        };
        self.set(variable, version);
        self.run(&format!("update {name} {version}"))
    }

    /// Returns `web` to [`GOOD`], which must be its previous version.
    pub fn undo(&mut self) -> Result<(), String> {
        self.set("WEB_VERSION", GOOD);
        self.run("undo")
    }

    /// Runs a script that may call the shell functions. Panics if it hangs, so that this never counts as a rejection.
    pub fn run(&self, script: &str) -> Result<(), String> {
        let mut shell = Command::new("timeout");
        shell.args([TIMEOUT_S, "sh", "-ec", &format!("exec 2>&1; . ./{}; {script}", self.functions)]);
        shell.current_dir(APP_DIR).envs(&self.variables).stdin(Stdio::null());

        let output = shell.output().map_err(|error| format!("start a shell: {error}"))?;
        let transcript = format!("$ {script}\n{}", text(&output.stdout));
        assert_ne!(output.status.code(), Some(TIMED_OUT), "no result after {TIMEOUT_S} s: {transcript}");
        if output.status.success() { Ok(()) } else { Err(transcript) }
    }

    pub fn print(&self, key: &str, value: f64) {
        print_measurement(&format!("{}_{key}", self.side), value);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(script) = self.cleanup
            && let Err(error) = self.run(script)
        {
            eprintln!("{error}");
        }
    }
}
