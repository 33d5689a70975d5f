//! Gathers the facts of the cluster's view.

use std::collections::BTreeMap;
use std::rc::Rc;

use minipod_page::{
    AppName, AppRow, ClusterView, Health, NodeBox, NodeGauge, PageNotice, PageRoute, PodTile, ProblemReport,
    ProblemRow, StateText, ViewPart,
};
use minipod_proto::v1::{Amounts, PersistentVolumeClaim, Time, UsageReport, UsageRequest};
use minipod_proto::{Kind, Resource};

use super::addresses::AddressIndex;
use super::board::CallPace;
use super::pods::{NodeAmounts, NodeSummary, PodSummary};
use super::problems;
use super::sources::{ViewSources, items_of, map_part, merged};
use super::workloads::{AppIndex, AppSummary};
use crate::error::CliError;
use crate::view::age;

/// With more nodes or pods, the page does not measure them. It sums them up anyway.
const MAX_MEASURED: [(Kind, usize); 2] = [(Kind::Node, 100), (Kind::Pod, 500)];

const PARTIAL: &str = "your login may not see all problems";

type ClaimsByName<'a> = BTreeMap<(&'a str, &'a str), &'a PersistentVolumeClaim>;

/// The page picks the share of `route` from the result.
pub async fn view(look: &ViewSources<'_>, route: &PageRoute) -> Result<ClusterView, PageNotice> {
    let boards = look.boards;
    let (nodes, (pods, only_namespaces), workloads, services, ingresses, claims) = tokio::join!(
        look.objects(&boards.nodes, Kind::Node),
        look.objects_and_namespaces(&boards.pods, Kind::Pod),
        look.workloads_by_kind(),
        look.objects(&boards.services, Kind::Service),
        look.objects(&boards.ingresses, Kind::Ingress),
        look.objects(&boards.claims, Kind::PersistentVolumeClaim),
    );
    let has_all_pods = pods.shown().is_some() && only_namespaces.is_empty();
    if let PageRoute::Namespace(namespace) = route
        && pods.shown().is_some()
        && !has_all_pods
        && !only_namespaces.contains(namespace)
    {
        return Err(PageNotice::NotAllowed(format!("the pods of the namespace {namespace}")));
    }
    let (node_usage, pod_usage) = tokio::join!(
        measure(look, Kind::Node, items_of(&nodes).len()),
        measure(look, Kind::Pod, if has_all_pods { items_of(&pods).len() } else { 0 }),
    );
    let workloads = merged(workloads.into_iter().map(|(_, part)| part));
    let apps = AppIndex::new(items_of(&workloads));
    let problems = map_part(&look.problems, |list| ProblemReport {
        rows: problems::rows(list, &apps),
        left_out: list.left_out as usize,
        // The title of a team's view says that it shows only a part.
        doubts: list
            .doubts
            .iter()
            .cloned()
            .chain((list.is_partial && only_namespaces.is_empty()).then(|| PARTIAL.to_owned()))
            .collect(),
        lacks_alarm_target: list.lacks_alarm_target,
    });

    let worst = worst_problems(problems.shown().map_or(&[], |report| &report.rows));
    let routes = items_of(&ingresses).iter().map(Rc::as_ref);
    let addresses = AddressIndex::new(items_of(&services), routes, look.sources.site_ports);
    let claims: ClaimsByName<'_> =
        items_of(&claims).iter().map(|claim| ((claim.namespace(), claim.name()), &**claim)).collect();
    let rows = items_of(&workloads).iter().filter_map(|workload| workload.app.as_ref()).map(|app| AppRow {
        name: app.name.clone(),
        health: app.state.health.min(worst.get(&app.name).copied().unwrap_or_default()),
        state: app.state.text.clone(),
        urls: addresses.outer(app).into_iter().map(|address| address.url).collect(),
        sleep: app.sleep_setting(),
        backup: oldest_backup(app, &claims, look.now),
    });
    Ok(ClusterView {
        apps: map_part(&workloads, |_| rows.collect()),
        nodes: map_part(&nodes, |nodes| boxes(nodes, has_all_pods.then(|| items_of(&pods)), [&node_usage, &pod_usage])),
        pods: map_part(&pods, |pods| tiles(pods, &apps, &pod_usage, look.now)),
        problems,
        only_namespaces,
    })
}

/// The use of all nodes or pods. It is only a detail, so a failure gives an empty report.
async fn measure(look: &ViewSources<'_>, kind: Kind, count: usize) -> Rc<UsageReport> {
    if !MAX_MEASURED.iter().any(|(measured, most)| *measured == kind && (1..=*most).contains(&count)) {
        return Rc::default();
    }
    let client = look.sources.connection.client.clone();
    let call = async move { client.usage(kind, UsageRequest::default()).await.map_err(CliError::from) };
    match look.part(look.boards.usage.ask(kind.name().to_owned(), CallPace::SLOW, call).await) {
        ViewPart::Shown(report) => report,
        _ => Rc::default(),
    }
}

