//! Tests the dashboard (`minictl ui`, the "page" in identifiers) in Chromium, against real clusters. The tests leave
//! screenshots in `target/test/page`.

mod browser;
mod picture;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{Client, KUBECONFIG_VARIABLE, Query, SERVER_VARIABLE};
use minipod_proto::v1::Pod;
use minipod_proto::{Resource, manifest};
use minipod_tests::cluster::{Cluster, bin_dir, example, text};
use minipod_tests::hollow::HollowNode;
use minipod_tests::wait;
use minipod_tests::web::{self, node_ip};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tonic::transport::Endpoint;

use browser::{Browser, BrowserTab, LAPTOP, PHONE, WindowSize};

/// The malicious markup in `testdata/dashboard/hostile.yaml`.
const MARKUP: &str = "<img src=x onerror=alert(1)>";
const IS_ALL_WELL: &str = "!!document.querySelector('.all-well')?.checkVisibility()";
/// Both idle apps in `sleep.yaml` are asleep: `notes` is frozen, and `wiki` is scaled to zero.
const ARE_BOTH_ASLEEP: &str = "document.querySelectorAll('#apps td .asleep').length === 2 \
    && document.querySelector('.tile.asleep') && !document.querySelector('.tile[data-key^=wiki], .changing')";

/// A running `minictl ui`, and the browser's tunnel to it.
struct ServedPage {
    process: Child,
    addresses: Lines<BufReader<ChildStdout>>,
    /// The address in the browser's network. Its port is not that of minictl.
    tunnel: SocketAddr,
    key: String,
}

impl ServedPage {
    /// The environment variable selects the server or the kubeconfig.
    async fn start(browser: &Browser, (variable, value): (&str, &str)) -> ServedPage {
        let mut command = Command::new(bin_dir().join("minictl"));
        command.arg("ui").env(variable, value).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("minictl starts");
        let mut addresses = BufReader::new(process.stdout.take().expect("piped")).lines();
        let (address, key) = next_address(&mut addresses).await;
        ServedPage { process, addresses, tunnel: browser.tunnel(address), key }
    }

    async fn press_enter(&mut self) {
        self.process.stdin.as_mut().expect("piped").write_all(b"\n").await.expect("minictl reads");
        self.key = next_address(&mut self.addresses).await.1;
    }

    fn url(&self, view: &str) -> String {
        format!("http://{}{view}", self.tunnel)
    }

    fn url_with_key(&self) -> String {
        self.url(&format!("/#key={}", self.key))
    }
}

async fn next_address(addresses: &mut Lines<BufReader<ChildStdout>>) -> (SocketAddr, String) {
    let line = addresses.next_line().await.expect("text").expect("minictl prints an address");
    let (address, key) = line.trim_start_matches("http://").split_once("/#key=").expect("a key");
    (address.parse().expect("an address"), key.to_owned())
}

/// A cluster that reports a persistent failure as a problem after a twentieth of the usual time.
async fn fast_alerting_cluster(nodes: &[(&str, &str)]) -> Cluster {
    let nodes = nodes.iter().map(|(name, memory)| NodeOptions::with_memory(name, memory)).collect();
    let apiserver_flags = vec!["--problem-haste=20".to_owned()];
    Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await
}

/// The output of a minictl command that must succeed.
fn run(cluster: &Cluster, words: &str) -> String {
    let output = cluster.minictl(&Vec::from_iter(words.split(' ')));
    assert!(output.status.success(), "minictl {words}: {}", text(&output.stderr));
    text(&output.stdout)
}

async fn create_in(cluster: &Cluster, namespace: &str, manifest: &str) {
    for mut object in manifest::parse(manifest).expect("a manifest") {
        object.meta_mut().expect("metadata").namespace = namespace.to_owned();
        cluster.client().create_object(object, false).await.expect("created");
    }
}

