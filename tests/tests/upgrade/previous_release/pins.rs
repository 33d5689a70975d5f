//! A Compose project with registry images. Its pods must keep their pinned images, although a tag moves.

use std::net::Ipv4Addr;

use minipod_tests::app_registry::push_version;
use minipod_tests::netns::Netns;
use minipod_tests::registry::Registry;
use tempfile::TempDir;

use super::daemons::Daemons;
use super::evidence::POD_FIELDS;
use super::user::User;
use crate::support::{temporary, until};

const SERVICES: [&str; 2] = ["moved", "unmoved"];
const PORT: u16 = 5000;
const FILE: &str = r#"name: pulled
x-common: &common
  pull_policy: always
  command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]
  deploy: {update_config: {monitor: 1s}}
services:
  moved: {<<: *common, image: "127.0.0.1:5000/moved:latest"}
  unmoved: {<<: *common, image: "127.0.0.1:5000/unmoved:latest"}
"#;
const UNCHANGED: [(&str, &str); 3] = [("pods", POD_FIELDS), ("deployments", "{.spec}"), ("replicasets", "{.spec}")];

pub struct PulledProject<'a> {
    user: &'a User,
    directory: TempDir,
    /// A registry on each node's loopback, which an agent may use without TLS.
    registries: [(Netns, Registry); 2],
    /// The digest that both services run.
    digest: String,
}

impl<'a> PulledProject<'a> {
    pub fn start(user: &'a User, daemons: &Daemons) -> Self {
        let registries = [0, 1].map(|index| {
            let node = daemons.netns(index);
            let registry = node.within(|| Registry::at((Ipv4Addr::LOCALHOST, PORT).into()));
            (node, registry)
        });
        let mut project = PulledProject { user, directory: temporary(), registries, digest: String::new() };
        std::fs::write(project.directory.path().join("compose.yaml"), FILE).expect("written");

        for service in SERVICES {
            project.digest = project.push(service, "16");
        }
        user.minictl(&project.command("up"));
        project.push("moved", "17");
        project
    }

    pub fn state(&self) -> Vec<String> {
        self.user.state("pulled", &UNCHANGED)
    }

    pub fn await_pins(&self) {
        for service in SERVICES {
            until(&format!("the pin of {service}"), || {
                let history = self.user.minictl(&format!("rollout history deployment/{service} -n pulled -o json"));
                if history.contains(&self.digest) { Ok(()) } else { Err(history) }
            });
        }
    }

    pub fn up_again(&self) {
        self.user.minictl(&self.command("up unmoved"));
    }

    pub fn assert_only_up_follows_the_tag(&self) {
        self.user.minictl("delete pods --all -n pulled");
        assert_eq!(self.moved_version(), "16\n");

        self.user.minictl(&self.command("up"));
        assert_eq!(self.moved_version(), "17\n");
    }

    fn moved_version(&self) -> String {
        self.user.run(&["exec", "-n", "pulled", "deployment/moved", "--", "sh", "-c", "echo $VERSION"])
    }

    fn push(&self, service: &str, version: &str) -> String {
        let name = format!("{service}:latest");
        let [first, second] =
            self.registries.each_ref().map(|(node, registry)| node.within(|| push_version(registry, &name, version)));
        assert_eq!(first, second);
        first
    }

    fn command(&self, arguments: &str) -> String {
        format!("compose -f {}/compose.yaml {arguments}", self.directory.path().display())
    }
}
