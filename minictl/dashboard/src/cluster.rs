//! Collects the data for the cluster overview of the dashboard: nodes, pods, problems, and apps (top-level workloads,
//! which may *sleep*, that is, pause or scale to zero when idle).

use std::collections::BTreeMap;
use std::rc::Rc;

use minictl_core::apps::{AppInputs, AppStatus, Availability, summarize};
use minictl_core::error::CliError;
use minictl_core::view::project_names;
use minipod_dashboard_html::{
    AppGroup, AppRow, ClusterView, Health, NodeBox, NodeGauge, PageNotice, PageRoute, PodTile, ProblemReport,
    StateText, ViewPart,
};
use minipod_proto::v1::{Amounts, NodeDiskUsage, NodeUsage, ProblemList, Time, UsageReport, UsageRequest};
use minipod_proto::{Kind, Resource};

use super::addresses::AddressIndex;
use super::cache::RefreshPolicy;
use super::links::{AppLinks, ObjectName};
use super::pods::{NodeAmounts, NodeSummary, PodSummary};
use super::problems::ProblemIndex;
use super::sources::{ViewContext, items_of, map_part, merged};
use super::workloads::AppIndex;
use super::{ports, recovery, sites, volumes};

/// Above these counts the dashboard does not fetch usage, because it only shows a summary anyway.
const MAX_MEASURED: [(Kind, usize); 2] = [(Kind::Node, 100), (Kind::Pod, 500)];

const PARTIAL: &str = "you may not see all problems";

/// Collects the whole overview. The renderer picks the part that `route` selects.
pub async fn view(context: &ViewContext<'_>, route: &PageRoute) -> Result<ClusterView, PageNotice> {
    let caches = context.caches;
    let (nodes, (pods, only_namespaces), workloads, services, ingresses, claims) = tokio::join!(
        context.objects(&caches.nodes, Kind::Node),
        context.objects_and_namespaces(&caches.pods, Kind::Pod),
        context.workloads_by_kind(),
        context.objects(&caches.services, Kind::Service),
        context.objects(&caches.ingresses, Kind::Ingress),
        context.objects(&caches.claims, Kind::PersistentVolumeClaim),
    );
    let has_all_pods = pods.shown().is_some() && only_namespaces.is_empty();
    if let PageRoute::Namespace(namespace) = route
        && pods.shown().is_some()
        && !has_all_pods
        && !only_namespaces.contains(namespace)
    {
        return Err(PageNotice::NotAllowed(format!("the pods of the namespace {namespace}")));
    }
    if let PageRoute::Namespace(namespace) = route
        && !items_of(&pods).iter().any(|pod| pod.tile.namespace == *namespace)
    {
        check_namespace(context, namespace).await?;
    }

    let visible_claims = items_of(&claims).iter().map(Rc::as_ref).filter(|claim| match route {
        PageRoute::Namespace(namespace) => claim.namespace() == namespace.as_str(),
        _ => true,
    });
    let (node_usage, pod_usage, claim_usage, traffic, ports, recovery) = tokio::join!(
        measure(context, Kind::Node, items_of(&nodes).len()),
        measure(context, Kind::Pod, if has_all_pods { items_of(&pods).len() } else { 0 }),
        volumes::measure(context, visible_claims.collect()),
        sites::traffic(context, ""),
        ports::list(context, route),
        recovery::report(context, ""),
    );

    let workloads = merged(workloads.into_iter().map(|(_, part)| part));
    let apps = AppIndex::new(items_of(&workloads));
    let routes = items_of(&ingresses).iter().map(Rc::as_ref);
    let addresses = AddressIndex::new(items_of(&services), routes, context.sources.site_ports);
    let links = AppLinks::new(&apps, &addresses, items_of(&claims));
    let problems = context.problem_index(&links);
    let volumes = volumes::rows(items_of(&claims), &claim_usage, &links, &problems);

    let rows = apps.apps().into_iter().map(|app| {
        let state = problems.state_of(&ObjectName::of_app(&app.name), &app.state_at(context.now));
        let is_service = project_names::is_service(&app.object);
        AppRow {
            name: app.name.clone(),
            is_service,
            health: state.health,
            state: state.text,
            urls: addresses.external(app).into_iter().map(|address| address.url).collect(),
            sleep: app.sleep_setting(),
            // The line of a project answers for its services.
            recoverable: if is_service {
                StateText::default()
            } else {
                recovery::summary(&recovery, &app.name, context.now)
            },
        }
    });

    let mut statuses = Vec::new();
    if workloads.shown().is_some() && pods.shown().is_some() {
        statuses = summarize(&AppInputs {
            workloads: apps.apps().into_iter().filter_map(|app| app.facts.as_ref()).collect(),
            pods: items_of(&pods).iter().filter_map(|pod| pod.facts.as_ref()).collect(),
            problems: context.problems.shown().map(Rc::as_ref),
            recovery: recovery.shown().map(Rc::as_ref),
        });
    }

    Ok(ClusterView {
        apps: map_part(&workloads, |_| rows.collect()),
        groups: statuses.iter().map(group).collect(),
        nodes: map_part(&nodes, |nodes| {
            boxes(nodes, has_all_pods.then(|| items_of(&pods)), [&node_usage, &pod_usage], &problems)
        }),
        pods: map_part(&pods, |pods| tiles(pods, &apps, &pod_usage, &problems, context.now)),
        sites: sites::list(&traffic, &addresses, &links, &problems),
        volumes,
        ports,
        problems: map_part(&context.problems, |list| problem_report(list, &problems, only_namespaces.is_empty())),
        only_namespaces,
    })
}

