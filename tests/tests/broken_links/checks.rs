//! What must hold in each phase of the test. Each check returns all mismatches that it finds.

use minipod_client::Client;
use minipod_proto::v1::{Problem, ProblemList, ProblemSubject, TrafficRequest};
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::target::Target;
use serde_json::Value;

use super::cases::{ROLLING, host};
use super::dashboard::Dashboard;
use super::{BrokenSite, run};

/// Every site serves its visitors, and has neither a lasting nor a pending problem.
pub(super) async fn healthy(cluster: &Cluster, sites: &[BrokenSite]) -> Vec<String> {
    let list = problems(cluster).await;
    let mut mismatches = Vec::new();
    for site in sites {
        mismatches.extend(site.visitor.expect_status(200).err().map(|error| format!("{site}: {error}")));
        mismatches.extend(described(&list, site).iter().map(|problem| format!("{site}: still has {problem}")));
    }
    mismatches
}

/// Every site fails its visitors, and has a lasting, critical problem with the true cause.
pub(super) async fn diagnosed(cluster: &Cluster, sites: &[BrokenSite]) -> Vec<String> {
    let list = problems(cluster).await;
    let mut mismatches = Vec::new();
    for site in sites {
        if site.visitor.expect_status(200).is_ok() {
            mismatches.push(format!("{site}: requests still succeed"));
        } else if true_problem(&list, site).is_none() {
            mismatches.push(lacks_problem(&list, site));
        }
    }
    mismatches
}

/// All commands and the dashboard give the cause of each site's problem.
pub(super) async fn agreed(cluster: &Cluster, dashboard: &Dashboard, sites: &[BrokenSite]) -> Vec<String> {
    let check: Value = serde_json::from_slice(&cluster.minictl(&["check", "-o", "json"]).stdout).expect("JSON");
    let warnings = Vec::from_iter(check["warnings"].as_array().expect("warnings").iter().filter_map(Value::as_str));

    let mut mismatches = Vec::new();
    for site in sites {
        let list = problems(cluster).await;
        let Some(problem) = true_problem(&list, site) else {
            mismatches.push(lacks_problem(&list, site));
            continue;
        };

        let namespace = site.namespace.as_str();
        let url = format!("http://{}/", host(namespace));
        let own_warnings = Vec::from_iter(warnings.iter().copied().filter(|warning| warning.contains(namespace)));
        for (reader, output) in [
            ("problems", output_of(cluster, &["problems", "-n", namespace])),
            ("why URL", output_of(cluster, &["why", &url, "-n", namespace])),
            ("why ingress/web", output_of(cluster, &["why", "ingress/web", "-n", namespace])),
            ("check", own_warnings.join("\n")),
            ("the dashboard", dashboard.section(namespace, "problems").await),
        ] {
            let is_same = without_counts(&output).contains(&without_counts(&problem.cause));
            if !is_same || !names_true_cause(&output, site) || output.contains("No step is wrong") {
                mismatches.push(format!("{site}: the cause is {:?}, but {reader} says:\n{output}", problem.cause));
            }
        }

        let shown = dashboard.section(namespace, "sites").await;
        if !shown.contains("state failing") {
            mismatches.push(format!("{site}: the dashboard does not show the site as failing:\n{shown}"));
        }
    }
    mismatches
}

/// An administrator sees the traffic of every site, and a team only its own, whatever it asks for.
pub(super) async fn traffic_is_private(cluster: &Cluster, sites: &[BrokenSite]) -> Vec<String> {
    run(cluster, &format!("create serviceaccount anna -n {ROLLING}"));
    run(cluster, &format!("create rolebinding anna -n {ROLLING} --clusterrole=view --serviceaccount={ROLLING}:anna"));
    let admin = cluster.local.admin_kubeconfig();
    let kubeconfig = tempfile::NamedTempFile::new().expect("a file");
    let content = run(cluster, &format!("--kubeconfig {} create kubeconfig anna -n {ROLLING}", admin.display()));
    std::fs::write(&kubeconfig, content).expect("written");
    let team = Target::read(kubeconfig.path()).and_then(|target| target.client()).expect("a client");

    let mut mismatches = Vec::new();
    let all = namespaces_with_traffic(cluster.client(), "").await;
    mismatches
        .extend(sites.iter().filter(|site| !all.contains(&site.namespace)).map(|site| format!("{site}: no traffic")));
    for (asked, expected) in [("", ROLLING), (ROLLING, ROLLING), (sites[0].namespace.as_str(), "")] {
        let seen = namespaces_with_traffic(&team, asked).await.join(" ");
        if seen != expected {
            mismatches.push(format!("the team asks for the traffic of {asked:?}, and gets that of {seen:?}"));
        }
    }
    mismatches
}

async fn namespaces_with_traffic(client: &Client, namespace: &str) -> Vec<String> {
    let request = TrafficRequest { namespace: namespace.to_owned(), ..TrafficRequest::default() };
    client.traffic(request).await.expect("the traffic").routes.into_iter().map(|route| route.namespace).collect()
}

async fn problems(cluster: &Cluster) -> ProblemList {
    cluster.client().problems("").await.expect("the problems")
}

fn true_problem<'a>(list: &'a ProblemList, site: &BrokenSite) -> Option<&'a Problem> {
    let ingress = ProblemSubject { kind: "Ingress".into(), namespace: site.namespace.clone(), name: "web".into() };
    let mut critical = list.problems.iter().filter(|problem| problem.severity == "critical");
    critical.find(|problem| problem.concerns(&ingress) && names_true_cause(&problem.cause, site))
}

fn lacks_problem(list: &ProblemList, site: &BrokenSite) -> String {
    format!("{site}: no lasting, critical problem of the Ingress has the true cause: {:#?}", described(list, site))
}

fn described(list: &ProblemList, site: &BrokenSite) -> Vec<String> {
    let mut lines = Vec::new();
    for (stage, problems) in [("lasting", &list.problems), ("pending", &list.pending)] {
        for problem in problems.iter().filter(|problem| problem.namespace == site.namespace) {
            let related = Vec::from_iter(problem.related.iter().map(|object| object.kind.as_str())).join(", ");
            lines
                .push(format!("{stage} {} {} (related: {related}): {}", problem.severity, problem.kind, problem.cause));
        }
    }
    lines
}

fn names_true_cause(output: &str, site: &BrokenSite) -> bool {
    let unwrapped = Vec::from_iter(output.split_whitespace()).join(" ");
    site.breakage.cause_words.iter().all(|word| unwrapped.contains(word))
}

/// Keeps only the letters, because commands wrap lines, and counts grow between two commands.
fn without_counts(output: &str) -> String {
    output.chars().filter(char::is_ascii_alphabetic).collect()
}

fn output_of(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.minictl(arguments);
    text(&output.stdout) + &text(&output.stderr)
}
