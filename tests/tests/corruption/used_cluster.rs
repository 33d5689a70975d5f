//! A cluster that has used the features that store files, and what it must still serve after each round.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use minictl_machine::local::{LocalCluster, Options};
use minipod_client::Query;
use minipod_identity::cluster_keys::{CA_CERTIFICATE, CA_KEY, SECRETS_KEYS, TOKEN_KEY};
use minipod_proto::Resource;
use minipod_proto::v1::scrub_request::{Action, Daemon};
use minipod_proto::v1::{DiskDamage, Node};
use minipod_tests::alert_receiver::AlertReceiver;
use minipod_tests::cluster::{Cluster, image, pod};
use minipod_tests::databases::now_ms;
use minipod_tests::standby_disks::{disk_file, live_disk_file};
use minipod_tests::wait;

use super::kinds::{DATASTORE, FileKind, FilesByKind, walk};
use crate::volume_data::claims::{VolumePod, claim, claim_manifest, options, standby_class, until_standby_has};
use crate::volume_data::repository::Destination;
use crate::volume_data::user::{User, assert_has, both};

const NODES: [&str; 2] = ["node-a", "node-b"];
const SERVER: &str = "apiserver";
const KEY_FILES: [(&str, &str); 4] =
    [("ca-cert", CA_CERTIFICATE), ("ca-key", CA_KEY), ("secrets-key", SECRETS_KEYS), ("token-key", TOKEN_KEY)];

/// The line that fills the file on the standby volume.
pub const VOLUME_LINE: &str = "PRECIOUS";
/// Prints a checksum of the image's files, and a variable of its configuration. A pod may change the files left out.
const IMAGE_CHECKSUM: &str = "find / -xdev -type f | grep -vxE '/etc/(hosts|hostname|resolv.conf)|/dev/.*' | sort \
    | xargs md5sum | md5sum; echo $PATH";

const APPS: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: sesame}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: app}, spec: {selector: {matchLabels: {app: app}}, template: {
  metadata: {labels: {app: app}},
  spec: {
    containers: [{name: app, image: minipod.local/busybox, imagePullPolicy: IfNotPresent,
      command: [sh, -c, 'trap exit TERM; echo started; sleep infinity & wait'],
      volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret}]}],
    volumes: [{name: data, persistentVolumeClaim: {claimName: files}}, {name: secret, secret: {secretName: login}}]}}}}";

/// The role of each disk image of the standby volume.
pub type VolumeRoles = BTreeMap<PathBuf, &'static str>;

/// What must never change.
#[derive(Debug, Default, PartialEq)]
struct LastingState {
    keys: Vec<String>,
    /// Each node's uid and pod CIDR.
    nodes: Vec<(String, String)>,
    wireguard_keys: Vec<String>,
    image: String,
    /// The standby volume and the Secret.
    mounts: String,
    plain_volume: String,
}

pub struct UsedCluster {
    cluster: Cluster,
    pub admin: User,
    app: VolumePod,
    plain: VolumePod,
    backups: Destination,
    _alerts: AlertReceiver,
    expected: LastingState,
    /// The number in the last acknowledged write. `None` after a restore, which may lose it.
    last_write: Option<u64>,
}

impl UsedCluster {
    pub async fn start() -> UsedCluster {
        // No failover starts while the machines are off.
        let apiserver_flags = vec!["--node-grace=1h".to_owned()];
        let local = LocalCluster::start(Options { apiserver_flags, ..options(&NODES) }).await.expect("a cluster");
        let mut cluster = Cluster { local };
        move_keys_as_in_installation(&mut cluster.local);

        let admin = User::admin(&cluster);
        until_agents_respond(cluster.client()).await;
        admin.ok(&format!("image load {}", image("busybox").display()));
        admin.apply(&[&standby_class("Manual"), &claim_manifest("files", "standby"), APPS].join("\n---\n"));

        let plain = VolumePod::deployment(&cluster, &admin, "plain").await;
        plain.write(&cluster, "kept").await;
        let app = VolumePod::of(&cluster, &admin, "app").await;
        app.shell(&cluster, &format!("yes {VOLUME_LINE} | head -c 200000 >/data/file; sync")).await;
        until_standby_has(&cluster, "files", now_ms()).await;

        let alerts = AlertReceiver::start().await;
        let added = cluster.minictl(&["alerts", "add", "hook", &alerts.url(), "--format=alertmanager"]);
        assert!(added.status.success(), "{}", both(&added));

        let backups = Destination::create(&admin, NODES[1]);
        admin.ok("backup create --cluster");

        let expected = LastingState::default();
        let mut used = UsedCluster { cluster, admin, app, plain, backups, _alerts: alerts, expected, last_write: None };
        used.expected = used.lasting_state().await;
        used.take_snapshot().await;
        used.assert_intact().await;
        used
    }

    fn server_dir(&self) -> PathBuf {
        self.cluster.local.names().data().join("store")
    }

