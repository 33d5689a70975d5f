//! Collects the data for the dashboard's view of one pod, including its injected sidecars. The pod may be a deleted one
//! whose logs its node retains (`RetainedPod`).

use std::rc::Rc;

use minictl_core::commands::timeline::recorded;
use minictl_core::connection::Connection;
use minictl_core::container_states::status_of;
use minictl_core::error::CliError;
use minictl_core::view::{age, injected_sidecars, timeline};
use minictl_core::why;
use minipod_client::{ClientError, Logs};
use minipod_component_base::clock::boot_ms;
use minipod_dashboard_html::{
    ContainerCard, Health, LabeledValue, LogExcerpt, PageNotice, PageRoute, PodTile, PodView, StartTimeline, StateText,
    UsageSample, ViewPart,
};
use minipod_proto::v1::{Container, FindRetainedPodsRequest, LogsRequest, Pod, RetainedPod, UsageRequest};
use minipod_proto::{Kind, Resource, node_loss, resources};

use super::addresses::AddressIndex;
use super::cache::RefreshPolicy;
use super::links::AppLinks;
use super::pods::{self, NodeAmounts, PodSummary, UsageHistories};
use super::sources::{ViewContext, items_of, map_part, required};
use super::workloads::{AppIndex, WorkloadName};

/// The dashboard shows the tail of a log, limited to this many lines and bytes.
const LOG_LINES: i64 = 200;
const LOG_BYTES: usize = 64 << 10;

/// `deleted_uid` is empty for the newest pod with this name. `container` and `is_previous` choose the log.
pub async fn view(
    context: &ViewContext<'_>,
    (namespace, name): (&str, &str),
    deleted_uid: &str,
    container: &str,
    is_previous: bool,
) -> Result<PodView, PageNotice> {
    let connection = context.sources.connection.in_namespace(namespace);
    let subject = format!("pod {namespace}/{name}");
    let read =
        context.caches.pod.fetch(subject.clone(), RefreshPolicy::QUICK, read_pod(connection.clone(), name.to_owned()));
    let (pod, workloads) = tokio::join!(read, context.workloads_by_kind());
    let apps = AppIndex::new(workloads.iter().flat_map(|(_, part)| items_of(part)));
    let request = LogsRequest {
        namespace: namespace.to_owned(),
        pod: name.to_owned(),
        container: container.to_owned(),
        previous: is_previous,
        tail_lines: Some(LOG_LINES),
        ..LogsRequest::default()
    };
    match Option::clone(&*required(context.part(pod), &subject)?).filter(|_| deleted_uid.is_empty()) {
        Some(pod) => Ok(present_pod(context, connection, Rc::new(pod), &apps, request).await),
        None => deleted_pod(context, subject, deleted_uid, &apps, request).await,
    }
}

async fn read_pod(connection: Connection, name: String) -> Result<Option<Pod>, CliError> {
    match connection.client.get(&connection.namespace, &name).await {
        Err(error) if error.is_not_found() => Ok(None),
        pod => Ok(Some(pod?)),
    }
}

