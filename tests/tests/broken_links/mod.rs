//! A property test of the whole diagnosis. It breaks one link between a visitor and an app in each of several sites,
//! while real requests arrive. Every site must get a problem with the true cause, all commands must agree on it, and it
//! must end after the repair. Control sites in the same cluster must never have a lasting problem.
//!
//! `MINIPOD_LINKS_SEED` repeats a run's choice of breakages.

mod cases;
mod checks;
mod dashboard;
mod visitor;

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Client;
use minipod_tests::cluster::{Cluster, bin_dir, image, text};
use minipod_tests::wait;
use minipod_tests::web::node_ip;
use tokio::sync::oneshot;

use cases::{ASLEEP, Breakage, CONTROLS, LINKS, ROLLING, host, manifest};
use dashboard::Dashboard;
use visitor::Visitor;

const SEED_VARIABLE: &str = "MINIPOD_LINKS_SEED";
/// Two minutes become four seconds. A higher factor would make a slow start on a busy machine a problem.
const HASTE: &str = "30";
/// A phase that takes longer reports its mismatches, and the test continues.
const PHASE_TIMEOUT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(400);

#[tokio::test(flavor = "multi_thread")]
async fn a_random_break_of_each_link_gets_one_true_diagnosis_until_its_repair() {
    let seed = std::env::var(SEED_VARIABLE).map_or_else(|_| fastrand::u64(..), |seed| seed.parse().expect("a number"));
    let title = format!("{SEED_VARIABLE}={seed}");
    println!("{title}");

    let mut random = fastrand::Rng::with_seed(seed);
    let mut breakages = LINKS.map(|variants| &variants[random.usize(..variants.len())]);
    random.shuffle(&mut breakages);
    break_and_repair(&title, &breakages).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn every_break_gets_one_true_diagnosis_until_its_repair() {
        super::break_and_repair("all breakages", &Vec::from_iter(super::LINKS.into_iter().flatten())).await;
    }
}

/// A site in its own namespace, whose name does not hint at the cause.
struct BrokenSite {
    namespace: String,
    breakage: &'static Breakage,
    visitor: Visitor,
}

impl fmt::Display for BrokenSite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} with {:?}", self.namespace, self.breakage)
    }
}

