//! Tests workloads and Services while API servers and a node die. The pods leave their own evidence in files on the
//! host, so the test need not trust minipod's reports.

use std::path::Path;
use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Query;
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource, manifest};
use minipod_tests::cluster::{Cluster, bin_dir, text};
use minipod_tests::{kernel, wait};

const PARTS: usize = 12;
const SERVERS: usize = 3;

fn manifests(dir: &Path) -> String {
    let workload = |kind: &str, name: &str, fields: &str, pod: &str, script: &str| {
        let (group, selector) = if kind == "Job" {
            ("batch", String::new())
        } else {
            ("apps", format!("selector: {{matchLabels: {{app: {name}}}}},"))
        };
        format!(
            "apiVersion: {group}/v1\nkind: {kind}\nmetadata: {{name: {name}, namespace: default}}\n\
             spec: {{{selector} {fields}, template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{pod},\n  \
             volumes: [{{name: v, hostPath: {{path: {}}}}}], containers: [{{name: c, image: minipod.local/busybox, \
             imagePullPolicy: Never, volumeMounts: [{{name: v, mountPath: /v}}], command: [sh, -c, 'trap exit TERM; {script}']}}]}}}}}}\n---\n",
            dir.display()
        )
    };

    let spread = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}}]";
    let indexed = format!("completions: {PARTS}, parallelism: 2, completionMode: Indexed");
    [
        workload("Deployment", "web", "replicas: 6, minReadySeconds: 1", spread, "hostname >/tmp/index.html; httpd -f -p 80 -h /tmp & wait"),
        workload("StatefulSet", "db", "replicas: 1", "nodeName: c", "echo start >>/v/db; sleep 1000 & wait"),
        workload("StatefulSet", "client", "replicas: 1", "nodeName: a", "while true; do timeout 25 wget -qO- web >>/v/answers 2>&1 || echo FAILED >>/v/answers; sleep 0.1; done"),
        workload("Job", "parts", &indexed, "restartPolicy: Never", "echo $JOB_COMPLETION_INDEX >>/v/parts; sleep 1"),
        "apiVersion: v1\nkind: Service\nmetadata: {name: web, namespace: default}\nspec: {selector: {app: web}, ports: [{port: 80}]}".to_owned(),
    ]
    .concat()
}

async fn pods(cluster: &Cluster, app: &str) -> Vec<Pod> {
    let query = Query::all().with_labels(format!("app={app}"));
    wait::until("a list of pods", || cluster.client().list::<Pod>(&query)).await.items
}

/// Gives the Deployment a new template.
async fn update(cluster: &Cluster, version: &str) {
    let patch = format!(r#"{{"spec":{{"template":{{"metadata":{{"labels":{{"version":"{version}"}}}}}}}}}}"#);
    wait::until("the update", || cluster.client().patch_object(Kind::Deployment, "default", "web", &patch)).await;
}

/// Waits until the Deployment has exactly its six pods, all of this version and ready.
async fn until_updated(cluster: &Cluster, version: &str) -> Vec<Pod> {
    wait::until("the end of the update", async || {
        let pods = pods(cluster, "web").await;
        let is_new = |pod: &&Pod| {
            pod.meta().labels.get("version").is_some_and(|its| its == version) && pod.condition_true("Ready")
        };
        let new = pods.iter().filter(is_new).count();
        if new == 6 && pods.len() == 6 {
            Ok(pods)
        } else {
            Err(format!("{new} of {} pods are new and ready", pods.len()))
        }
    })
    .await
}

/// Checks that the client gets a response to each request that it starts during `work`, and to 30 more.
async fn assert_served<T>(answers: &Path, when: &str, work: impl Future<Output = T>) -> T {
    let read = || std::fs::read_to_string(answers).expect("the answers");
    // The request that is under way began earlier. It writes at most two lines.
    let earlier = read().lines().count() + 2;
    let result = work.await;
    let wanted = read().lines().count() + 32;
    wait::until_true("30 answers", || read().lines().count() > wanted).await;

    let text = read();
    let lines = text.lines().enumerate().take(wanted).skip(earlier);
    let failed: Vec<_> = lines.filter(|(_, line)| !line.starts_with("web-")).collect();
    assert!(failed.is_empty(), "{when}: {failed:?}");
    result
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_survive_the_loss_of_api_servers_and_a_node() {
    let nodes = ["a", "b", "c"].map(|name| NodeOptions::with_memory(name, "1Gi")).into();
    let apiserver_flags = vec!["--node-grace=8s".to_owned()];
    let mut cluster =
        Cluster::start_with(Options { apiservers: SERVERS, apiserver_flags, ..Options::new(bin_dir(), nodes) }).await;
    let dir = tempfile::tempdir().expect("a directory");
    for object in manifest::parse(&manifests(dir.path())).unwrap_or_else(|problems| panic!("{problems}")) {
        cluster.client().create_object(object, false).await.expect("created");
    }
    let lines = |name: &str| {
        std::fs::read_to_string(dir.path().join(name))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };

    // One of the servers runs the controllers. Each dies in turn, in the middle of an update and of the Job.
    for server in 0..SERVERS {
        update(&cluster, &server.to_string()).await;
        cluster.local.daemon(&format!("apiserver-{server}")).expect("a server").kill();
        let before = lines("parts").len();
        wait::until_true("progress without that server", || lines("parts").len() > (before + 2).min(PARTS - 1)).await;
        cluster.local.restart(&format!("apiserver-{server}")).expect("started");
        cluster.store_leader().await;
    }
    let old = until_updated(&cluster, "2").await;
    let done = cluster.minictl(&["wait", "job/parts", "--for=condition=Complete", "--timeout=3m"]);
    assert!(done.status.success(), "{}", text(&done.stderr));
    let mut parts: Vec<usize> = lines("parts").iter().map(|part| part.parse().expect("an index")).collect();
    parts.sort_unstable();
    assert_eq!(parts, (0..PARTS).collect::<Vec<_>>(), "each part has run once");

    // A node dies during an update. Its Deployment pods are replaced, but not its StatefulSet pod. They stay endpoints
    // for a few seconds, and yet no new request is lost.
    assert!(old.iter().any(|pod| pod.node_name() == Some("c")), "{old:#?}");
    let db = pods(&cluster, "db").await.remove(0);
    update(&cluster, "last").await;
    cluster.local.power_off("c").expect("switched off");
    let new = assert_served(&dir.path().join("answers"), "while a node is lost", until_updated(&cluster, "last")).await;
    assert!(new.iter().all(|pod| pod.node_name() != Some("c")), "{new:#?}");
    assert_eq!((pods(&cluster, "db").await[0].uid(), lines("db").len()), (db.uid(), 1));

    // The agent restarts its DNS server if it dies.
    let lock = cluster.local.names().node_run_dir(0).join("dns.lock");
    let servers = || {
        let all = kernel::processes_with_argument(&lock.to_string_lossy()).into_iter();
        // Other tests' simulated machines use the same paths.
        all.filter(|process| process.inner_pid == process.pid).map(|process| process.pid).collect::<Vec<_>>()
    };
    let [killed] = servers()[..] else { panic!("DNS servers: {:?}", servers()) };
    kernel::kill(killed);
    wait::until_true("another DNS server", || servers().iter().any(|pid| *pid != killed)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    // The Service's DNS name and address keep working without an agent or an API server.
    cluster.local.daemons().for_each(|(_, daemon)| daemon.kill());
    assert_served(&dir.path().join("answers"), "without daemons", async {}).await;
    cluster.local.stop().expect("taken down");
}
