//! Tests traffic that must not keep an idle app from sleeping (being paused or scaled to zero), such as health checks.
//! The apps run on the node `a`, and the gateway (the built-in reverse proxy) and the client pods on `b`.

use std::io::ErrorKind;
use std::time::Duration;

use minipod_proto::sleep::{Depth, State};
use minipod_tests::cluster::Cluster;
use minipod_tests::sleeper::{SleepingApp, ask, get};
use minipod_tests::wait;
use minipod_tests::web::client::{Client, until_response};
use minipod_tests::web::{ingress, node_ip};
use tokio::net::TcpStream;

use crate::manual::shell::Shell;

pub(super) fn checks_and_scrapes_let_apps_sleep(cluster: &Cluster, shell: &Shell) {
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(watched(cluster, shell, SleepingApp::new("cold", Depth::Freeze, 30_090))));
            scope.spawn(|| runtime.block_on(watched(cluster, shell, SleepingApp::new("gone", Depth::Stop, 30_091))));
        });
    });
}

async fn watched(cluster: &Cluster, shell: &Shell, app: SleepingApp) {
    let app = SleepingApp { after: "1h", of_pod: "nodeName: a,".to_owned(), ..app };
    let name = &app.name;
    let gateway = node_ip(cluster, 1);
    let node_port = app.address(cluster, 0);
    let asleep = if app.depth == Depth::Freeze { State::Frozen } else { State::Stopped };
    let host = format!("{name}.localhost");
    let from_app = format!("200 {name}-");
    let annotate = |words: &str| shell.output_of(&format!("minictl annotate --overwrite deployment {name} {words}"));
    let visit = |path: &str| Client::new(gateway).get(&host, path).expect("an answer");
    let scrape = || shell.run(&format!("minictl exec stranger -- wget -qO- {name}"));
    cluster.create_all(&app.manifest()).await;
    cluster.create_all(&ingress(name, &host).replace("name: web", &format!("name: {name}"))).await;
    annotate("minipod.dev/sleep-ignore-paths=/healthz minipod.dev/sleep-ignore-clients=default/name=stranger");
    until_response(gateway, &host, "/healthz", &from_app);
    wait::until("an answer for the scrape", async || scrape()).await;
    wait::until("`why` to name a client", async || {
        shell.output_of(&format!("minictl exec friend -- wget -qO- {name}"));
        let said = shell.output_of(&format!("minictl why deployment/{name}"));
        if said.contains("the pod friend") { Ok(()) } else { Err(said) }
    })
    .await;

    // No health check fails while the app is falling asleep.
    annotate("minipod.dev/sleep-after=2s");
    wait::until("sleep under checks", async || {
        let answer = visit("/healthz");
        assert!(answer.starts_with("200 "), "{answer}");
        tokio::time::sleep(Duration::from_millis(200)).await;
        app.is(cluster, asleep).await
    })
    .await;
    until_response(gateway, &host, "/healthz", "200 200 OK: the workload sleeps");
    let refusal = scrape().expect_err("the app sleeps");
    assert!(refusal.contains("refused"), "{refusal}");
    app.is(cluster, asleep).await.expect("they wake nothing");
    assert!(visit("/").starts_with(&from_app));

    // A scraper keeps its connection.
    let kept = TcpStream::connect(node_port).await.expect("connected");
    app.until(cluster, State::Woken).await;
    annotate("minipod.dev/sleep-ignore-ports=http");
    app.until_asleep(cluster).await;
    assert_ne!(ask(kept).await.expect_err("the app sleeps").kind(), ErrorKind::TimedOut);
    assert_eq!(get(node_port).await.expect_err("the app sleeps").kind(), ErrorKind::ConnectionRefused);
    until_response(gateway, &host, "/", "200 200 OK: the workload sleeps");
    shell.output_of(&format!("minictl delete deployment {name}"));
}