fn group(status: &AppStatus) -> AppGroup {
    let health = match status.availability {
        Availability::Serving => Health::Good,
        Availability::Degraded => Health::Warning,
        Availability::Down => Health::Failing,
        Availability::Asleep => Health::Asleep,
        Availability::Stopped | Availability::JobsOnly => Health::Neutral,
    };

    AppGroup {
        namespace: status.app.namespace.clone(),
        is_project: status.app.is_project,
        state: StateText::new(health, status.state_text()),
        versions: status.versions_text(),
        recoverable: recovery::state_of(&status.recovery),
    }
}

fn problem_report(list: &ProblemList, problems: &ProblemIndex, is_whole_cluster: bool) -> ProblemReport {
    let mut caveats = list.doubts.clone();
    // For a namespace-scoped user, the title already says that the view is partial.
    if list.is_partial && is_whole_cluster {
        caveats.push(PARTIAL.to_owned());
    }

    ProblemReport {
        rows: problems.rows.clone(),
        left_out: list.left_out as usize,
        caveats,
        lacks_alert_target: list.lacks_alarm_target,
    }
}

/// The resource usage of all nodes or pods. It is only a detail, so a failure gives an empty report.
async fn measure(context: &ViewContext<'_>, kind: Kind, count: usize) -> Rc<UsageReport> {
    if !MAX_MEASURED.iter().any(|(measured, most)| *measured == kind && (1..=*most).contains(&count)) {
        return Rc::default();
    }
    let client = context.sources.connection.client.clone();
    let call = async move { client.usage(kind, UsageRequest::default()).await.map_err(CliError::from) };
    match context.part(context.caches.usage.fetch(kind.name().to_owned(), RefreshPolicy::SLOW, call).await) {
        ViewPart::Shown(report) => report,
        _ => Rc::default(),
    }
}

/// Fails if the API server says that the namespace does not exist. The user may lack permission to check.
async fn check_namespace(context: &ViewContext<'_>, namespace: &str) -> Result<(), PageNotice> {
    let client = context.sources.connection.client.clone();
    let name = namespace.to_owned();
    let call = async move {
        match client.get_object(Kind::Namespace, "", &name).await {
            Err(error) if error.is_not_found() => Ok(false),
            found => found.map(|_| true).map_err(CliError::from),
        }
    };
    match context.part(context.caches.namespace_exists.fetch(namespace.to_owned(), RefreshPolicy::QUICK, call).await) {
        ViewPart::Loading => Err(PageNotice::Loading),
        ViewPart::Shown(exists) if !*exists => Err(PageNotice::NotFound(format!("namespace {namespace}"))),
        _ => Ok(()),
    }
}

