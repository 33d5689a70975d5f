//! Tests of the `minictl dashboard` dashboard against a fake API server. The browser tests are in `tests/tests/dashboard`. The
//! dashboard URL contains a single-use *key*, which is exchanged for a session token. A *team* is a user with access to
//! only one namespace.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_client::fake::Fake;
use minipod_proto::v1::{
    OpenPort, OpenPortList, Problem, ProblemList, RetainedContainer, RetainedPod, RetainedPodList,
};
use minipod_proto::{Kind, Resource, manifest};

use crate::apps::{Shop, problem};
use crate::support::{Running, WAIT_TIMEOUT, command, fake, minictl, running};

const NOBODY: u32 = 65_534;
const MARKUP: &str = "<img src=x>";
const ESCAPED: &str = "&lt;img src=x&gt;";
const APP: &str = "/app?namespace=default&kind=deployment&name=web";
const POD: &str = "/pod?namespace=default&name=web-1";

const SHOP: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: default}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: '<img src=x>', env: [{name: PASSWORD, value: hunter2}]}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: default
  labels: {app: web}
  ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: u, controller: true}]
spec:
  nodeName: node-a
  containers: [{name: main, image: a, args: [hunter2], env: [{name: PASSWORD, value: hunter2}]}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: default}
spec:
  rules:
    - host: shop.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
";

/// A running `minictl dashboard`.
struct RunningDashboard {
    process: Running,
    addresses: BufReader<ChildStdout>,
    port: u16,
    key: String,
}

impl RunningDashboard {
    fn start(fake: &Fake, variables: &[(&str, &str)]) -> RunningDashboard {
        RunningDashboard::start_with(fake, &["dashboard"], variables)
    }

    fn start_with(fake: &Fake, arguments: &[&str], variables: &[(&str, &str)]) -> RunningDashboard {
        let mut command = command(&fake.url(), arguments);
        command.envs(variables.iter().copied()).stdin(Stdio::piped()).stderr(Stdio::inherit());
        let mut process = Running(command.spawn().expect("minictl starts"));
        let addresses = BufReader::new(process.0.stdout.take().expect("piped"));
        let mut page = RunningDashboard { process, addresses, port: 0, key: String::new() };
        page.read_address();
        page
    }

    fn read_address(&mut self) {
        let mut line = String::new();
        self.addresses.read_line(&mut line).expect("a line");
        let parts = line.trim_end().strip_prefix("http://127.0.0.1:").and_then(|rest| rest.split_once("/#key="));
        let (port, key) = parts.unwrap_or_else(|| panic!("{line:?} is no address"));
        (self.port, self.key) = (port.parse().expect("a port"), key.to_owned());
    }