    /// Makes the API server save a scheduled snapshot of everything so far.
    pub async fn take_snapshot(&mut self) {
        let dir = self.server_dir().join("snapshots");
        self.cluster.local.daemon(SERVER).expect("the server").launch().set_flag("snapshot-every", Some("1h"));
        self.power_off();

        let _ = fs::remove_dir_all(&dir);
        self.boot().await.expect("an undamaged cluster starts");
        wait::until_true("a snapshot", || fs::read_dir(&dir).is_ok_and(|files| files.count() >= 2)).await;
    }

    /// Makes an acknowledged write.
    pub fn write_more(&mut self) {
        let number = now_ms();
        self.admin
            .apply(&format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: last}}, data: {{n: '{number}'}}}}"));
        self.last_write = Some(number);
    }

    pub fn forget_writes_since_snapshot(&mut self) {
        self.last_write = None;
    }

    pub async fn volume_roles(&self) -> VolumeRoles {
        until_standby_has(&self.cluster, "files", now_ms()).await;
        let claim = claim(&self.cluster, "files").await;

        let standby_index = usize::from(claim.node() == Some(NODES[0]));
        let copy = disk_file(&self.cluster.local.names().node_data_dir(standby_index), &claim);
        VolumeRoles::from([(live_disk_file(&claim), "volume"), (copy, "standby copy")])
    }

    pub async fn files(&self) -> FilesByKind {
        self.files_with(&self.volume_roles().await)
    }

    pub fn files_with(&self, roles: &VolumeRoles) -> FilesByKind {
        let mut files = FilesByKind::new();
        walk(&self.server_dir(), "server", &mut files);
        walk(&self.backups.path(), "backups", &mut files);
        // The repositories of all namespaces have the same kinds of files.
        files.retain(|kind, _| !kind.name.starts_with("backups/namespaces/kube-"));
        for index in 0..NODES.len() {
            walk(&self.cluster.local.names().node_data_dir(index), "node", &mut files);
        }

        // The paths of a volume and its copy look alike.
        files.retain(|_, paths| !paths.iter().any(|path| roles.contains_key(path)));
        for (path, role) in roles {
            let kind = FileKind { part: DATASTORE.to_owned(), name: format!("node/claims/.disks/*.img ({role})") };
            files.insert(kind, vec![path.clone()]);
        }

        for paths in files.values_mut() {
            paths.sort();
        }
        files
    }

    pub fn power_off(&mut self) {
        self.cluster.local.daemon(SERVER).expect("the server").kill();
        for node in NODES {
            self.cluster.local.power_off(node).expect("the node is off");
        }
    }

    /// Starts the daemons that do not run, and waits until all respond. The error is the message of one that exits.
    pub async fn boot(&mut self) -> Result<(), String> {
        for name in [SERVER, NODES[0], NODES[1]] {
            if self.cluster.local.daemon(name).expect("a daemon").ended().is_some() {
                self.cluster.local.restart(name).expect("started");
            }
        }

        let client = self.cluster.client().clone();
        let exit = async {
            loop {
                for (_, daemon) in self.cluster.local.daemons() {
                    if daemon.ended().is_some() {
                        return exit_message(daemon.log());
                    }
                }
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            message = exit => Err(message),
            () = until_agents_respond(&client) => Ok(()),
        }
    }

    /// Runs `minictl scrub`, and returns all findings. Every file must have been checked.
    pub async fn scrub(&self) -> Vec<DiskDamage> {
        let output = self.admin.run("scrub");
        let client = self.cluster.client();
        let servers = client.scrub_servers().await.expect("the API servers").into_iter().map(Daemon::Server);

        let mut findings = Vec::new();
        for daemon in servers.chain(NODES.map(|node| Daemon::Node(node.to_owned()))) {
            let status = client.scrub(&daemon, Action::Status).await.expect("a status");
            assert!(status.areas.iter().all(|area| area.failure.is_none()), "{}", both(&output));
            findings.extend(status.findings);
        }

        let is_clean = findings.iter().all(|finding| finding.is_repaired);
        assert_eq!(output.status.success(), is_clean, "{}", both(&output));
        findings
    }

    pub async fn until_problem_names(&self, path: &str) {
        self.cluster.until_output_has(&["problems"], path).await;
    }

    /// Checks that a backup can be restored, if need be after the advised command, and returns the outcome.
    pub async fn verify_backups(&mut self) -> &'static str {
        let verified = self.admin.run("backup verify --cluster");
        if !verified.status.success() {
            let advice = "backup create --to default --cluster";
            assert_has(&both(&verified), &[advice]);
            self.admin.ok(advice);

            // restic cannot find the latest backup while an earlier one is damaged.
            self.admin.ok("backup restore latest --claim plain --overwrite");
            assert_eq!(self.lasting_state().await, self.expected);

            // An older snapshot would refer to the directory that the restore has replaced.
            self.take_snapshot().await;
            return "reported";
        }

        let target = tempfile::tempdir().expect("a directory");
        let repository = self.backups.repository("namespaces/default", &self.admin.ok("backup password"));
        repository.ok(&["restore", "latest", "--path=/claims/plain", "--target", &target.path().to_string_lossy()]);
        assert_eq!(fs::read_to_string(target.path().join("claims/plain/note")).expect("the file"), "kept\n");
        "no effect"
    }

    /// Waits until a node has reported a new WireGuard key, and expects that one from now on.
    pub async fn accept_new_wireguard_key(&mut self) {
        self.expected.wireguard_keys = wait::until("a new WireGuard key", || async {
            let keys = self.lasting_state().await.wireguard_keys;
            if keys == self.expected.wireguard_keys { Err("the old keys") } else { Ok(keys) }
        })
        .await;
    }

    pub async fn assert_intact(&self) {
        assert_eq!(self.lasting_state().await, self.expected);
        futures_util::future::join_all(NODES.map(|node| self.assert_new_pod_works(node))).await;

        if let Some(number) = self.last_write {
            assert_eq!(self.admin.ok("get configmap last -o jsonpath={.data.n}"), number.to_string());
        }

        // The API server replaces a deleted kubeconfig within a minute.
        for name in ["admin.conf", "scheduler.conf"] {
            let user = self.admin.with_kubeconfig(&self.server_dir().join("pki").join(name));
            user.until_says("get nodes", &NODES).await;
        }
    }

    /// The deleted pod leaves a retained log for the next round.
    async fn assert_new_pod_works(&self, node: &str) {
        let name = format!("once-{node}");
        let mut once = pod(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeName: {node}, restartPolicy: Never, \
             containers: [{{name: once, image: minipod.local/busybox, imagePullPolicy: IfNotPresent}}]}}}}"
        ));
        once.spec_mut().containers[0].command = ["sh", "-c", IMAGE_CHECKSUM].map(str::to_owned).into();

        self.cluster.create(once).await;
        self.cluster.until_phase(&name, "Succeeded").await;
        assert_eq!(self.cluster.logs(&name, "once").await.expect("a log"), self.expected.image);
        self.cluster.delete(&name).await;
    }

    async fn lasting_state(&self) -> LastingState {
        let read_key = |name| fs::read_to_string(self.server_dir().join("pki").join(name)).unwrap_or_default();
        let nodes = self.cluster.client().list::<Node>(&Query::all()).await.expect("the nodes").items;

        LastingState {
            keys: KEY_FILES.iter().map(|(_, name)| read_key(name)).collect(),
            nodes: nodes.iter().map(|node| (node.meta().uid.clone(), node.spec().pod_cidr.clone())).collect(),
            wireguard_keys: nodes.iter().map(wireguard_key).collect(),
            image: self.run_in(&self.app, IMAGE_CHECKSUM).await,
            mounts: self.run_in(&self.app, "md5sum /data/file /secret/password").await,
            plain_volume: self.run_in(&self.plain, "cat /data/note").await,
        }
    }

    /// After a reboot, a pod's stored status says that it is ready before it runs again.
    async fn run_in(&self, app: &VolumePod, script: &str) -> String {
        wait::until(script, || async {
            let pod = app.running(&self.cluster).await;
            let output = self.cluster.exec(pod.name(), "app", &["sh", "-ec", script]).await;
            output.map_err(|error| format!("{error}\n{}", self.admin.logs()))
        })
        .await
    }
}