fn worst_problems(rows: &[ProblemRow]) -> BTreeMap<AppName, Health> {
    let mut worst = BTreeMap::<AppName, Health>::new();
    for (row, app) in rows.iter().filter_map(|row| Some((row, problems::app_of(row)?))) {
        let health = worst.entry(app.clone()).or_default();
        *health = problems::health_of(row).min(*health);
    }
    worst
}

fn oldest_backup(app: &AppSummary, claims: &ClaimsByName<'_>, now: Time) -> StateText {
    let own = app.claims.iter().filter_map(|name| claims.get(&(app.name.namespace.as_str(), name.as_str())));
    let data: Vec<_> = own.filter(|claim| claim.is_directory()).map(|claim| claim.data()).collect();
    let health = if data.iter().all(|data| data.backup_problem.is_empty()) { Health::Neutral } else { Health::Warning };
    let times = data.iter().map(|data| data.backup.as_ref().map(|backup| backup.time));
    match times.min_by_key(|time| time.map(|time| time.seconds)) {
        None => StateText::default(),
        Some(None) => StateText::new(health, "none"),
        Some(time) => StateText::new(health, format!("{} old", age::since(time, now))),
    }
}

/// `all_pods` is `None` if the login may not read all of them.
fn boxes(nodes: &[Rc<NodeSummary>], all_pods: Option<&[Rc<PodSummary>]>, usage: [&UsageReport; 2]) -> Vec<NodeBox> {
    let mut requests = BTreeMap::<&str, NodeAmounts>::new();
    for pod in all_pods.unwrap_or_default() {
        let sum = requests.entry(&pod.tile.node).or_default();
        sum.cpu_millis = sum.cpu_millis.saturating_add(pod.requests.cpu_millis);
        sum.memory_bytes = sum.memory_bytes.saturating_add(pod.requests.memory_bytes);
    }
    let boxes = nodes.iter().map(|node| {
        let requested = all_pods.map(|_| requests.get(node.name.as_str()).copied().unwrap_or_default());
        let is_empty = all_pods.is_some() && !requests.contains_key(node.name.as_str());
        let used = use_of(node, is_empty, usage);
        NodeBox {
            name: node.name.clone(),
            state: node.state.clone(),
            cpu_millis: NodeGauge {
                capacity: node.allocatable.cpu_millis,
                requested: requested.map(|sum| sum.cpu_millis),
                used: used.map(|used| used.cpu_micros / 1_000),
            },
            memory_bytes: NodeGauge {
                capacity: node.allocatable.memory_bytes,
                requested: requested.map(|sum| sum.memory_bytes),
                used: used.map(|used| used.memory_bytes),
            },
        }
    });
    boxes.collect()
}

/// The use of a node's machine. A node that offers only a small part of its machine, as those of `minictl up` do, gets
/// the use of its pods instead.
fn use_of(node: &NodeSummary, is_empty: bool, reports: [&UsageReport; 2]) -> Option<Amounts> {
    let [machine, pods] = reports.map(|report| report.nodes.iter().find(|usage| usage.node == node.name));
    if node.allocatable.memory_bytes >= machine?.capacity?.memory_bytes / 2 {
        return machine?.used;
    }
    let mut sum = Amounts::default();
    if !is_empty {
        for used in pods.filter(|pods| pods.problem.is_empty())?.containers.iter().filter_map(|usage| usage.used) {
            sum.cpu_micros = sum.cpu_micros.saturating_add(used.cpu_micros);
            sum.memory_bytes = sum.memory_bytes.saturating_add(used.memory_bytes);
        }
    }
    Some(sum)
}

fn tiles(pods: &[Rc<PodSummary>], apps: &AppIndex<'_>, usage: &UsageReport, now: Time) -> Vec<PodTile> {
    let mut used_bytes = BTreeMap::<(&str, &str), u64>::new();
    for container in usage.nodes.iter().flat_map(|node| &node.containers) {
        let sum = used_bytes.entry((&container.namespace, &container.pod)).or_default();
        *sum = sum.saturating_add(container.used.unwrap_or_default().memory_bytes);
    }
    let tiles = pods.iter().map(|pod| {
        let used = used_bytes.get(&(pod.tile.namespace.as_str(), pod.tile.name.as_str())).copied().unwrap_or(0);
        PodTile { memory_bytes: used.max(pod.tile.memory_bytes), ..pod.to_tile(apps.name_of(pod.owner.as_ref()), now) }
    });
    tiles.collect()
}