    /// Sends a request and returns the whole response. `headers` is a comma-separated list of header lines.
    fn send(&self, line: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).expect("the page listens");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
        let request = format!("{line} HTTP/1.1\r\n{}\r\n\r\n", headers.replace(", ", "\r\n"));
        stream.write_all(request.as_bytes()).expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        answer
    }

    fn get(&self, path: &str, secret: &str) -> String {
        self.send(&format!("GET {path}"), &format!("Host: 127.0.0.1:{}, Authorization: Bearer {secret}", self.port))
    }

    fn token(&self) -> String {
        let answer = self.get("/session", &self.key);
        assert_eq!(status(&answer), "200", "{answer}");
        answer.rsplit('\n').next().expect("a body").to_owned()
    }

    /// Refreshes a view until it has loaded and has these parts.
    fn until_shown(&self, token: &str, view: &str, parts: &[&str]) -> String {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let html = self.get(&format!("/view{view}"), token);
            if !html.contains("data-loading") && parts.iter().all(|part| html.contains(part)) {
                return html;
            }
            assert!(Instant::now() < deadline, "{view} lacks one of {parts:?}: {html}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap_or_default()
}

async fn shop() -> Fake {
    let fake = fake().await;
    for object in manifest::parse(SHOP).expect("a manifest") {
        fake.put(object);
    }
    fake
}

#[tokio::test]
async fn a_key_works_once_and_only_the_dashboard_itself_gets_data() {
    let fake = shop().await;
    let mut page = RunningDashboard::start(&fake, &[]);
    let shell = page.get(APP, "");
    for header in ["default-src 'none'", "frame-ancestors 'none'", "cache-control: no-store", "policy: no-referrer"] {
        assert!(shell.contains(header), "{header}: {shell}");
    }
    assert!(status(&shell) == "200" && !shell.contains("unsafe-") && !shell.contains("set-cookie"), "{shell}");
    for (path, secret) in
        [("/view/", ""), ("/count", ""), ("/view/", &page.key), ("/session", ""), ("/session", &page.key[1..])]
    {
        assert_eq!(status(&page.get(path, secret)), "401", "{path} with {secret:?}");
    }
    let foreign = format!("Host: rebound.example, Authorization: Bearer {}", page.key);
    assert_eq!(status(&page.send("GET /session", &foreign)), "403");
    assert_eq!(fake.calls("watch"), 0, "minictl reads nothing before a tab asks");

    let token = page.token();
    assert_eq!(status(&page.get("/session", &page.key)), "401");
    for (method, headers, expected) in [
        ("GET", "Host: localhost:1, Origin: http://localhost:1", "200"),
        ("GET", "Host: rebound.example", "403"),
        ("GET", "Host: localhost:1, Origin: http://localhost:2", "403"),
        ("GET", "Host: localhost:1, Sec-Fetch-Site: same-site", "403"),
        ("DELETE", "Host: localhost:1", "405"),
    ] {
        let answer = page.send(&format!("{method} /view/"), &format!("{headers}, Authorization: Bearer {token}"));
        assert_eq!((status(&answer), answer.contains("<main")), (expected, expected == "200"), "{headers}: {answer}");
        assert!(!answer.contains("access-control"), "{answer}");
    }
    page.process.0.stdin.as_ref().expect("piped").write_all(b"\n").expect("Enter");
    page.read_address();
    assert_eq!(status(&page.get("/view/", &page.token())), "200");

    let ran = minictl(&fake, &["dashboard", "--port", &page.port.to_string()]).await;
    assert!(ran.code == Some(1) && ran.stdout.is_empty() && ran.stderr.contains("another --port"), "{}", ran.stderr);
}

#[tokio::test]
async fn another_user_cannot_use_the_key_unless_that_user_has_run_sudo() {
    let fake = fake().await;
    for (variables, expected) in [(&[][..], "403"), (&[("SUDO_UID", "65534")][..], "200")] {
        let page = RunningDashboard::start(&fake, variables);
        let request =
            format!(r"GET /session HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n", page.key);
        let script = format!("exec 3<>/dev/tcp/127.0.0.1/{}; printf '{request}' >&3; cat <&3", page.port);
        let output = Command::new("bash").args(["-c", &script]).current_dir("/").uid(NOBODY).gid(NOBODY).output();
        let answer = String::from_utf8(output.expect("root can start bash as nobody").stdout).expect("text");
        assert_eq!(status(&answer), expected, "{answer}");
    }
}

#[tokio::test]
async fn the_views_are_read_only_and_escape_text() {
    let fake = shop().await;
    let [object_kind, namespace, name, cause] = ["Deployment", "default", "web", MARKUP].map(str::to_owned);
    let problems = vec![Problem { object_kind, namespace, name, cause, ..Problem::default() }];
    fake.put_problems(ProblemList { problems, ..ProblemList::default() });
    fake.log("default/web-1/main", &format!("said {MARKUP}\n"));
    let [namespace, name, uid, default_container] = ["default", "web-0", "u0", "main"].map(str::to_owned);
    let containers = vec![RetainedContainer { name: "main".into(), ..RetainedContainer::default() }];
    let workloads = vec!["Deployment/web".to_owned()];
    let gone = RetainedPod { namespace, name, uid, workloads, containers, default_container, ..RetainedPod::default() };
    fake.gone_pods(RetainedPodList { pods: vec![gone], ..RetainedPodList::default() });
    fake.log("default/u0/main", &format!("last said {MARKUP}\n"));
    let port = OpenPort { protocol: "TCP".into(), port: 5432, host_firewall: MARKUP.into(), ..OpenPort::default() };
    fake.put_open_ports(OpenPortList { ports: vec![port], ..OpenPortList::default() });

    let page = RunningDashboard::start(&fake, &[]);
    let token = page.token();
    for (view, parts) in [
        ("/", &["node-a", "web-1", "https://shop.example/", "5432/TCP", ESCAPED][..]),
        (APP, &["0 of 1 replicas are ready", "web-1", "web-0", "https://shop.example/", "Image of main", ESCAPED]),
        // The fake reports no resource usage, which affects only one section.
        (POD, &["pod default/web-1: Pending", "accepted", "said &lt;img", "could not read the use of CPU"]),
        ("/pod?namespace=default&name=web-0", &["deleted pod", "last said &lt;img"]),
        ("/app?namespace=default&kind=job&name=web", &["The cluster has no job default/web"]),
        ("/?namespace=%3Cimg%20src=x%3E", &["No such view"]),
    ] {
        let html = page.until_shown(&token, view, parts);
        assert!(!html.contains("<img") && !html.contains("hunter2"), "{view}: {html}");
    }

    fake.put(running("newcomer"));
    page.until_shown(&token, "/", &["newcomer"]);
    fake.break_streams();
    fake.remove(Kind::Pod, "default/newcomer");
    fake.put(running("successor"));
    assert!(!page.until_shown(&token, "/", &["successor"]).contains("newcomer"));

    let reading = "Objects/Get Objects/List Objects/Watch Identities/WhoAmI Problems/List Inspections/NodeUsage \
                   Inspections/PodUsage Inspections/PodTimeline Gateway/Explain Gateway/Traffic PodAccess/Logs \
                   PodAccess/FindDeletedPods PodAccess/DeletedPodLogs Network/ListOpenPorts Backups/ReportRecovery";
    let mut others = fake.called_paths();
    others.retain(|path| reading.split(' ').all(|call| *path != format!("/minipod.v1.{call}")));
    assert_eq!(Vec::from_iter(others), ["/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes/"]);
}

#[tokio::test]
async fn a_pending_route_problem_marks_its_site_its_app_and_the_title() {
    let fake = shop().await;
    let problem = Problem {
        kind: "RouteFailing".into(),
        severity: "critical".into(),
        object_kind: "Ingress".into(),
        namespace: "default".into(),
        name: "web".into(),
        remedy: "correct the port".into(),
        ..Problem::default()
    };
    fake.put_problems(ProblemList { pending: vec![problem], ..ProblemList::default() });
    let page = RunningDashboard::start(&fake, &[]);
    let token = page.token();

    let parts = [
        "data-count=\"(1 pending)\"",
        "correct the port",
        "failing\"><span>RouteFailing (pending)",
        "failing\"><span>0 of 1 ready",
        // The fake has no traffic history.
        "could not read the request history: ",
    ];
    for view in ["/", APP, "/?q=WEB"] {
        assert!(!page.until_shown(&token, view, &parts).contains("all-well"), "{view}");
    }
    page.until_shown(&token, &format!("{APP}&q=absent"), &["0 results"]);
    assert!(page.get("/count", &token).ends_with("\n(1 pending)"));
}

#[tokio::test]
async fn a_compose_project_has_its_line_its_services_and_its_folders() {
    let project = Shop::start().await;
    let problems = vec![problem(Kind::Deployment, "db")];
    project.fake.put_problems(ProblemList { problems, ..ProblemList::default() });
    let page = RunningDashboard::start(&project.fake, &[]);
    let token = page.token();

    let parts = [
        "<small>project</small>",
        "good\"><span>serving",
        "runs postgres:16@abc, web:2@abc",
        ">service db</a>",
        "./photos of service web",
        "volume rows of service db",
    ];
    assert!(!page.until_shown(&token, "/", &parts).contains(">project-paths<"));
    page.until_shown(
        &token,
        "/app?namespace=shop&kind=deployment&name=db",
        &["service of project shop", "volume rows"],
    );

    project.fake.remove(Kind::Pod, "shop/db-h-1");
    page.until_shown(&token, "/", &["warning\"><span>degraded (db: no pod)"]);
}

#[tokio::test]
async fn a_team_sees_its_namespace_and_learns_what_is_hidden() {
    let fake = shop().await;
    let mut foreign = running("foreign");
    foreign.meta_mut().namespace = "other".into();
    fake.put(foreign);
    fake.allow_only("default");
    fake.put_problems(ProblemList { doubts: vec!["no quorum".into()], ..ProblemList::default() });
    let page = RunningDashboard::start(&fake, &[]);
    let token = page.token();
    let parts = ["<h1>default <small>namespace", "web-1", "may not read the nodes", "incomplete: no quorum"];
    let html = page.until_shown(&token, "/", &parts);
    assert!(!html.contains("foreign") && !html.contains("all-well"), "{html}");
    for view in ["/?namespace=other", "/pod?namespace=other&name=foreign", "/app?namespace=other&kind=job&name=a"] {
        page.until_shown(&token, view, &["Not allowed"]);
    }

    // This user has no permissions in its context's namespace. Its empty list says nothing about the cluster.
    fake.put_problems(ProblemList { is_partial: true, ..ProblemList::default() });
    let page = RunningDashboard::start_with(&fake, &["dashboard", "-n", "other", "--server", &fake.url()], &[]);
    let flags = format!("Add --server {} to each command", fake.url());
    let parts = ["may not see all problems", "may not read ingresses", "may not read cronjobs", &flags];
    assert!(!page.until_shown(&page.token(), "/", &parts).contains("all-well"));
}

#[tokio::test]
async fn without_the_api_server_the_dashboard_shows_stale_data_and_is_not_healthy() {
    let fake = shop().await;
    fake.put_problems(ProblemList::default());
    let page = RunningDashboard::start(&fake, &[]);
    let token = page.token();
    page.until_shown(&token, "/", &["web-1", "all-well"]);
    drop(fake);
    let html = page.until_shown(&token, "/", &["cannot read the cluster", "web-1"]);
    assert!(!html.contains("all-well"), "{html}");
}