/// The text with which a daemon has exited. It follows the log records, and starts with the name of the binary.
fn exit_message(log: &Path) -> String {
    let log = format!("\n{}", fs::read_to_string(log).expect("the log"));
    let start = log.rfind("\nminipod-").unwrap_or_else(|| panic!("the daemon has exited without a message: {log}"));
    log[start..].trim().to_owned()
}

fn wireguard_key(node: &Node) -> String {
    node.status().network.as_ref().map(|network| network.public_key.clone()).unwrap_or_default()
}

async fn until_agents_respond(client: &minipod_client::Client) {
    for node in NODES {
        let daemon = Daemon::Node(node.to_owned());
        wait::until(&format!("the agent of {node}"), || client.scrub(&daemon, Action::Status)).await;
    }
}

/// A local cluster passes its keys and credentials by flags. An installed machine has them in its data directories.
fn move_keys_as_in_installation(local: &mut LocalCluster) {
    let data = local.names().data();
    let server = local.daemon(SERVER).expect("the server");
    server.kill();
    for (flag, name) in KEY_FILES {
        fs::copy(data.join("certs/cluster").join(name), data.join("store/pki").join(name)).expect("copied");
        server.launch().set_flag(flag, None);
    }
    local.restart(SERVER).expect("started");

    for (index, node) in NODES.into_iter().enumerate() {
        let installed = local.names().node_data_dir(index).join("node.conf");
        fs::copy(data.join(format!("agent-{index}.conf")), installed).expect("copied");
        local.daemon(node).expect("an agent").launch().set_flag("kubeconfig", None);
        local.restart(node).expect("started");
    }
}
