//! Tests of the `Problems` gRPC service, which lists the cluster's persistent failures. The rules are tested in
//! `minipod_apiserver_problem_rules`.

use std::time::Duration;

use minipod_apiserver::serve::Config;
use minipod_apiserver_problem_rules::TimeScale;
use minipod_client::{Client, DeleteOptions, Impersonation, Options, Query};
use minipod_identity::user::NODES;
use minipod_proto::{
    Resource,
    v1::{Pod, ProblemList, ProblemSubject, Toleration},
};

use super::{binding, kubernetes::User, long_timeout_options, object, refused};
use crate::{
    identity::SecureCluster,
    support::{self, Cluster, Server, eventually},
};

fn shorten_thresholds(config: &mut Config) {
    config.problem_time_scale = TimeScale::divided_by(1_000);
}

/// Waits until the list has no caveats (`doubts`) and contains exactly these problems, each as `KIND NAMESPACE/NAME`.
async fn until_listed(client: &Client, namespace: &str, wanted: &[&str]) -> ProblemList {
    eventually(&format!("the problems are {wanted:?}"), || async {
        let list = client.problems(namespace).await.map_err(|error| error.to_string())?;
        let found =
            list.problems.iter().map(|problem| format!("{} {}/{}", problem.kind, problem.namespace, problem.name));
        let is_wanted = found.collect::<Vec<_>>() == wanted && list.doubts.is_empty();
        if is_wanted { Ok(list) } else { Err(format!("{list:?}")) }
    })
    .await
}

async fn create_pod(admin: &Client, (namespace, name): (&str, &str), node: &str, phase: &str) {
    let mut pod = support::pod(name, "1m", "1Mi");
    (pod.meta_mut().namespace, pod.spec_mut().node_name) = (namespace.into(), node.into());
    // The server may already have tainted the node as unreachable.
    pod.spec_mut().tolerations.push(Toleration { operator: "Exists".into(), ..Toleration::default() });

    let created = eventually("the pod is created", || async {
        admin.create(pod.clone()).await.map_err(|error| error.to_string())
    });
    let mut pod = created.await;
    // The server may mark the pod of an unreachable node meanwhile.
    pod.meta_mut().resource_version.clear();
    pod.status_mut().phase = phase.into();
    admin.update_status(pod).await.expect("the status is written");
}

#[tokio::test]
async fn a_new_server_marks_its_list_uncertain_only_until_all_nodes_report() {
    let cluster = Cluster::with(|_| {}).await;
    let client = Client::new(&long_timeout_options(&format!("http://{}", cluster.server.address))).expect("a client");
    until_listed(&client, "", &[]).await;
    client.create(support::node("quiet", "4", "4Gi", "10")).await.expect("the node is created");
    eventually("the list is in doubt", || async {
        let doubts = client.problems("").await.expect("the problems").doubts.concat();
        if doubts.contains("a node has not reported") { Ok(()) } else { Err(doubts) }
    })
    .await;
}

#[tokio::test]
async fn two_servers_list_the_same_problem_until_it_ends() {
    let cluster = Cluster::with(shorten_thresholds).await;
    let mut config = support::config(&cluster.etcd);
    shorten_thresholds(&mut config);
    let second = Server::start(config).await;
    let [one, other] =
        [&cluster.server, &second].map(|server| long_timeout_options(&format!("http://{}", server.address)));
    let [one, other] = [one, other].map(|options| Client::new(&options).expect("a client"));
    assert!(until_listed(&one, "", &[]).await.lacks_alarm_target);

    // One server has scanned before, and the other scans for the first time.
    create_pod(&one, ("default", "once"), "", "Failed").await;
    let mut lists = Vec::new();
    for client in [&one, &other] {
        lists.push(until_listed(client, "", &["PodFailed default/once"]).await.problems);
    }
    assert_eq!(lists[0], lists[1]);
    refused(one.problems("missing").await, "missing does not exist");
    refused(one.problems("A/b").await, "is no name");

    one.delete::<Pod>("default", "once", &DeleteOptions::default()).await.expect("the pod is deleted");
    until_listed(&one, "", &[]).await;
    until_listed(&other, "", &[]).await;
}

#[tokio::test]
async fn a_new_server_does_not_report_its_working_datastore() {
    let secure = SecureCluster::with_config(|_| {}).await;
    secure.add(object("Namespace", "name: bob", "")).await;

    let list = secure.admin().problems("").await.expect("the problems");
    assert!(list.problems.iter().chain(&list.pending).all(|problem| problem.kind != "StoreDown"), "{list:?}");
}