/// Sends requests to a site until one succeeds or is redirected to HTTPS.
fn visit(cluster: &Cluster, host: &str) {
    wait::blocking(host, || match web::client::Client::new(node_ip(cluster, 0)).get(host, "/") {
        Ok(response) if response.starts_with(['2', '3']) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

async fn save(tab: &BrowserTab<'_>, name: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let dir = root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into())).join("test/page");
    std::fs::create_dir_all(&dir).expect("a directory");
    std::fs::write(dir.join(format!("{name}.png")), tab.screenshot().await).expect("written");
}

/// Saves screenshots of a view at laptop size, in dark mode and at phone size. The view must fit the phone's width.
async fn save_all_looks(tab: &BrowserTab<'_>, name: &str) {
    let colour = "getComputedStyle(document.body).color";
    save(tab, name).await;
    let light = tab.run(colour).await;
    tab.prefer("dark").await;
    save(tab, &format!("{name}-dark")).await;
    assert_ne!(tab.run(colour).await, light, "{name} has no dark colours");

    tab.prefer("light").await;
    tab.resize(PHONE).await;
    save(tab, &format!("{name}-narrow")).await;
    assert_eq!(tab.run("document.documentElement.scrollWidth").await, PHONE.width, "{name} is too wide");
    tab.resize(LAPTOP).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_shows_empty_to_broken_clusters_and_requires_authentication() {
    let mut cluster = fast_alerting_cluster(&[("node-a", "2Gi"), ("node-b", "2Gi")]).await;
    let browser = Browser::start().await;
    let mut page = ServedPage::start(&browser, (SERVER_VARIABLE, cluster.local.server())).await;
    let tab = browser.open(&page.url_with_key()).await;
    tab.until_text("main", &["Nothing runs here yet", "No problems", "node-b", "Disk"]).await;
    assert_eq!(tab.run("location.hash + document.cookie").await, "");
    save_all_looks(&tab, "empty").await;

    // The dashboard updates without a reload.
    tab.go(&page.url("/?namespace=shop")).await;
    tab.until_text("main", &["The cluster has no namespace shop"]).await;
    run(&cluster, "create namespace shop");
    tab.until_text("main", &["Nothing runs here yet"]).await;
    tab.go(&page.url("/")).await;
    tab.until_text("#welcome", &["Nothing runs here yet"]).await;
    create_in(&cluster, "shop", &example("shop.yaml")).await;
    run(&cluster, "expose deployment/shop --host shop.home.internal -n shop");
    create_in(&cluster, "default", &example("sleep.yaml").replace("after: 10s", "after: 3s")).await;
    tab.until_text("#apps", &["3 of 3 ready", "https://shop.home.internal/", "asleep"]).await;
    tab.until(ARE_BOTH_ASLEEP).await;
    tab.until(IS_ALL_WELL).await;
    visit(&cluster, "shop.home.internal");
    tab.until_text("#sites", &["responding", "Requests", "Errors", "Latency"]).await;
    tab.until_text("#volumes", &["data-db-0", "Used"]).await;
    save_all_looks(&tab, "healthy").await;

    the_keyboard_leads_to_an_app_and_a_pod(&tab).await;
    a_refresh_keeps_the_users_place(&cluster, &tab).await;
    a_search_survives_refreshes_and_reloads(&cluster, &tab).await;
    looking_wakes_no_app(&cluster, &page, &tab).await;
    hostile_text_stays_text(&cluster, &page, &tab).await;
    assert_eq!(browser.take_complaints().await, [""; 0]);
    strangers_get_nothing(&browser, &mut page).await;
    a_team_sees_only_its_namespace(&cluster, &browser).await;

    tab.go(&page.url("/")).await;
    cluster.local.power_off("node-b").expect("turned off");
    tab.until_text("#problems", &["node/node-b", "deployment/hostile"]).await;
    tab.until(r"/^\(\d/.test(document.title)").await;
    save_all_looks(&tab, "broken").await;

    // A hung server does not close its connections.
    cluster.local.daemon("apiserver").expect("it runs").pause(true);
    tab.until_text("#view", &["cannot read the cluster", "node-a"]).await;
    save(&tab, "outage").await;
    cluster.local.daemon("apiserver").expect("it runs").pause(false);
    tab.until("!document.querySelector('.stale') && document.querySelector('a.tile')").await;
    cluster.local.stop().expect("taken down");
}

/// Presses Tab until a link to `start` has the focus, and then Enter.
async fn follow_by_keyboard(tab: &BrowserTab<'_>, start: &str) {
    tab.until(&format!("document.querySelector('a[href^=\"{start}\"]')")).await;
    for _ in 0..100 {
        tab.press("Tab").await;
        if tab
            .run("document.activeElement.getAttribute('href')")
            .await
            .as_str()
            .is_some_and(|href| href.starts_with(start))
        {
            assert_ne!(tab.run("getComputedStyle(document.activeElement).outlineStyle").await, "none");
            return tab.press("Enter").await;
        }
    }

    panic!("the Tab key reaches no link to {start}");
}

async fn the_keyboard_leads_to_an_app_and_a_pod(tab: &BrowserTab<'_>) {
    follow_by_keyboard(tab, "/app?namespace=shop&kind=deployment&name=shop").await;
    tab.until_text("#urls", &["https://shop.home.internal/", "is valid until"]).await;
    tab.until_text("#why", &["3 of 3 replicas are ready"]).await;
    save_all_looks(tab, "app").await;
    tab.run("history.back()").await;
    follow_by_keyboard(tab, "/app?namespace=shop&kind=statefulset&name=db").await;
    tab.until_text("#claims", &["data-db-0", "on node-", "Last backup"]).await;
    tab.until_text("#recovery", &["PVC data-db-0, on node", "objects"]).await;
    save(tab, "app-with-data").await;
    follow_by_keyboard(tab, "/pod?namespace=shop&name=db-0").await;
    tab.until_text("#timeline", &["sandbox", "ready"]).await;
    tab.until_text("#containers", &["Memory", "last "]).await;
    save_all_looks(tab, "pod").await;
    tab.run("history.go(-2)").await;
    tab.until_text("#apps", &["shop"]).await;
    tab.run("window.isOld = true; location.reload()").await;
    tab.until("!window.isOld && document.querySelector('#apps a')").await;
}

async fn a_refresh_keeps_the_users_place(cluster: &Cluster, tab: &BrowserTab<'_>) {
    tab.resize(WindowSize { height: 300, ..LAPTOP }).await;
    tab.run("document.querySelector('#apps a').focus()").await;
    tab.run("getSelection().selectAllChildren(document.querySelector('main h1'))").await;
    tab.run("window.focused = document.activeElement; scrollTo(0, 40)").await;
    run(cluster, "scale deployment/shop --replicas=4 -n shop");
    tab.until_text("#apps", &["4 of 4 ready"]).await;
    let place = tab.run("[document.activeElement === window.focused, String(getSelection()).trim(), scrollY]").await;
    assert_eq!(place, serde_json::json!([true, "Cluster", 40]));
    tab.resize(LAPTOP).await;
}

async fn a_search_survives_refreshes_and_reloads(cluster: &Cluster, tab: &BrowserTab<'_>) {
    tab.run("searchField().focus(); document.execCommand('insertText', false, 'latecomer')").await;
    tab.until_text("#head", &["0 results"]).await;
    run(cluster, "create deployment latecomer --image=app --replicas=0");
    tab.until_text("#apps", &["latecomer"]).await;
    assert_eq!(tab.run("document.activeElement.value").await, "latecomer");

    tab.run("window.isOld = true; location.reload()").await;
    tab.until("!window.isOld && document.querySelector('#search')?.value === 'latecomer'").await;
    tab.run("searchField().focus(); searchField().select(); document.execCommand('delete')").await;
    tab.until_text("main h1", &["Cluster"]).await;
}

async fn looking_wakes_no_app(cluster: &Cluster, page: &ServedPage, tab: &BrowserTab<'_>) {
    // The app falls asleep while the dashboard shows its pod.
    run(cluster, "wake deployment/notes --for=5s");
    let pods = cluster.client().list::<Pod>(&Query::namespace("default").with_labels("app=notes")).await;
    tab.go(&page.url(&format!("/pod?namespace=default&name={}", pods.expect("listed").items[0].name()))).await;
    tab.until_text("#why", &["its processes are frozen"]).await;

    for app in ["notes", "wiki"] {
        let condition = format!("get deployment/{app} -o jsonpath={{.status.conditions[?(@.type==\"Sleeping\")]}}");
        cluster.until_output_has(&["why", &format!("deployment/{app}")], "sleeping since").await;
        let before = run(cluster, &condition);
        tab.go(&page.url(&format!("/app?namespace=default&kind=deployment&name={app}"))).await;
        tab.until_text("main h1", &[app]).await;
        tab.until_text("#why", &["sleeping since"]).await;
        save(tab, &format!("asleep-{app}")).await;
        assert!(before.contains("True") && run(cluster, &condition) == before, "{app}: {before}");
    }
}

async fn hostile_text_stays_text(cluster: &Cluster, page: &ServedPage, tab: &BrowserTab<'_>) {
    let has_no_markup =
        "!document.querySelector('#view :is(img, script)') && !document.body.innerText.includes('hunter2')";
    create_in(cluster, "default", include_str!("../../testdata/dashboard/hostile.yaml")).await;
    tab.go(&page.url("/app?namespace=default&kind=deployment&name=hostile")).await;
    tab.until_text("#why", &[MARKUP]).await;
    tab.until("document.querySelector('#problems .problem')").await;
    assert_eq!(tab.run(has_no_markup).await, true);
    save_all_looks(tab, "hostile-app").await;

    let pods = cluster.client().list::<Pod>(&Query::namespace("default").with_labels("app=hostile")).await;
    let name = pods.expect("listed").items[0].name().to_owned();
    for heading in ["pod", "deleted pod"] {
        tab.go(&page.url(&format!("/pod?namespace=default&name={name}"))).await;
        tab.until_text("main h1", &[heading]).await;
        tab.until_text("#log", &[MARKUP, r"\u{202e}"]).await;
        assert_eq!(tab.run(has_no_markup).await, true);
        save_all_looks(tab, &format!("hostile-{}", heading.replace(' ', "-"))).await;
        run(cluster, &format!("delete pod {name} --ignore-not-found"));
    }
}

async fn strangers_get_nothing(browser: &Browser, page: &mut ServedPage) {
    let tab = browser.open(&page.url("/?namespace=shop")).await;
    tab.until_text("main h1", &["shop"]).await;
    let token = tab.run("localStorage.token").await;

    let (site, address) = browser.listen();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = site.accept().await {
            tokio::spawn(async move {
                client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 7\r\nconnection: close\r\n\r\nanother").await?;
                tokio::io::copy(&mut client, &mut tokio::io::sink()).await
            });
        }
    });
    tab.go(&format!("http://{address}/")).await;
    tab.until_text("body", &["another"]).await;
    assert_eq!(tab.run("localStorage.length").await, 0);
    for (url, options, expected) in [
        (format!("http://{address}/"), "{}".to_owned(), "read"),
        (page.url("/view/"), format!("{{headers: {{Authorization: 'Bearer ' + {token}}}}}"), "refused"),
        (page.url("/script.js"), "{mode: 'no-cors'}".to_owned(), "refused"),
    ] {
        assert_eq!(tab.run(&format!("fetch('{url}', {options}).then(() => 'read', () => 'refused')")).await, expected);
    }
    tab.run(&format!("location = '{}'", page.url("/"))).await;
    tab.until_text("body", &["Another site cannot open this dashboard"]).await;
    tab.go(&format!("http://rebound.example:{}/", page.tunnel.port())).await;
    tab.until_text("body", &["only at 127.0.0.1"]).await;
    tab.close().await;

    let tab = browser.open_private(&page.url("/")).await;
    tab.until_text("body", &["This browser has no key"]).await;
    tab.go(&page.url_with_key()).await;
    tab.until_text("body", &["works only once"]).await;
    save(&tab, "used-key").await;
    page.press_enter().await;
    tab.go(&page.url_with_key()).await;
    tab.until_text("#nodes", &["node-a"]).await;
    tab.close().await;
}

async fn a_team_sees_only_its_namespace(cluster: &Cluster, browser: &Browser) {
    run(cluster, "create serviceaccount anna -n shop");
    run(cluster, "create rolebinding anna -n shop --clusterrole=view --serviceaccount=shop:anna");
    let login = tempfile::NamedTempFile::new().expect("a file");
    let admin = cluster.local.admin_kubeconfig();
    let kubeconfig = run(cluster, &format!("--kubeconfig {} create kubeconfig anna -n shop", admin.display()));
    std::fs::write(&login, kubeconfig).expect("written");
    let variable = (KUBECONFIG_VARIABLE, login.path().to_str().expect("text"));

    let mut ending = ServedPage::start(browser, variable).await;
    let tab = browser.open(&ending.url_with_key()).await;
    tab.until_text("main", &["shop namespace", "4 of 4 ready", "may not read the nodes"]).await;
    tab.until(IS_ALL_WELL).await;
    assert_eq!(tab.run(r"/hostile|\bnotes|wiki/.test(document.body.innerHTML)").await, false);
    save_all_looks(&tab, "team").await;
    ending.process.kill().await.expect("ended");
    tab.until_text("body", &["minictl dashboard does not respond", "4 of 4 ready"]).await;
    assert_eq!(tab.run(IS_ALL_WELL).await, false);
    save(&tab, "ended").await;

    let page = ServedPage::start(browser, variable).await;
    tab.go(&page.url(&format!("/app?namespace=default&kind=deployment&name=hostile#key={}", page.key))).await;
    tab.until_text("main h1", &["Not allowed"]).await;
    tab.go(&page.url("/")).await;
    tab.until(IS_ALL_WELL).await;
    run(cluster, "delete serviceaccount anna -n shop");
    tab.until_text("#view", &["the credentials are no longer valid"]).await;
    assert_eq!(tab.run(IS_ALL_WELL).await, false);
    save(&tab, "expired").await;
    tab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_summarizes_5000_pods() {
    // The pods of simulated nodes start only when the test says so, and must not be reported as problems before that.
    let cluster = Cluster::start(&[]).await;
    let channel = Endpoint::from_shared(cluster.local.server().to_owned()).expect("an address").connect_lazy();
    let mut nodes = Vec::new();
    for index in 0..50 {
        let allocatable = [("cpu", "16"), ("memory", "64Gi"), ("pods", "110")];
        nodes.push(HollowNode::join(channel.clone(), &format!("node-{index}"), &allocatable).await.expect("it joins"));
    }
    for index in 0..25 {
        run(&cluster, &format!("create deployment app-{index} --image=app --replicas=200"));
    }
    let browser = Browser::start().await;
    let page = ServedPage::start(&browser, (SERVER_VARIABLE, cluster.local.server())).await;
    let tab = browser.open(&page.url_with_key()).await;
    tab.until_text("#head", &["5,000 pods"]).await;
    tab.run("document.querySelector('#more-nodes').open = true").await;

    make_pods_ready(cluster.client()).await;
    tab.until_text("#head", &["5,000 ready"]).await;
    assert_eq!(tab.run("document.querySelector('#more-nodes').open").await, true);
    let elements = tab.run("document.querySelectorAll('*').length").await;
    assert!(elements.as_u64().is_some_and(|count| count < 5_000), "{elements}");
    save_all_looks(&tab, "5000-pods").await;
    for (view, name) in [("/?node=node-7", "node-7"), ("/app?namespace=default&kind=deployment&name=app-3", "app-3")] {
        tab.go(&page.url(view)).await;
        tab.until_text("main h1", &[name]).await;
        save(&tab, &format!("5000-pods-{name}")).await;
    }
    assert_eq!(browser.take_complaints().await, [""; 0]);
    cluster.local.stop().expect("taken down");
}

/// Writes the statuses that real nodes would report.
async fn make_pods_ready(client: &Client) {
    let unbound = Query::all().with_fields("spec.nodeName=");
    wait::until("all pods to have a node", || async {
        let count = client.list::<Pod>(&unbound).await.map_err(|error| error.to_string())?.items.len();
        if count == 0 { Ok(()) } else { Err(format!("{count} have none")) }
    })
    .await;

    for pods in client.list::<Pod>(&Query::all()).await.expect("listed").items.chunks(100) {
        let writes = pods.iter().cloned().map(|mut pod| {
            pod.meta_mut().resource_version.clear();
            pod.status_mut().phase = "Running".into();
            pod.set_condition("Ready", "True", "", "", minipod_clock::now().into());
            client.update_status(pod)
        });
        futures_util::future::try_join_all(writes).await.expect("written");
    }
}