async fn present_pod(
    context: &ViewContext<'_>,
    connection: Connection,
    pod: Rc<Pod>,
    apps: &AppIndex<'_>,
    mut request: LogsRequest,
) -> PodView {
    if request.container.is_empty() {
        request.container = pod.default_container().to_owned();
    }
    let caches = context.caches;
    let uid = pod.uid();
    let histories = &context.sources.histories;
    let timeline_connection = connection.clone();
    let timeline_pod = Rc::clone(&pod);
    let read_timeline = async move { recorded(&timeline_connection, &timeline_pod).await };
    let client = connection.client.clone();
    let log_request = request.clone();
    let read_log = async move { log_tail(client.logs(log_request).await).await };
    let (why, recorded, usage, log) = tokio::join!(
        context.why(uid.to_owned(), RefreshPolicy::SLOW, explain(connection.clone(), Rc::clone(&pod))),
        caches.timelines.fetch(uid.to_owned(), RefreshPolicy::SLOW, read_timeline),
        caches.samples.fetch(
            uid.to_owned(),
            RefreshPolicy::QUICK,
            sample(connection, Rc::clone(&pod), Rc::clone(histories))
        ),
        log(context, uid, &request, RefreshPolicy::QUICK, read_log),
    );

    let summary = PodSummary::new(&pod);
    let problem_index = context.problem_index(&AppLinks::new(apps, &AddressIndex::default(), &[]));
    let tile = summary.to_tile(apps.name_of(summary.owner.as_ref()), &problem_index, context.now);
    let mut problems = problem_index.rows;
    let own_routes = [PageRoute::pod(&tile.namespace, &tile.name), PageRoute::Node(tile.node.clone())];
    problems.retain(|row| match &row.route {
        Some(route @ (PageRoute::Pod { .. } | PageRoute::Node(_))) => own_routes.contains(route),
        _ => tile.app.as_ref().is_some_and(|app| row.apps.contains(app)),
    });
    let address = Some(&pod.status().pod_ip).filter(|address| !address.is_empty());
    let spec = pod.spec();
    PodView {
        pod: tile,
        deleted_uid: None,
        facts: Vec::from_iter(address.map(|address| LabeledValue::new("Address", Health::Neutral, address))),
        problems,
        why,
        start: map_part(&context.part(recorded), |recorded| StartTimeline {
            stages: timeline::stages(&pod, timeline::rows(&pod, recorded), context.now),
            note: timeline::note(&pod, recorded).unwrap_or_default(),
        }),
        containers: spec
            .containers
            .iter()
            .chain(&spec.init_containers)
            .map(|container| card(&pod, container, histories))
            .collect(),
        usage: map_part(&context.part(usage), |_| ()),
        log,
    }
}

async fn explain(connection: Connection, pod: Rc<Pod>) -> Result<String, CliError> {
    let (state, surroundings) = tokio::join!(why::of_pod(&connection, &pod, None), why::pod_context(&connection, &pod));
    Ok(state? + &surroundings)
}

/// Measures the containers of a pod, and adds the result to their histories.
async fn sample(connection: Connection, pod: Rc<Pod>, histories: Rc<UsageHistories>) -> Result<(), CliError> {
    if pod.node_name().is_none() || pod.is_terminal() {
        return Ok(());
    }

    let request =
        UsageRequest { namespace: pod.namespace().into(), name: pod.name().into(), ..UsageRequest::default() };
    for node in connection.client.usage(Kind::Pod, request).await?.nodes {
        if !node.problem.is_empty() {
            return Err(CliError::FailedWithoutHint(node.problem));
        }
        for (container, used) in node.containers.iter().filter_map(|usage| Some((&usage.container, usage.used?))) {
            let sample =
                UsageSample { at_ms: boot_ms(), cpu_millis: used.cpu_micros / 1_000, memory_bytes: used.memory_bytes };
            histories.add(pod.uid(), container, sample);
        }
    }

    Ok(())
}

/// Omits the container's command and environment variables, because they may contain passwords.
fn card(pod: &Pod, container: &Container, histories: &UsageHistories) -> ContainerCard {
    let status = status_of(pod, &container.name);
    let limits = NodeAmounts::from(resources::container_limits(container).unwrap_or_default());
    let role = match pod.spec().helper(&container.name) {
        Some(sidecar) => format!("sidecar from {}", injected_sidecars::origin(sidecar)),
        None if container.is_sidecar() => "sidecar".to_owned(),
        None if pod.spec().init_containers.iter().any(|init| init.name == container.name) => "init".to_owned(),
        None => String::new(),
    };
    ContainerCard {
        name: container.name.clone(),
        role,
        image: container.image.clone(),
        state: match status {
            _ if node_loss::has_stale_status(pod) && !pod.is_terminal() => StateText::new(Health::Warning, "Unknown"),
            Some(status) => pods::container_state(pod, status),
            None => StateText::new(Health::Changing, "Waiting"),
        },
        restarts: status.map_or(0, |status| status.restart_count.unsigned_abs().into()),
        cpu_limit_millis: Some(limits.cpu_millis).filter(|limit| *limit > 0),
        memory_limit_bytes: Some(limits.memory_bytes).filter(|limit| *limit > 0),
        samples: histories.of(pod.uid(), &container.name),
    }
}