#[tokio::test]
async fn a_new_server_shows_a_pending_problem_to_its_team_only() {
    let secure = SecureCluster::with_config(|_| {}).await;
    secure.add(object("Namespace", "name: bob", "")).await;
    secure.add(binding("bob", "bob", "view")).await;
    secure.add(binding("default", "ann", "view")).await;
    for name in ["one", "two"] {
        create_pod(&secure.admin(), ("default", name), "", "Failed").await;
    }

    let ann = secure.client("ann", "");
    let subject = ProblemSubject { kind: "Pod".into(), namespace: "default".into(), name: "two".into() };
    let list = eventually("the problem is pending", || async {
        let list = ann.problems_of(&subject).await.map_err(|error| error.to_string())?;
        if list.pending.len() == 1 { Ok(list) } else { Err(format!("{list:?}")) }
    })
    .await;
    assert!(list.problems.is_empty() && list.pending[0].id == "PodFailed/Pod/default/two", "{list:?}");
    assert!(until_listed(&secure.client("bob", ""), "", &[]).await.pending.is_empty());
}

#[tokio::test]
async fn problems_cost_no_write_and_are_listed_without_the_store() {
    let mut secure = SecureCluster::with_config(shorten_thresholds).await;
    let admin = secure.admin();
    let team = secure.client("team", "");
    create_pod(&admin, ("default", "once"), "", "Failed").await;
    secure.add(binding("default", "team", "view")).await;
    until_listed(&team, "", &["PodFailed default/once"]).await;
    let monitor = User::with_role(&secure, "system:monitoring", "").await;
    monitor.until_metric(r#"minipod_problems{kind="PodFailed",namespace="default",severity="warning"} 1"#).await;

    // The server's own setup may still be writing. If listing problems caused writes, the revision would never stay the
    // same.
    let revision = async || admin.list::<Pod>(&Query::namespace("default")).await.expect("the pods").revision;
    eventually("requests leave the datastore as it is", || async {
        let before = revision().await;
        for _ in 0..20 {
            team.problems("").await.expect("the problems");
        }
        if revision().await == before { Ok(()) } else { Err(format!("a write after {before}")) }
    })
    .await;

    secure.cluster.etcd.kill();
    let list = eventually("the list is in doubt", || async {
        let list = team.problems("").await.expect("an answer from the cache");
        if list.doubts.is_empty() { Err(format!("{list:?}")) } else { Ok(list) }
    });
    let list = list.await;
    assert!(list.problems.len() == 1 && list.doubts[0].contains("the datastore does not work"), "{list:?}");
}

#[tokio::test]
async fn a_team_learns_of_the_lost_node_of_its_pods_and_nothing_of_other_teams() {
    let secure = SecureCluster::with_config(|config| {
        shorten_thresholds(config);
        config.node_grace = Duration::from_millis(500);
    });
    let secure = secure.await;
    let admin = secure.admin();
    let mut node = support::node("gone", "4", "4Gi", "10");
    node.status_mut().set_condition("Ready", "True", "", "", std::time::SystemTime::now().into());
    support::register(&secure.cluster.server, node).await;
    for team in ["ann", "bob", "eve"] {
        secure.add(object("Namespace", &format!("name: {team}"), "")).await;
        secure.add(binding(team, team, "view")).await;
    }
    create_pod(&admin, ("ann", "web"), "gone", "Running").await;
    create_pod(&admin, ("bob", "web"), "gone", "Running").await;
    assert!(!until_listed(&admin, "", &["NodeLost /gone"]).await.is_partial);
    until_listed(&admin, "bob", &["NodeLost bob/gone"]).await;

    let of_ann = until_listed(&secure.client("ann", ""), "", &["NodeLost ann/gone"]).await;
    assert!(of_ann.is_partial && !of_ann.lacks_alarm_target && !format!("{of_ann:?}").contains("bob"), "{of_ann:?}");
    until_listed(&secure.client("eve", ""), "", &[]).await;
    refused(secure.client("ann", "").problems("bob").await, "may not list pods in the namespace bob");
    let rule = "rules: [{verbs: [list], apiGroups: [''], resources: [nodes]}]";
    secure.add(object("ClusterRole", "name: machines", rule)).await;
    secure.add(binding("", "janitor", "machines")).await;
    assert!(until_listed(&secure.client("janitor", ""), "", &["NodeLost /gone"]).await.is_partial);
    secure.add(binding("", "system:node:gone", "view")).await;
    refused(secure.client("system:node:gone", NODES).problems("").await, "it is a node");

    // Permission to impersonate ann for some requests does not reveal her problems.
    let rule = "{verbs: ['impersonate:user-info'], apiGroups: [authentication.k8s.io], resources: [users]}";
    secure.add(object("ClusterRole", "name: deputy", &format!("rules: [{rule}]"))).await;
    secure.add(binding("", "deputy", "deputy")).await;
    let impersonation = Some(Impersonation { user: "ann".into(), groups: Vec::new() });
    let deputy = Client::new(&Options { impersonation, ..secure.options("deputy", "") }).expect("a client");
    eventually("the deputy is refused for the request", || async {
        let error = deputy.problems("").await.expect_err("a refusal").to_string();
        if error.contains("impersonate-on:user-info:list") { Ok(()) } else { Err(error) }
    })
    .await;
}
