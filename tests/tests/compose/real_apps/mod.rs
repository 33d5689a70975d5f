//! Takes real apps with a separate database through their life, under writes: a move from Docker, a good and a bad
//! automatic update, a move to another node, and the loss of all machines. After each step, the app must have every
//! write that it has acknowledged.
//!
//! [`apps`] describes the apps, [`client`] writes and checks, and [`publisher`] has the images.

mod apps;
mod client;
mod publisher;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use minipod_tests::cluster::Cluster;
use minipod_tests::filebox::{Write, Writer};
use minipod_tests::netns::Netns;
use minipod_tests::separate_disks::Disks;
use minipod_tests::{docker, wait};

use self::apps::{GITEA, RealApp, WORDPRESS};
use self::client::Client;
use self::publisher::Publisher;
use super::machine::Network;
use super::unpacked;
use crate::manual::shell::Shell;

const PROJECTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/real_apps");
const PORT: u16 = 8080;
/// The number of the machine that replaces the cluster, and the last part of its address.
const NEW_MACHINE: u8 = 1;
/// How many writes the app must acknowledge between two steps.
const WRITES_PER_STEP: usize = 10;
/// A run may start three minutes after the tag has moved, and then needs two backups.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The file that a bad version leaves in its data, once it has done its damage.
const DAMAGE_MARKER: &str = "damaged-by-the-bad-version";