async fn break_and_repair(title: &str, breakages: &[&'static Breakage]) {
    let cluster = start_cluster().await;
    let dashboard = Dashboard::start(&cluster).await;
    let sites = Vec::from_iter(breakages.iter().enumerate().map(|(index, &breakage)| {
        let namespace = format!("site-{index:02}");
        let visitor = Visitor::start(node_ip(&cluster, 0), host(&namespace), "/");
        BrokenSite { namespace, breakage, visitor }
    }));
    apply(&cluster, sites.iter().map(|site| manifest(&site.namespace, &[])));
    let control_visitors = start_controls(&cluster).await;
    let mut mismatches = settle("start", || checks::healthy(&cluster, &sites)).await;
    assert!(mismatches.is_empty(), "{title}\n{}", mismatches.join("\n"));

    let sleep_before = asleep_since(&cluster);
    let (stop_watching, stopped) = oneshot::channel();
    let false_alerts = tokio::spawn(watch_controls(cluster.client().clone(), stopped));

    apply(&cluster, sites.iter().map(|site| manifest(&site.namespace, site.breakage.edits)));
    for site in &sites {
        if let Some(object) = site.breakage.deleted {
            run(&cluster, &format!("delete {object} -n {}", site.namespace));
        }
    }
    run(&cluster, &format!("rollout restart deployment/web -n {ROLLING}"));
    mismatches.extend(settle("break", || checks::diagnosed(&cluster, &sites)).await);
    mismatches.extend(settle("compare", || checks::agreed(&cluster, &dashboard, &sites)).await);

    // Asking about a sleeping site must not wake it.
    cluster.minictl(&["why", &format!("http://{}/", host(ASLEEP)), "-n", ASLEEP]);
    dashboard.section(ASLEEP, "sites").await;

    apply(&cluster, sites.iter().map(|site| manifest(&site.namespace, &[])));
    mismatches.extend(settle("repair", || checks::healthy(&cluster, &sites)).await);
    mismatches.extend(checks::traffic_is_private(&cluster, &sites).await);

    run(&cluster, &format!("rollout status deployment/web -n {ROLLING}"));
    stop_watching.send(()).expect("the watch runs");
    mismatches.extend(false_alerts.await.expect("the watch ends"));
    let sleep_after = asleep_since(&cluster);
    if sleep_after != sleep_before {
        mismatches.push(format!("the sleeping app was woken: {sleep_before} became {sleep_after}"));
    }

    assert!(mismatches.is_empty(), "{title}: {} mismatches\n\n{}", mismatches.len(), mismatches.join("\n\n"));
    drop((sites, control_visitors));
    cluster.local.stop().expect("taken down");
}

async fn start_cluster() -> Cluster {
    let flags = vec!["--max-restart-backoff-ms=2000".to_owned()];
    let node = NodeOptions { flags, ..NodeOptions::with_memory("node-a", "2Gi") };
    let environment = vec![("MINIPOD_PROBLEM_HASTE".to_owned(), HASTE.to_owned())];
    let cluster = Cluster::start_with(Options { environment, ..Options::new(bin_dir(), vec![node]) }).await;
    run(&cluster, &format!("image load {} --node=node-a", image("nginx").display()));
    cluster
}

/// Starts the control sites and their visitors, and waits until each is in its intended state.
async fn start_controls(cluster: &Cluster) -> Vec<Visitor> {
    apply(cluster, CONTROLS.iter().map(|control| manifest(control.namespace, control.edits)));

    let mut visitors = Vec::new();
    for control in CONTROLS {
        let Some((path, status)) = control.request else { continue };
        let visitor = Visitor::start(node_ip(cluster, 0), host(control.namespace), path);
        wait::until(control.namespace, || async { visitor.expect_status(status) }).await;
        visitors.push(visitor);
    }

    cluster.until_output_has(&["why", "deployment/web", "-n", ASLEEP], "sleeping since").await;
    visitors
}

/// Collects the lasting problems of the control sites.
async fn watch_controls(client: Client, mut stopped: oneshot::Receiver<()>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    while tokio::time::timeout(POLL_INTERVAL, &mut stopped).await.is_err() {
        for problem in client.problems("").await.expect("the problems").problems {
            if CONTROLS.iter().any(|control| control.namespace == problem.namespace) {
                found.insert(format!("false alert in {}: {}: {}", problem.namespace, problem.kind, problem.cause));
            }
        }
    }
    found
}

/// Waits until `check` finds no mismatch. After the timeout, returns the remaining ones.
async fn settle<F: Future<Output = Vec<String>>>(phase: &str, check: impl Fn() -> F) -> Vec<String> {
    let started = Instant::now();
    loop {
        let mismatches = check().await;
        if mismatches.is_empty() || started.elapsed() > PHASE_TIMEOUT {
            println!("{phase}: {} mismatches after {:.1?}", mismatches.len(), started.elapsed());
            return mismatches.iter().map(|mismatch| format!("{phase}: {mismatch}")).collect();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn asleep_since(cluster: &Cluster) -> String {
    let path = "{.status.conditions[?(@.type==\"Sleeping\")].lastTransitionTime}";
    let since = run(cluster, &format!("get deployment/web -n {ASLEEP} -o jsonpath={path}"));
    assert!(!since.trim().is_empty(), "the app has no Sleeping condition");
    since
}

fn apply(cluster: &Cluster, manifests: impl Iterator<Item = String>) {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().expect("a file");
    std::fs::write(&file, Vec::from_iter(manifests).join("---\n")).expect("written");
    run(cluster, &format!("apply -f {}", file.path().display()));
}

/// The output of a minictl command that must succeed.
fn run(cluster: &Cluster, words: &str) -> String {
    let output = cluster.minictl(&Vec::from_iter(words.split(' ')));
    assert!(output.status.success(), "minictl {words}: {}", text(&output.stderr));
    text(&output.stdout)
}
