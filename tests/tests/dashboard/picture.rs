//! Takes the dashboard screenshot for README.md, showing one problem (a failure that the cluster has diagnosed). `cargo
//! xtask picture` runs this test and generates `docs/dashboard.png` from the result.

use minipod_client::SERVER_VARIABLE;
use minipod_tests::cluster::example;

use super::browser::Browser;
use super::{ARE_BOTH_ASLEEP, ServedPage, create_in, fast_alerting_cluster, run, save, visit};

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_screenshot_shows_the_examples_with_one_problem() {
    let cluster = fast_alerting_cluster(&[("node-a", "4Gi"), ("node-b", "2Gi"), ("node-c", "2Gi")]).await;
    for (namespace, files) in [("shop", "shop co-scheduling"), ("home", "sleep guarded-release")] {
        run(&cluster, &format!("create namespace {namespace}"));
        for file in files.split(' ') {
            create_in(&cluster, namespace, &example(&format!("{file}.yaml"))).await;
        }
    }
    create_in(&cluster, "shop", include_str!("../../testdata/dashboard/mailer.yaml")).await;
    for (app, namespace) in [("shop", "shop"), ("greeter", "home")] {
        run(&cluster, &format!("expose deployment/{app} --host {app}.home.internal -n {namespace}"));
        visit(&cluster, &format!("{app}.home.internal"));
    }

    let browser = Browser::start().await;
    let page = ServedPage::start(&browser, (SERVER_VARIABLE, cluster.local.server())).await;
    let tab = browser.open(&page.url_with_key()).await;
    tab.resize(super::WindowSize { width: 1_280, height: 600 }).await;
    tab.until_text("#apps", &["3 of 3 ready", "2 of 2 ready", "asleep"]).await;
    tab.until_text("#problems .problem:not(.pending)", &["deployment/mailer"]).await;
    tab.until("document.querySelectorAll('.problem').length === 1 && document.querySelector('.node.good rect.used')")
        .await;
    tab.until(&format!("{ARE_BOTH_ASLEEP} && document.querySelector('.named .failing')")).await;
    tab.until("document.querySelectorAll('.graphs').length === 2").await;
    save(&tab, "picture").await;
    cluster.local.stop().expect("taken down");
}