/// `all_pods` is `None` if the user may not read all of them.
fn boxes(
    nodes: &[Rc<NodeSummary>],
    all_pods: Option<&[Rc<PodSummary>]>,
    usage: [&UsageReport; 2],
    problems: &ProblemIndex,
) -> Vec<NodeBox> {
    let mut requests = BTreeMap::<&str, NodeAmounts>::new();
    for pod in all_pods.unwrap_or_default() {
        let sum = requests.entry(&pod.tile.node).or_default();
        sum.cpu_millis = sum.cpu_millis.saturating_add(pod.requests.cpu_millis);
        sum.memory_bytes = sum.memory_bytes.saturating_add(pod.requests.memory_bytes);
    }

    let boxes = nodes.iter().map(|node| {
        let requested = all_pods.map(|_| requests.get(node.name.as_str()).copied().unwrap_or_default());
        let is_empty = all_pods.is_some() && !requests.contains_key(node.name.as_str());
        let [machine, pods] = usage.map(|report| report.nodes.iter().find(|usage| usage.node == node.name));
        let whole = machine.and_then(|machine| machine.capacity);

        // The nodes of `minictl up` offer only a small part of their machine, so the machine's usage says little.
        let is_use_of_pods = whole.is_some_and(|whole| node.allocatable.memory_bytes < whole.memory_bytes / 2);
        let (capacity, used) = match whole {
            None => (node.allocatable, None),
            Some(_) if is_use_of_pods => (node.allocatable, use_of_pods(pods, is_empty)),
            Some(whole) => (
                NodeAmounts { cpu_millis: whole.cpu_micros / 1_000, memory_bytes: whole.memory_bytes },
                machine.and_then(|machine| machine.used),
            ),
        };
        NodeBox {
            name: node.name.clone(),
            state: node_state(node, problems),
            is_use_of_pods,
            cpu_millis: NodeGauge {
                capacity: capacity.cpu_millis,
                requested: requested.map(|sum| sum.cpu_millis),
                used: used.map(|used| used.cpu_micros.div_ceil(1_000)),
            },
            memory_bytes: NodeGauge {
                capacity: capacity.memory_bytes,
                requested: requested.map(|sum| sum.memory_bytes),
                used: used.map(|used| used.memory_bytes),
            },
            disk_bytes: machine.and_then(|machine| machine.disk).map(disk_gauge).unwrap_or_default(),
        }
    });
    boxes.collect()
}

/// A ready node with a problem gets a warning. The node map draws a failing node as unreachable.
fn node_state(node: &NodeSummary, problems: &ProblemIndex) -> StateText {
    let state = problems.state_of(&ObjectName::new("node", "", &node.name), &node.state);
    if node.state.health != Health::Failing && state.health == Health::Failing {
        return StateText::new(Health::Warning, state.text);
    }
    state
}

/// Space that is reserved for root counts as used, as it does for eviction.
fn disk_gauge(disk: NodeDiskUsage) -> NodeGauge {
    let used = disk.capacity_bytes.saturating_sub(disk.available_bytes);
    NodeGauge { capacity: disk.capacity_bytes, requested: None, used: Some(used) }
}

/// The resource usage of a node's pods.
fn use_of_pods(pods: Option<&NodeUsage>, is_empty: bool) -> Option<Amounts> {
    let mut sum = Amounts::default();
    if !is_empty {
        for used in pods.filter(|pods| pods.problem.is_empty())?.containers.iter().filter_map(|usage| usage.used) {
            sum.cpu_micros = sum.cpu_micros.saturating_add(used.cpu_micros);
            sum.memory_bytes = sum.memory_bytes.saturating_add(used.memory_bytes);
        }
    }
    Some(sum)
}

fn tiles(
    pods: &[Rc<PodSummary>],
    apps: &AppIndex<'_>,
    usage: &UsageReport,
    problems: &ProblemIndex,
    now: Time,
) -> Vec<PodTile> {
    let mut used_bytes = BTreeMap::<(&str, &str), u64>::new();
    for container in usage.nodes.iter().flat_map(|node| &node.containers) {
        let sum = used_bytes.entry((&container.namespace, &container.pod)).or_default();
        *sum = sum.saturating_add(container.used.unwrap_or_default().memory_bytes);
    }

    let tiles = pods.iter().map(|pod| {
        let used = used_bytes.get(&(pod.tile.namespace.as_str(), pod.tile.name.as_str())).copied().unwrap_or(0);
        PodTile {
            memory_bytes: used.max(pod.tile.memory_bytes),
            ..pod.to_tile(apps.name_of(pod.owner.as_ref()), problems, now)
        }
    });
    tiles.collect()
}