#[tokio::test(flavor = "multi_thread")]
async fn gitea_with_postgres_loses_no_acknowledged_write() {
    run_journey(&GITEA).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wordpress_with_mariadb_loses_no_acknowledged_write() {
    run_journey(&WORDPRESS).await;
}

async fn run_journey(app: &'static RealApp) {
    let mut cluster = Cluster::start(&[("node-a", "8Gi"), ("node-b", "8Gi")]).await;
    let project = Project::create(app, &mut cluster);
    let client = project.client_at(cluster.local.names().node_ip(0).into());

    let earlier = project.move_from_docker();
    let uploads = Uploads { writer: client.start_writer(), client, earlier };
    uploads.assert_complete("after the move from Docker");
    assert_eq!(project.version().as_deref(), Ok("old"));

    project.publisher.publish("new");
    project.until_updated();
    uploads.assert_complete("after the good update");

    // Otherwise a version that never gets healthy has six minutes.
    let patch = "{spec: {progressDeadlineSeconds: 60}}";
    project.run(&format!("minictl patch deployment app -n {} -p '{patch}'", project.name));
    project.publisher.publish("bad");
    project.until_damaged(&cluster);
    project.until_updated();
    uploads.assert_complete("after the bad update");
    project.run(&format!("minictl compose exec -T app test ! -e /data/{DAMAGE_MARKER}"));
    // A recovered app would try the bad version again.
    project.publisher.publish("new");

    project.run(&format!("minictl volume move --app -n {} --to node-b", project.name));
    let nodes = project.run(&format!("minictl get pods -n {} -o 'jsonpath={{..nodeName}}'", project.name));
    assert_eq!(nodes.trim(), "node-b node-b");
    uploads.assert_complete("after the move to another node");

    let backed_up = uploads.writes();
    project.shell.output_of(&format!("minictl backup create -n {}", project.name));
    uploads.assert_complete("after the backup");

    cluster.local.power_off("node-b").expect("turned off");
    cluster.local.stop().expect("taken down");
    drop(uploads);
    project.recover_on_a_new_machine(&backed_up);
}

/// The writes to an app, on minipod and before.
struct Uploads {
    client: Client,
    writer: Writer,
    earlier: Vec<Write>,
}

impl Uploads {
    fn writes(&self) -> Vec<Write> {
        [self.earlier.clone(), self.writer.writes()].concat()
    }

    /// Waits until the app accepts writes, and checks all of them.
    #[track_caller]
    fn assert_complete(&self, moment: &str) {
        self.writer.until_acknowledged(WRITES_PER_STEP);
        self.client.assert_has(&self.writes(), moment);
    }
}

/// An app's Compose project on `node-a`, whose owner backs it up to that node.
struct Project {
    app: &'static RealApp,
    /// Unique in the machine's Docker.
    name: String,
    directory: PathBuf,
    /// The command of Docker Compose.
    docker_compose: String,
    shell: Shell,
    publisher: Publisher,
    disks: Disks,
}

impl Project {
    fn create(app: &'static RealApp, cluster: &mut Cluster) -> Project {
        let disks = Disks::separate(cluster);
        let publisher = Publisher::start(app);
        for node in 0..cluster.local.options().nodes.len() {
            publisher.serve_in(&Netns::named(&cluster.local.names().netns(node)));
        }

        let name = format!("{}{}", app.name, std::process::id());
        let directory = disks.root().join(&name);
        let shell = Shell::new(cluster);
        shell.output_of(&format!(
            "set -e; cp -r {PROJECTS}/{} {}; mkdir backups
            minictl backup destination nas --directory node-a:$PWD/backups
            minictl backup password --cluster >password.txt",
            app.name,
            directory.display()
        ));

        let variables = format!("REGISTRY={}\nPASSWORD=sesame\nNOTE=first\n", publisher.host());
        disks.write("node-a", &format!("{name}/.env"), &variables);
        let docker_compose =
            format!("{} -f compose.yaml -f {PROJECTS}/isolated.yaml", docker::compose_program().display());

        let project = Project { app, name, directory, docker_compose, shell, publisher, disks };
        for data in app.data_directories {
            project.run(&format!("install -d -o 65534 -g 65534 {data}"));
        }
        project
    }

    /// Runs a script in the project's directory.
    fn try_run(&self, script: &str) -> Result<String, String> {
        self.shell.run(&format!("set -e; cd {}; {script}", self.directory.display()))
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|failure| panic!("{failure}"))
    }

    fn client_at(&self, address: IpAddr) -> Client {
        Client { app: self.app, netns: Netns::of_process(std::process::id()), address: (address, PORT).into() }
    }

    /// Sets the app up under Docker, and moves it as docs/guides/from-docker.md says. Returns the writes under Docker.
    fn move_from_docker(&self) -> Vec<Write> {
        let Project { docker_compose, name, .. } = self;
        self.run(&format!("{docker_compose} up --detach --wait; {docker_compose} exec -T app sh /config/set-up.sh"));

        let template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = self.run(&format!("docker inspect --format '{template}' {name}-app-1"));
        let writer = self.client_at(address.trim().parse().expect("an address")).start_writer();
        writer.until_acknowledged(WRITES_PER_STEP);

        self.run(&format!("{docker_compose} stop"));
        let writes = writer.stop();
        self.run("minictl compose up --import-volumes");
        writes
    }

    /// The version of the app's image that runs.
    fn version(&self) -> Result<String, String> {
        self.try_run("minictl compose exec -T app cat /version")
    }

    /// Waits until the version `new` runs.
    fn until_updated(&self) {
        wait_for_update("the version `new`", || match self.version()? {
            version if version == "new" => Ok(()),
            version => Err(version),
        });
    }

    /// Waits until the bad version has done its damage. minipod keeps the damaged data, so this cannot miss it.
    fn until_damaged(&self, cluster: &Cluster) {
        let volumes = cluster.local.names().node_data_dir(0).join("claims");
        let find = format!("find {} {} -name {DAMAGE_MARKER} | grep .", self.disks.root().display(), volumes.display());

        wait_for_update("the damage", || self.try_run(&find));
    }

    /// The machine gets only the backups and their password. The owner then edits the project.
    fn recover_on_a_new_machine(&self, backed_up: &[Write]) {
        let downloads = unpacked::downloads();
        let network = Network::new(downloads.path());
        let machine = unpacked::installed(&network, "new", NEW_MACHINE);
        let netns = Netns::of_process(machine.pid().expect("it runs"));
        self.publisher.serve_in(&netns);
        self.shell.output_of(&format!("cp -a backups password.txt {}", machine.path("/mnt").display()));

        machine.run("minictl backup recover --directory /mnt/backups --password-file /mnt/password.txt --yes");

        let client = Client { app: self.app, netns, address: (Ipv4Addr::new(10, 0, 0, NEW_MACHINE), PORT).into() };
        let uploads = Uploads { writer: client.start_writer(), client, earlier: backed_up.to_vec() };
        uploads.assert_complete("after the recovery");

        let seen = machine.run(&format!(
            "cd {}; sed -i s/NOTE=first/NOTE=second/ .env; minictl compose up >&2
             minictl compose exec -T app sh -c 'echo $NOTE $(cat /version)'",
            self.directory.display()
        ));
        assert_eq!(seen, "second new\n");
        uploads.assert_complete("after an edit on the new machine");
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        let Project { docker_compose, name, .. } = self;
        if std::thread::panicking() {
            let script = format!(
                "export MINIPOD_ENGINE=none; for words in 'get pods -o wide' 'get events' 'why deployment/app' \
                 'logs deployment/app --tail=20' 'logs deployment/db --tail=20'; do
                    timeout 10 minictl -n {name} $words 2>&1
                 done"
            );
            eprintln!("{}", self.shell.run(&script).unwrap_or_else(|failure| failure));
        }

        let down = format!("{docker_compose} down --volumes --rmi all --timeout 1");
        let _ = self.try_run(&down);
    }
}

/// Polls once a second, because each attempt starts a process.
fn wait_for_update<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) {
    wait::at_most(UPDATE_TIMEOUT, what, || {
        std::thread::sleep(Duration::from_secs(1));
        attempt()
    });
}
