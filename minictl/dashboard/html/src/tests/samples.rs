//! Sample dashboard views of fictional clusters, for tests and design previews.
//!
//! In the data, an app is a top-level workload, and `sleep` means pausing or scaling to zero when idle. A standby copy
//! is a volume replica on a second node.

use crate::Health::{Asleep, Changing, Done, Failing, Good, Neutral, Warning};
use crate::ViewPart::Shown;
use crate::*;

const MIB: u64 = 1 << 20;

/// Builds the samples. Every non-empty string starts with the given prefix.
pub struct Samples(pub &'static str);

impl Samples {
    fn text(&self, text: &str) -> String {
        if text.is_empty() { String::new() } else { format!("{}{text}", self.0) }
    }

    fn state(&self, health: Health, text: &str) -> StateText {
        StateText::new(health, self.text(text))
    }

    fn facts(&self, facts: &[(&str, Health, &str)]) -> Vec<LabeledValue> {
        facts
            .iter()
            .map(|(title, health, text)| LabeledValue::new(self.text(title), *health, self.text(text)))
            .collect()
    }

    /// `path` has the form `shop/deployment/web`.
    fn app_name(&self, path: &str) -> AppName {
        let words: Vec<String> = path.split('/').map(|word| self.text(word)).collect();
        AppName { namespace: words[0].clone(), kind: words[1].clone(), name: words[2].clone() }
    }

    pub fn frame(&self) -> PageFrame {
        let footnotes = Vec::from_iter((!self.0.is_empty()).then(|| self.text("You may not read ingresses.")));
        PageFrame { cluster: self.text("home"), user: self.text("admin"), footnotes, ..PageFrame::default() }
    }

    pub fn tile(&self, app: &str, suffix: &str, node: &str, mib: u64, (health, status): (Health, &str)) -> PodTile {
        let app = self.app_name(app);
        PodTile {
            namespace: app.namespace.clone(),
            name: format!("{}-{suffix}", app.name),
            app: Some(app),
            node: self.text(node),
            state: self.state(health, status),
            memory_bytes: mib * MIB,
            restarts: if health == Failing { 14 } else { 0 },
            age: self.text("3d4h"),
        }
    }

    fn node(&self, name: &str, cores: u64, gib: u64, percent: u64) -> NodeBox {
        NodeBox {
            name: self.text(name),
            state: self.state(Good, "Ready"),
            is_use_of_pods: false,
            cpu_millis: gauge(cores * 1_000, percent / 2),
            memory_bytes: gauge(gib * 1_024 * MIB, percent),
            disk_bytes: NodeGauge { requested: None, ..gauge(120 * 1_024 * MIB, percent + 10) },
        }
    }

    fn problem(&self, kind: &str, app: &str, cause: &str) -> ProblemRow {
        let words: Vec<&str> = app.split('/').collect();
        ProblemRow {
            is_critical: kind != "BackupOverdue",
            kind: self.text(kind),
            namespace: self.text(words[0]),
            object: self.text(&words[1..].join("/")),
            route: Some(PageRoute::App(self.app_name(app))),
            age: self.text("42m"),
            cause: self.text(cause),
            command: self.text(&format!("minictl why {}/{} -n {}", words[1], words[2], words[0])),
            ..ProblemRow::default()
        }
    }

    /// A site with up to about `rate` requests per minute.
    fn site(&self, app: &str, host: &str, rate: u64) -> SiteRow {
        let app = self.app_name(app);
        let minutes = (0..60).map(|minute: u64| {
            let requests = rate * (70 - minute.abs_diff(38) + minute * minute % 23) / 90;
            let latency_micros = 14_000 + minute * minute % 17 * 900 + if minute == 21 { 60_000 } else { 0 };
            SiteMinute {
                requests,
                errors: if minute == 21 { requests / 8 } else { 0 },
                total_latency_micros: requests * latency_micros,
                max_latency_micros: 4 * latency_micros,
            }
        });
        SiteRow {
            namespace: app.namespace.clone(),
            object: format!("ingress/{}", app.name),
            urls: vec![self.text(&format!("https://{host}.example.org/"))],
            apps: vec![app],
            state: if rate > 0 { self.state(Good, "responding") } else { self.state(Neutral, "no recent requests") },
            minutes: if rate > 0 { minutes.collect() } else { Vec::new() },
        }
    }

    fn volume(&self, app: &str, name: &str, used_gib: u64, size_gib: u64) -> VolumeRow {
        let is_of_project = app.starts_with("home/");
        let app = self.app_name(app);
        VolumeRow {
            namespace: app.namespace.clone(),
            name: self.text(name),
            title: if is_of_project { self.text(&format!("./{name} of service {name}")) } else { String::new() },
            is_of_project,
            node: self.text("node-b"),
            app: Some(app),
            state: StateText::default(),
            used_bytes: Some(used_gib << 30),
            size_bytes: size_gib << 30,
        }
    }

    /// A site has just begun to fail although its pods are ready.
    pub fn outage(&self) -> ClusterView {
        let mut view = self.healthy();
        let site = &mut view.sites.rows[0];
        site.state = self.state(Failing, "RouteFailing (pending)");
        site.minutes.iter_mut().skip(58).for_each(|minute| minute.errors = minute.requests);
        view.sites.missing_nodes = Shown(vec![self.text("node-c")]);
        view.volumes[1].state = self.state(Warning, "ClaimFull (silenced)");

        let silenced = ProblemRow {
            silence: Some(self.text("for another 2h: new disk")),
            ..self.problem("ClaimFull", "home/deployment/photos", "The volume has less than 10% free space.")
        };
        let pending = ProblemRow {
            is_pending: true,
            age: self.text("70s"),
            remedy: self.text("Set the Service's targetPort to the port on which the app listens."),
            ..self.problem("RouteFailing", "shop/ingress/web", "The pods refuse connections on port 8081.")
        };
        let lasting = self.problem("BackupOverdue", "shop/statefulset/db", "The last backup is 2d old.");
        view.problems = Shown(ProblemReport { rows: vec![silenced, pending, lasting], ..ProblemReport::default() });
        view
    }

    fn group(&self, namespace: &str, is_project: bool, versions: &str) -> AppGroup {
        AppGroup {
            namespace: self.text(namespace),
            is_project,
            state: self.state(Good, "serving"),
            versions: self.text(versions),
            recoverable: self.state(Good, "yes, 3h old"),
        }
    }

    fn ports(&self) -> PortList {
        let row = |port: &str, via: &str, owner: &str, firewall: &str| PortRow {
            node: self.text("cloud-1"),
            address: self.text("203.0.113.5"),
            scope: self.text("public"),
            port: self.text(port),
            via: self.text(via),
            owner: self.text(owner),
            firewall: self.text(firewall),
            clients: self.text("all"),
            ..PortRow::default()
        };

        let game = row("25565/TCP", "LoadBalancer", "service play/game", "ufw bypassed");
        let rows = vec![
            row("443/TCP", "Gateway", "minipod-gateway", "ufw applies"),
            PortRow { namespace: self.text("play"), is_unprotected: true, ..game },
        ];
        PortList { rows, ..PortList::default() }
    }

    pub fn healthy(&self) -> ClusterView {
        let running = (Good, "Running");
        let mut pods = Vec::new();
        let mut apps = Vec::new();
        for (app, nodes, mib, state, url, sleep, backup) in [
            ("shop/deployment/web", "aabbc", 160, running, "https://shop.example.org/", "", ""),
            ("shop/deployment/worker", "ab", 256, running, "", "", ""),
            ("shop/statefulset/db", "b", 2_048, running, "", "", "3h old"),
            ("shop/deployment/cache", "a", 512, running, "", "", ""),
            ("shop/cronjob/report", "c", 16, (Done, "Completed"), "", "", ""),
            ("home/deployment/photos", "c", 1_200, running, "https://photos.example.org/", "", "3h old"),
            (
                "home/deployment/wiki",
                "c",
                300,
                (Asleep, "Sleeping"),
                "https://wiki.example.org/",
                "after 15m",
                "3h old",
            ),
            ("home/statefulset/git", "a", 700, running, "192.0.2.1:2222", "", "3h old"),
            ("system/daemonset/logs", "abc", 24, running, "", "", ""),
        ] {
            for (index, node) in nodes.chars().enumerate() {
                pods.push(self.tile(app, &format!("7d9c5b6f4-x{index}k2p"), &format!("node-{node}"), mib, state));
            }

            let ready = format!("{0} of {0} ready", nodes.len());
            apps.push(AppRow {
                name: self.app_name(app),
                is_service: app.starts_with("home/deployment/"),
                health: state.0,
                state: self.text(if state == running { &ready } else { state.1 }),
                urls: Vec::from_iter((!url.is_empty()).then(|| self.text(url))),
                sleep: self.text(sleep),
                recoverable: self.state(Good, backup),
            });
        }

        let nodes = vec![self.node("node-a", 4, 4, 52), self.node("node-b", 4, 8, 38), self.node("node-c", 2, 4, 44)];
        let problems = Shown(ProblemReport::default());
        let sites = site_list(vec![
            self.site("shop/deployment/web", "shop", 900),
            self.site("home/deployment/photos", "photos", 2),
            self.site("home/deployment/wiki", "wiki", 0),
        ]);
        let volumes = vec![
            self.volume("shop/statefulset/db", "data-db-0", 3, 10),
            self.volume("home/deployment/photos", "photos", 46, 50),
        ];
        ClusterView {
            problems,
            nodes: Shown(nodes),
            pods: Shown(pods),
            apps: Shown(apps),
            groups: vec![
                self.group("shop", false, "postgres:16@7c0e5a91d2b4, shop:3@e41b09c7aa35"),
                self.group("home", true, "photos:1.4@52fd8e03b6c1"),
            ],
            sites,
            volumes,
            ports: Shown(self.ports()),
            only_namespaces: vec![],
        }
    }

    pub fn broken(&self) -> ClusterView {
        let mut view = self.healthy();
        let (Shown(nodes), Shown(pods), Shown(apps)) = (&mut view.nodes, &mut view.pods, &mut view.apps) else {
            panic!("the healthy sample has each part");
        };

        nodes[2].state = self.state(Failing, "NotReady");
        (nodes[2].cpu_millis.used, nodes[2].memory_bytes.used) = (None, None);
        nodes[1].memory_bytes = gauge(8_192 * MIB, 93);
        pods[5] = self.tile("shop/deployment/worker", "7d9c5b6f4-x0k2p", "node-a", 256, (Failing, "OOMKilled"));
        pods[2].state = self.state(Warning, "Running, not ready");
        pods[1].state = self.state(Changing, "ContainerCreating");
        for pod in pods.iter_mut().filter(|pod| pod.node.ends_with("node-c") && pod.state.health != Done) {
            pod.state = self.state(Failing, "Unknown");
        }

        pods.push(self.tile("home/deployment/photos", "58b7c-q7w2m", "", 1_200, (Warning, "Unschedulable")));
        (apps[1].health, apps[1].state) = (Failing, self.text("1 of 2 ready"));
        apps[2].recoverable = self.state(Warning, "no");
        let lost = ProblemRow {
            namespace: String::new(),
            route: Some(PageRoute::Node(self.text("node-c"))),
            command: self.text("minictl why node/node-c"),
            ..self.problem("NodeLost", "-/node/node-c", "The node sends no heartbeats. It has 5 pods.")
        };
        let rows = vec![
            self.problem("BackupOverdue", "shop/statefulset/db", "The last backup is 2d old: the destination is full."),
            lost,
            self.problem("OutOfMemory", "shop/deployment/worker", "The container app needs more than its 256Mi."),
        ];
        view.problems = Shown(ProblemReport { rows, ..ProblemReport::default() });
        view
    }

    /// Every hundredth pod is crashing, and the last node is unreachable.
    pub fn large(&self, pods: usize, nodes: usize) -> ClusterView {
        let app = |pod: usize| format!("team-{}/deployment/app-{}", pod / 50 % 20, pod / 50);
        let state = |pod: usize| if pod % 100 == 7 { (Failing, "CrashLoopBackOff") } else { (Good, "Running") };
        let node = |pod: usize| format!("node-{}", pod * 7 / 31 % nodes);
        let tiles = (0..pods).map(|pod| self.tile(&app(pod), &pod.to_string(), &node(pod), 128, state(pod)));
        let mut boxes: Vec<_> =
            (0..nodes).map(|node| self.node(&format!("node-{node}"), 16, 64, 30 + node as u64 * 7 % 50)).collect();
        boxes[nodes - 1].state = self.state(Failing, "NotReady");

        let mut apps = Vec::new();
        let mut rows = Vec::new();
        let mut sites = site_list(Vec::new());
        let mut volumes = Vec::new();
        for pod in (7..pods).step_by(50) {
            sites.rows.push(self.site(&app(pod), &format!("site-{}", pod / 50), 100));
            volumes.push(self.volume(&app(pod), &format!("data-{}", pod / 50), 1, 10));
            let health = state(pod).0;
            let state = self.text(if health == Good { "50 of 50 ready" } else { "49 of 50 ready" });
            apps.push(AppRow { name: self.app_name(&app(pod)), health, state, ..AppRow::default() });
            rows.extend((health == Failing).then(|| self.problem("Crashing", &app(pod), "It exits with code 1.")));
        }

        let problems = Shown(ProblemReport { rows, left_out: 3, ..ProblemReport::default() });
        let pods = Shown(tiles.collect());
        let ports = Shown(self.ports());
        let nodes = Shown(boxes);
        ClusterView {
            problems,
            nodes,
            pods,
            apps: Shown(apps),
            groups: vec![],
            sites,
            volumes,
            ports,
            only_namespaces: vec![],
        }
    }

    pub fn app(&self) -> AppView {
        let app = "shop/deployment/web";
        let address =
            |url, source, certificate| AppAddress { url: self.text(url), source: self.text(source), certificate };
        let claim = AppClaim {
            name: self.text("uploads"),
            title: self.text("volume uploads"),
            state: self.state(Good, "on node-a"),
            used_bytes: Some(3_300 * MIB),
            size_bytes: 10_240 * MIB,
            facts: self
                .facts(&[("Standby copy", Good, "on node-b, 4s old"), ("Last backup", Warning, "nightly, 2d old")]),
        };

        let deleted = DeletedPod {
            name: self.text("web-6c8d7f5b9-h4n8r"),
            uid: self.text("5b1f"),
            node: self.text("node-b"),
            state: self.state(Failing, "exit code 137 (OOMKilled)"),
            age: self.text("9h"),
        };

        let why = "deployment shop/web: 2 of 3 replicas are ready\n  pod web-7d9c5b6f4-b7t4z is not ready: container \
                   app: was killed for memory, and starts again in 40s\nmore: minictl why web-7d9c5b6f4-b7t4z";
        AppView {
            name: self.app_name(app),
            is_service: true,
            state: self.state(Warning, "2 of 3 ready"),
            problems: vec![self.problem("OutOfMemory", app, "The container app needs more than its 256Mi.")],
            sites: site_list(vec![self.site(app, "shop", 900)]),
            why: Shown(self.text(why)),
            addresses: Shown(vec![
                address("https://shop.example.org/", "ingress/shop", self.state(Good, "Let's Encrypt, ends in 61d")),
                address("web.shop.svc:8080", "service/web", StateText::default()),
            ]),
            rollout: Shown(self.facts(&[
                ("Revision", Neutral, "12, 3d old"),
                ("Image", Neutral, "registry.example.org/shop/web:2.4.1"),
                ("Verdict", Good, "released after a watch of 60s"),
            ])),
            sidecars: Shown(self.facts(&[("logs", Good, "sidecar/logs, revision 4")])),
            sleep: Shown(vec![self.text("It is awake, and sleeps after 15m without use.")]),
            claims: Shown(vec![claim]),
            recovery: Shown(vec![RecoveryItem {
                title: self.text("PVC uploads, on node node-a"),
                state: self.state(Warning, "no copy on another machine"),
                facts: self.facts(&[("Gap", Warning, "no backup has PVC uploads")]),
                commands: vec![self.text("minictl backup create --to nas --cluster")],
            }]),
            pods: Shown(vec![
                self.tile(app, "7d9c5b6f4-x0k2p", "node-a", 160, (Good, "Running")),
                self.tile(app, "7d9c5b6f4-m2v9c", "node-a", 160, (Good, "Running")),
                self.tile(app, "7d9c5b6f4-b7t4z", "node-b", 160, (Failing, "OOMKilled")),
            ]),
            deleted_pods: Shown(vec![deleted]),
        }
    }

    fn container(&self, name: &str, role: &str, mib: u64, samples: u64) -> ContainerCard {
        let sample = |step: u64| UsageSample {
            at_ms: step * 2_000,
            cpu_millis: mib / 2 + step * step % 23 * mib / 90,
            memory_bytes: mib * MIB * (40 + step * 55 / samples) / 100,
        };
        ContainerCard {
            name: self.text(name),
            role: self.text(role),
            image: self.text(&format!("registry.example.org/shop/{name}:2.4.1")),
            state: if samples > 0 { self.state(Good, "Running") } else { self.state(Done, "Completed") },
            restarts: if role.is_empty() { 3 } else { 0 },
            cpu_limit_millis: role.is_empty().then_some(500),
            memory_limit_bytes: Some(if role.is_empty() { mib } else { 2 * mib } * MIB),
            samples: (0..samples).map(sample).collect(),
        }
    }

    pub fn pod(&self, samples: u64) -> PodView {
        let mut stages = Vec::new();
        for (name, container, began_ms, ended_ms, detail) in [
            ("accepted", "", None, 0.0, ""),
            ("committed", "", Some(0.0), 2.1, ""),
            ("bound", "", Some(2.1), 6.4, "to node-b"),
            ("volumes", "", Some(8.0), 41.0, ""),
            ("image", "app", Some(8.0), 1_240.0, "pulled 48 MiB"),
            ("sandbox", "", Some(1_240.0), 1_275.0, ""),
            ("init", "migrate", Some(1_275.0), 1_890.0, ""),
            ("started", "app", Some(1_890.0), 1_912.0, ""),
            ("ready", "", Some(1_912.0), 3_100.0, "the readiness probe gets status 503"),
        ] {
            let progress = if name == "ready" { StageProgress::Running } else { StageProgress::Done };
            let name = self.text(name);
            let container = self.text(container);
            let detail = self.text(detail);
            stages.push(StartStage { name, container, progress, began_ms, ended_ms: Some(ended_ms), detail });
        }

        let line =
            |index| format!("09:14:{index:02} \x1b[32mINFO\x1b[0m GET /cart/{} 200 in {}ms\n", index * 37, index % 9);
        let why = "pod shop/web-7d9c5b6f4-b7t4z: Running, on node-b\ncontainer app: runs, not ready\n\
                   events, newest first:\n  12s ago (3 times): Unhealthy: the readiness probe gets status 503";
        PodView {
            pod: self.tile("shop/deployment/web", "7d9c5b6f4-b7t4z", "node-b", 256, (Warning, "Running, not ready")),
            deleted_uid: None,
            facts: self.facts(&[("Address", Neutral, "10.42.1.17")]),
            problems: Vec::new(),
            why: Shown(self.text(why)),
            start: Shown(StartTimeline { stages, note: self.text("The node has no record of the first start.") }),
            containers: vec![
                self.container("app", "", 256, samples),
                self.container("logs", "sidecar", 24, samples),
                self.container("migrate", "init", 64, 0),
            ],
            usage: Shown(()),
            log: LogExcerpt {
                container: self.text("app"),
                is_previous: false,
                text: Shown(self.text(&(0..30).map(line).collect::<String>())),
            },
        }
    }

    /// The HTML of each sample, with a name.
    pub fn all(&self) -> Vec<(&'static str, String)> {
        let frame = self.frame();
        let cluster = |view: &ClusterView| cluster_view(&frame, view, &PageRoute::Cluster);
        let problems = Shown(ProblemReport { lacks_alert_target: true, ..ProblemReport::default() });
        let nodes = Shown(vec![self.node("node-a", 4, 4, 4)]);
        let empty = ClusterView { problems, nodes, pods: Shown(vec![]), apps: Shown(vec![]), ..ClusterView::default() };
        let mut team = ClusterView { nodes: ViewPart::NotAllowed, ..self.healthy() };
        if let (Shown(pods), Shown(apps)) = (&mut team.pods, &mut team.apps) {
            pods.retain(|pod| pod.namespace.ends_with("shop"));
            apps.retain(|app| app.name.namespace.ends_with("shop"));
        }

        team.sites.rows.truncate(1);
        team.volumes.truncate(1);
        team.only_namespaces = vec![self.text("shop")];
        let outage = DataOutage { age: self.text("3m"), reason: self.text("192.0.2.1:6443 refuses the connection.") };
        let stale = PageFrame { outage: Some(outage), ..self.frame() };
        let caveats = vec![self.text("the datastore has no quorum")];
        let unsure = ClusterView {
            problems: Shown(ProblemReport { caveats, ..ProblemReport::default() }),
            nodes: ViewPart::Failed(self.text("no response within 10s")),
            apps: ViewPart::Loading,
            ..self.healthy()
        };
        vec![
            ("healthy", cluster(&self.healthy())),
            ("broken", cluster(&self.broken())),
            ("outage", cluster(&self.outage())),
            ("search", cluster_view(&frame, &self.outage(), &PageRoute::Search(self.text(" shop")))),
            ("empty", cluster(&empty)),
            ("team", cluster(&team)),
            ("stale", cluster_view(&stale, &unsure, &PageRoute::Cluster)),
            ("large", cluster(&self.large(5_000, 50))),
            ("namespace", cluster_view(&frame, &self.broken(), &PageRoute::Namespace(self.text("home")))),
            ("node", cluster_view(&frame, &self.large(500, 5), &PageRoute::Node(self.text("node-1")))),
            ("app", app_view(&frame, &self.app())),
            ("pod", pod_view(&frame, &self.pod(60))),
            ("gone", pod_view(&frame, &PodView { deleted_uid: Some(self.text("5b1f")), ..self.pod(0) })),
            ("missing", notice_view(&frame, &PageNotice::NotFound(self.text("deployment shop/web")))),
            ("denied", notice_view(&frame, &PageNotice::NotAllowed(self.text("deployment shop/web")))),
            ("failed", notice_view(&frame, &PageNotice::Failed(self.text("no response within 10s")))),
        ]
    }
}

fn site_list(rows: Vec<SiteRow>) -> SiteList {
    SiteList { rows, missing_nodes: Shown(Vec::new()) }
}

fn gauge(capacity: u64, percent: u64) -> NodeGauge {
    NodeGauge { capacity, used: Some(capacity * percent / 100), requested: Some(capacity * (percent + 60) / 170) }
}
