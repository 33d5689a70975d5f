//! Tests with three API server processes, each with a replica of the embedded datastore. The replicas connect over TLS.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use minipod_proto::v1::{
    Object, StoreStatusRequest, object, objects_client::ObjectsClient, stores_client::StoresClient, watch_event,
};
use minipod_store::{certs, members::parse_members};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tonic::{Code, transport::Channel};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::support::{WAIT_TIMEOUT, create, eventually, free_port, get, list, pod, watch};

struct Member {
    name: &'static str,
    api: u16,
    child: Option<Child>,
}

/// The three servers. Dropping this value kills them, even if the test fails.
struct Servers {
    root: TempDir,
    peers: String,
    members: Vec<Member>,
}

impl Servers {
    fn start() -> Servers {
        let root = tempfile::tempdir().expect("a temporary directory");
        let members: Vec<Member> =
            ["a", "b", "c"].into_iter().map(|name| Member { name, api: free_port(), child: None }).collect();
        let peers: Vec<String> =
            members.iter().map(|member| format!("{}=https://127.0.0.1:{}", member.name, free_port())).collect();
        let peers = peers.join(",");
        certs::generate(&root.path().join("certs"), &parse_members(&peers).expect("members"), 1).expect("certificates");

        let mut servers = Servers { root, peers, members };
        (0..3).for_each(|index| servers.run(index));
        servers
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn run(&mut self, index: usize) {
        let name = self.members[index].name;
        let api = self.members[index].api;
        let log = std::fs::File::options().create(true).append(true).open(self.file(&format!("{name}.log")));
        let child = Command::new(env!("CARGO_BIN_EXE_minipod-apiserver"))
            .env_clear()
            .args(["--store=embedded", "--name", name, "--peers", &self.peers, &format!("--listen=127.0.0.1:{api}")])
            .arg("--data-dir")
            .arg(self.file(name))
            .arg("--peer-cert-file")
            .arg(self.file(&format!("certs/{name}.pem")))
            .arg("--peer-key-file")
            .arg(self.file(&format!("certs/{name}-key.pem")))
            .arg("--peer-trusted-ca-file")
            .arg(self.file("certs/ca.pem"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("the log file"))
            .spawn();
        self.members[index].child = Some(child.expect("the binary runs"));
    }

    fn kill(&mut self, index: usize) {
        let mut child = self.members[index].child.take().expect("it runs");
        child.kill().expect("killed");
        child.wait().expect("ended");
    }

    /// Sends SIGTERM and waits until the process has exited.
    async fn terminate(&mut self, index: usize) {
        let mut child = self.members[index].child.take().expect("it runs");
        let kill_status = Command::new("kill").args(["-TERM", &child.id().to_string()]).status().expect("kill runs");
        assert!(kill_status.success());

        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(status) = child.try_wait().expect("it is ours") {
                assert!(status.success(), "{status}");
                return;
            }
            if Instant::now() > deadline {
                let _ = child.kill();
                panic!("{} does not end", self.members[index].name);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn objects(&self, index: usize) -> ObjectsClient<Channel> {
        let url = format!("http://127.0.0.1:{}", self.members[index].api);
        ObjectsClient::new(Channel::from_shared(url).expect("an address").connect_lazy())
    }

    /// Creates a pod through one server. Repeats the request while the server is unavailable or times out.
    async fn create(&self, index: usize, name: &str) {
        let client = self.objects(index);
        eventually(&format!("{name} is created"), || {
            let mut client = client.clone();
            async move {
                match client.create(create(pod(name, "1m", "1Mi"))).await {
                    Ok(_) => Ok(()),
                    // An earlier attempt succeeded, although its response was lost.
                    Err(status) if status.code() == Code::AlreadyExists => Ok(()),
                    Err(status) if [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code()) => {
                        Err(status.to_string())
                    }
                    Err(status) => panic!("create {name}: not to be tried again: {status}"),
                }
            }
        })
        .await;
    }

    /// Waits until a server's health check returns `expected`. Clients use this check to switch away from a server that
    /// cannot serve.
    async fn until_health_is(&self, index: usize, expected: ServingStatus) {
        let url = format!("http://127.0.0.1:{}", self.members[index].api);
        let client = HealthClient::new(Channel::from_shared(url).expect("an address").connect_lazy());
        eventually(&format!("its health is {expected:?}"), || {
            let mut client = client.clone();
            async move {
                let response =
                    client.check(HealthCheckRequest::default()).await.map_err(|status| status.to_string())?;
                let status = response.into_inner().status();
                if status == expected { Ok(()) } else { Err(format!("{status:?}")) }
            }
        })
        .await;
    }

    /// Waits until a server lists exactly these pods.
    async fn lists(&self, index: usize, pods: &BTreeSet<String>) {
        let client = self.objects(index);
        eventually("all acknowledged pods are listed", || {
            let mut client = client.clone();
            async move {
                let response = client.list(list("Pod")).await.map_err(|status| status.to_string())?.into_inner();
                let names: BTreeSet<String> = response.items.iter().filter_map(name_of).collect();
                if names == *pods { Ok(()) } else { Err(format!("{names:?}")) }
            }
        })
        .await;
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for child in self.members.iter_mut().filter_map(|member| member.child.as_mut()) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn name_of(object: &Object) -> Option<String> {
    let Some(object::Kind::Pod(pod)) = &object.kind else { return None };
    pod.metadata.as_ref().map(|meta| meta.name.clone())
}

/// Watches all pods from a revision on and sends the name of each added pod. When a stream closes, it resumes on the
/// next server.
async fn follow(clients: Vec<ObjectsClient<Channel>>, mut revision: i64, added: mpsc::UnboundedSender<String>) {
    for mut client in clients.into_iter().cycle() {
        // An error means that this server is down or not yet up to date. Try the next one from the same revision.
        if let Ok(response) = client.watch(watch("Pod", revision)).await {
            let mut stream = response.into_inner();
            while let Ok(Some(event)) = stream.message().await {
                revision = revision.max(event.revision);
                let name = event.object.as_ref().and_then(name_of);
                if event.r#type() == watch_event::Type::Added
                    && let Some(name) = name
                    && added.send(name).is_err()
                {
                    return;
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_server_may_die_and_nothing_acknowledged_is_lost() {
    let mut servers = Servers::start();
    for index in 0..3 {
        let client = servers.objects(index);
        eventually("the default namespace is there", || {
            let mut client = client.clone();
            async move { client.get(get("Namespace", "", "default")).await.map_err(|status| status.to_string()) }
        })
        .await;
    }
    // No node is connected, so the servers can learn each other's addresses only from the datastore's member list.
    for member in &servers.members {
        let url = format!("http://127.0.0.1:{}", member.api);
        let mut stores = StoresClient::new(Channel::from_shared(url).expect("an address").connect_lazy());
        let store_status = stores.status(StoreStatusRequest {}).await.expect("answered").into_inner();
        let living = store_status.members.iter().filter(|member| member.status.is_some() && member.problem.is_empty());
        assert_eq!(living.count(), 3, "{:?}", store_status.members);
    }
    servers.create(0, "first").await;
    let mut pods: BTreeSet<String> = ["first".to_owned()].into();
    servers.lists(1, &pods).await;
    let from = servers.objects(1).list(list("Pod")).await.expect("listed").into_inner().revision;
    let (sender, mut added_names) = mpsc::unbounded_channel();
    let watcher = tokio::spawn(follow((0..3).map(|index| servers.objects(index)).collect(), from, sender));

    // Kill each server once, so that the datastore's leader is killed too. The other servers must accept writes in the
    // meantime, and the restarted server must have these writes.
    for dead in 0..3 {
        servers.kill(dead);
        for number in 0..6 {
            let name = format!("killed-{dead}-{number}");
            servers.create((dead + 1 + number % 2) % 3, &name).await;
            pods.insert(name);
        }
        servers.run(dead);
        servers.lists(dead, &pods).await;
    }
    // A rolling restart with SIGTERM. Writes must keep working on the other servers.
    for ended in 0..3 {
        servers.terminate(ended).await;
        for number in 0..6 {
            let name = format!("restarted-{ended}-{number}");
            servers.create((ended + 1 + number % 2) % 3, &name).await;
            pods.insert(name);
        }
        servers.run(ended);
        servers.lists(ended, &pods).await;
    }
    for index in 0..3 {
        servers.lists(index, &pods).await;
    }

    let mut seen: BTreeSet<String> = ["first".to_owned()].into();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while seen != pods {
        let left = deadline.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, added_names.recv()).await {
            Ok(Some(name)) => _ = seen.insert(name),
            _ => panic!("the watch has a gap: {:?} were never told", pods.difference(&seen).collect::<Vec<_>>()),
        }
    }
    watcher.abort();

    // A server without quorum must report that it does not serve, even when nothing is written.
    servers.until_health_is(0, ServingStatus::Serving).await;
    servers.kill(1);
    servers.kill(2);
    servers.until_health_is(0, ServingStatus::NotServing).await;
    servers.run(1);
    servers.until_health_is(0, ServingStatus::Serving).await;
}