async fn log(
    context: &ViewContext<'_>,
    pod_uid: &str,
    request: &LogsRequest,
    policy: RefreshPolicy,
    read: impl Future<Output = Result<String, CliError>> + 'static,
) -> LogExcerpt {
    let response =
        context.caches.logs.fetch(format!("{pod_uid} {} {}", request.container, request.previous), policy, read).await;
    let text = map_part(&context.part(response), |text| String::clone(text));
    LogExcerpt { container: request.container.clone(), is_previous: request.previous, text }
}

/// Keeps the tail of a log. The request's own byte limit would cut off the newest lines instead.
async fn log_tail(logs: Result<Logs, ClientError>) -> Result<String, CliError> {
    let mut logs = logs?;
    let mut end = Vec::new();
    while let Some(chunk) = logs.next().await? {
        end.extend_from_slice(&chunk);
        end.drain(..end.len().saturating_sub(LOG_BYTES));
    }
    Ok(String::from_utf8_lossy(&end).into_owned())
}

/// A deleted pod with the requested name: the one with `uid`, or the newest.
async fn deleted_pod(
    context: &ViewContext<'_>,
    subject: String,
    uid: &str,
    apps: &AppIndex<'_>,
    mut request: LogsRequest,
) -> Result<PodView, PageNotice> {
    let find = FindRetainedPodsRequest {
        namespace: request.namespace.clone(),
        pod: request.pod.clone(),
        ..Default::default()
    };
    let found = match context.deleted_pods(find, uid).await {
        ViewPart::Failed(reason) => {
            Err(PageNotice::Failed(format!("{subject} is gone, and its log is unknown: {reason}")))
        }
        found => required(found, &subject),
    }?;
    let pod = found.pods.iter().find(|pod| uid.is_empty() || pod.uid == uid).ok_or(PageNotice::NotFound(subject))?;
    if request.container.is_empty() {
        request.container = pod.container("").map(|container| container.name.clone()).unwrap_or_default();
    }

    let client = context.sources.connection.client.clone();
    let log_pod = pod.clone();
    let log_request = request.clone();
    let read_log = async move { log_tail(client.gone_pod_logs(&log_pod, log_request).await).await };
    let containers = pod.containers.iter().map(|container| ContainerCard {
        name: container.name.clone(),
        restarts: container.previous.is_some().into(),
        ..ContainerCard::default()
    });
    Ok(PodView {
        pod: PodTile {
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            app: apps.name_of(top_workload(pod).as_ref()),
            node: pod.node.clone(),
            state: pods::deleted_state(pod),
            ..PodTile::default()
        },
        deleted_uid: Some(pod.uid.clone()),
        facts: vec![LabeledValue::new(
            "Deleted",
            Health::Neutral,
            format!("{} ago", age::since(pod.removed_at, context.now)),
        )],
        containers: containers.collect(),
        log: log(context, &format!("gone {}", pod.uid), &request, RefreshPolicy::RARE, read_log).await,
        ..PodView::default()
    })
}

fn top_workload(pod: &RetainedPod) -> Option<WorkloadName> {
    let (kind, name) = pod.workloads.first()?.split_once('/')?;
    Some(WorkloadName { namespace: pod.namespace.clone(), kind: Kind::from_name(kind)?, name: name.to_owned() })
}
