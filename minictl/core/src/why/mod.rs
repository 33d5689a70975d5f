//! `minictl why`: prints the problems of an object or URL, and then explains its state: why a pod, workload, Service or
//! Sidecar (which injects a container into pods) is not ready, where a PersistentVolumeClaim's (PVC's) data is, or
//! where a request fails. Also covers workloads that *sleep*, that is, pause or scale to zero while idle.

mod apps;
pub(crate) mod nodes;
pub(crate) mod placement;
pub(crate) mod pods;
pub(crate) mod problems;
pub(crate) mod publishing;
pub(crate) mod rollout;
pub(crate) mod route;
pub(crate) mod sleep;
pub mod view;
pub mod volumes;

use std::collections::BTreeSet;

use clap::Args;
use minipod_client::{ClientError, Query};
use minipod_proto::v1::{Event, Explanation, Node, Object, PersistentVolumeClaim, Pod, Time};
use minipod_proto::{Kind, Resource, node_loss, templates};

use crate::args::ExplanationFormat;
use crate::connection::Connection;
use crate::console::{print, print_json, print_note, print_stderr};
use crate::error::CliError;
use crate::gateway::sites;
use crate::images::loaded;
use crate::network::view::{NetworkReports, Severity, publication};
use crate::rollouts::view::sidecar;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::view::{admission_denials, explanation, text};
use crate::volumes::view::volume_data;
use crate::{fields, network, objects, resources, targets};
use view::cron_job::CronJobRuns;
use view::problems::subject_of;
use view::report::{WhyReport, joined};
use view::{eviction_forecast, image_updates};

/// Maximum number of nodes that are read for a workload or a Service.
const NODES: usize = 20;

/// The arguments of `minictl why`.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// Pod name, URL, or KIND/NAME, such as deployment/web, service/web, ingress/web, httproute/web, pvc/data,
    /// node/a, or project/shop for a Compose project.
    #[arg(value_name = "OBJECT")]
    pub pod: String,
    /// Output format: wide lists every node; json prints the problems, pod diagnoses and request steps.
    #[arg(short, long, value_enum)]
    pub output: Option<ExplanationFormat>,
}

/// Prints the report.
pub async fn run(connection: &Connection, options: &WhyArgs) -> Result<(), CliError> {
    let (mut report, pod) = report(connection, &options.pod, options.output).await?;
    if options.output == Some(ExplanationFormat::Json) {
        if let Some(pod) = &pod {
            report.details += &pod_context(connection, pod).await;
        }
        return print_json(&report.json());
    }

    report.problem_context = crate::problems::context_of(connection, &report.problems).await;
    print(&report.text())?;
    // The user can read the first part while a slow node delays the second.
    if let Some(pod) = &pod {
        print(&pod_context(connection, pod).await)?;
    }
    if let Some(caveat) = report.problems.doubts.first() {
        print_note!("problems may be missing: {}", text::line(caveat));
    }

    Ok(())
}

/// The report for a pod name, a URL or `KIND/NAME`. If it is about a pod, also returns that pod for [`pod_context`].
pub async fn report(
    connection: &Connection,
    word: &str,
    output: Option<ExplanationFormat>,
) -> Result<(WhyReport, Option<Pod>), CliError> {
    if let Some(namespace) = apps::project_in(connection, word).await {
        return Ok((apps::project_report(connection, &namespace).await?, None));
    }

    let report = match (targets::pod_name(word), sites::RouteObject::parse(word)) {
        (Ok(name), _) => match connection.client.get::<Pod>(&connection.namespace, name).await {
            Ok(pod) => return Ok((pod_report(connection, &pod, output).await?, Some(pod))),
            Err(error) if error.is_not_found() => missing_pod_report(connection, name, error).await?,
            Err(error) => return Err(error.into()),
        },
        (_, Some(served)) => route::object(connection, served).await?,
        _ if word.contains("://") => route::url(connection, word).await?,
        _ => object_report(connection, &read_object(connection, word).await?).await?,
    };
    Ok((report, None))
}

/// Explains the sleeping StatefulSet to which a missing pod belongs. Any other missing pod is an error.
async fn missing_pod_report(connection: &Connection, name: &str, error: ClientError) -> Result<WhyReport, CliError> {
    let namespace = &connection.namespace;
    if let Some(set) =
        sleep_workloads::stateful_set_of(connection, namespace, name).await.filter(SleepWorkload::lacks_pods)
    {
        return object_report(connection, &set.object).await;
    }

    // The command in an alert may name a pod that has been replaced since.
    let hint = format!(
        "see what there is: minictl get pods -A; if it was deleted, read its logs: minictl logs {name} --gone -n \
         {namespace}; and check its replacement: minictl problems -n {namespace}"
    );
    Err(CliError::failed(CliError::from(error).message_with_causes(), hint))
}

/// The state of a pod with its reasons and events, for the dashboard, which lists the problems itself.
pub async fn of_pod(connection: &Connection, pod: &Pod, output: Option<ExplanationFormat>) -> Result<String, CliError> {
    Ok(pod_report(connection, pod, output).await?.state_text())
}

/// For an unscheduled pod it queries the scheduler. For any other pod it checks the pod's node.
async fn pod_report(
    connection: &Connection,
    pod: &Pod,
    output: Option<ExplanationFormat>,
) -> Result<WhyReport, CliError> {
    let response = match pod.node_name() {
        None => connection.client.explain(pod.namespace(), pod.name()).await,
        Some(node) => Ok(Explanation { state: format!("bound to {node}"), ..Explanation::default() }),
    };
    let response = match (response, output) {
        (Ok(response), _) => Some(response),
        (Err(error), Some(ExplanationFormat::Wide)) => return Err(error.into()),
        (Err(error), _) => {
            // This is not an error, because the pod's status still has the last reason that the scheduler gave.
            print_stderr!("the scheduler cannot be asked, this is what it said last: {error}");
            None
        }
    };

    let object = Object::from(pod.clone());
    let events = crate::events::readable(connection, &object).await?;
    let is_wide = output == Some(ExplanationFormat::Wide);
    let reasons = match pod.node_name() {
        None => {
            let lacks = nodes::not_ready_reasons(connection, response.as_ref()).await;
            response.as_ref().map(|response| explanation::text(response, is_wide) + &lacks)
        }
        // The pod has terminated, so the state of its node does not matter.
        Some(_) if pod.is_terminal() => None,
        Some(node) => Some(node_problems(connection, pod, node).await?),
    };
    let reasons = placement::with_lost_claims(connection, pod, reasons).await;

    let own = std::slice::from_ref(pod);
    let (problems, pods) = tokio::join!(problems::of_object(connection, &object, own), pods::diagnose(connection, own));
    let details = view::pod::with_diagnosis(pod, &pods[0], reasons.as_deref(), &events, minipod_clock::now().into());
    Ok(WhyReport {
        object: Some(subject_of(&object)),
        problems,
        pods,
        scheduling: Some(response.unwrap_or_else(|| last_explanation(pod))),
        details,
        ..WhyReport::default()
    })
}

/// What an unscheduled pod itself records, in place of a scheduler's response.
fn last_explanation(pod: &Pod) -> Explanation {
    Explanation {
        summary: pod.condition("PodScheduled").map(|condition| condition.message.clone()).unwrap_or_default(),
        gates: pod.spec().scheduling_gates.iter().map(|gate| gate.name.clone()).collect(),
        state: "the scheduler cannot be asked".to_owned(),
        ..Explanation::default()
    }
}

/// The rest of a pod's explanation: the clients that keep it awake, the images that it waits for, and its PVCs.
pub async fn pod_context(connection: &Connection, pod: &Pod) -> String {
    let (clients, images, claims) = tokio::join!(
        sleep::clients(connection, std::slice::from_ref(pod)),
        loaded::explain_waits(&connection.client, std::slice::from_ref(pod)),
        volumes::of_pod(connection, pod),
    );
    joined(&[clients, images, claims].concat())
}

/// Like [`of_pod`], for the object `KIND/NAME`, which is neither a pod nor a route.
pub async fn of_object(connection: &Connection, word: &str) -> Result<String, CliError> {
    Ok(object_report(connection, &read_object(connection, word).await?).await?.state_text())
}

/// Reads `KIND/NAME`, which may be a custom resource.
async fn read_object(connection: &Connection, word: &str) -> Result<Object, CliError> {
    let words = [word.to_owned()];
    let select = targets::SelectArgs::default();
    let object = match resources::custom(connection, &words).await {
        Some(_) if word.ends_with('/') => None,
        Some((resource, names)) => resource.objects(connection, &names, &select).await?.pop(),
        None => match targets::choose(connection, &words, &select, false).await?.pop() {
            Some(chosen) => Some(chosen.read(connection).await?),
            None => None,
        },
    };
    object.ok_or_else(|| CliError::usage(format!("{word:?} names no object"), "want KIND/NAME, such as deployment/web"))
}

async fn object_report(connection: &Connection, object: &Object) -> Result<WhyReport, CliError> {
    let kind = object.kind_of().unwrap_or(Kind::Custom);
    if templates::KINDS.contains(&kind) || matches!(kind, Kind::HorizontalPodAutoscaler | Kind::Service) {
        return workload_report(connection, kind, object).await;
    }

    let problems = problems::of_object(connection, object, &[]).await;
    let details = if let Some(node) = object.as_node() {
        node_details(connection, node).await
    } else if let Some(claim) = object.as_claim() {
        claim_details(connection, claim).await
    } else if let Some(found) = objects::sidecar(object)? {
        let updates = image_updates::section(object.meta(), minipod_clock::now().into());
        joined(&[sidecar::why::lines(&found), updates].concat())
    } else if kind == Kind::APIService {
        joined(&[view::workload::api_service(object)])
    } else if view::blocked::PARENT_KINDS.contains(&kind) {
        let mut lines = view::blocked::deletion(kind, object, waits_for_pods(connection, object).await);
        if kind == Kind::Namespace && object.meta().deletion_timestamp.is_none() {
            lines.extend(apps::lines(connection, &object.meta().name).await);
        }
        joined(&lines)
    } else {
        joined(&view::other::lines(object, &problems, &crate::events::readable(connection, object).await?))
    };
    Ok(WhyReport { object: Some(subject_of(object)), problems, details, ..WhyReport::default() })
}

async fn node_details(connection: &Connection, node: &Node) -> String {
    let name = node.name();
    let ready = if node.is_ready() { joined(&nodes::state_of_ready_node(node)) } else { String::new() };
    let problems = view::pod::node_problems(name, Some(node), minipod_clock::now().into());
    let affected = if node.is_ready() { Vec::new() } else { nodes::affected(connection, node).await };
    let mut cordon = Vec::new();
    if node.spec().unschedulable {
        cordon.push(format!("node {name} is cordoned, and gets no new pods until you run: minictl uncordon {name}"));
    }

    let paths = unusual_paths(connection, node, Severity::Note).await;
    ready + &problems + &joined(&cordon) + &paths + &joined(&affected) + &joined(&[publication::node_line(node)])
}

/// Whether an object is a terminating namespace that still contains pods.
async fn waits_for_pods(connection: &Connection, object: &Object) -> bool {
    let meta = object.meta();
    if object.kind_of() != Some(Kind::Namespace) || meta.deletion_timestamp.is_none() {
        return false;
    }

    connection.client.list::<Pod>(&Query::namespace(&meta.name)).await.is_ok_and(|pods| !pods.items.is_empty())
}

async fn claim_details(connection: &Connection, claim: &PersistentVolumeClaim) -> String {
    let mut lines = volumes::of_claim(connection, claim).await;
    let stopped = sleep_workloads::placeholder_pods(connection, &connection.namespace, &[]).await;
    lines.extend(volume_data::users(claim, &stopped).iter().map(|user| format!("  used by {user}")));
    if claim.meta().deletion_timestamp.is_some() {
        // A user who may not list the pods still gets the rest of the output.
        let pods = connection.client.list::<Pod>(&Query::namespace(&connection.namespace)).await;
        lines.extend(view::blocked::claim_deletion(claim, &pods.map(|list| list.items).unwrap_or_default()));
    }

    joined(&lines)
}

/// The report for a workload, an autoscaler or a Service.
async fn workload_report(connection: &Connection, kind: Kind, object: &Object) -> Result<WhyReport, CliError> {
    let mut runs = None;
    let mut pods = selected_pods(connection, object).await?;
    if kind == Kind::CronJob {
        // A user who may not list Jobs or pods still gets the rest of the output.
        let jobs = targets::owned(connection, object, Kind::Job).await.ok();
        let found = CronJobRuns::of(object, jobs.as_deref());
        for job in jobs.iter().flatten().filter(|job| found.notable_jobs().any(|name| name == job.meta().name)) {
            pods.extend(selected_pods(connection, job).await.unwrap_or_default());
        }
        runs = Some(found);
    }

    let events = crate::events::readable(connection, object).await?;
    let (problems, diagnoses) =
        tokio::join!(problems::of_object(connection, object, &pods), pods::diagnose(connection, &pods));
    let mut lines = view::workload::lines(kind, object, &pods, &diagnoses, &events);
    if let Some(runs) = &runs {
        lines.splice(1..1, runs.lines(object, minipod_clock::now().into()));
    }
    if kind == Kind::Deployment
        && !fields::conditions(object).iter().any(|condition| condition.r#type == "ReplicaFailure")
    {
        let refused = replica_set_rejections(connection, &object.meta().name).await;
        lines.splice(1..1, refused.iter().map(|line| format!("  {line}")));
    }

    lines.splice(1..1, publishing::lines(connection, kind, object).await);
    view::blocked::add_to(&mut lines, object, &pods, &events);
    rollout::add_to(&mut lines, connection, object, &pods).await;
    lines.extend(view::workload::hint(kind, object, &pods, &diagnoses));
    sleep::add_to(&mut lines, connection, object, &pods).await;
    lines.extend(image_updates::section(object.meta(), minipod_clock::now().into()));
    lines.extend(volumes::shared_by(connection, &pods).await);
    lines.extend(placement::one_node(connection, kind, &pods).await);
    lines.extend(cut_off_nodes(connection, &pods).await);
    lines.extend(loaded::explain_waits(&connection.client, &pods).await.iter().map(|line| format!("  {line}")));

    let details = joined(&lines);
    Ok(WhyReport { object: Some(subject_of(object)), problems, pods: diagnoses, runs, details, ..WhyReport::default() })
}

async fn selected_pods(connection: &Connection, object: &Object) -> Result<Vec<Pod>, CliError> {
    let Some(selector) = fields::pod_selector(object) else { return Ok(Vec::new()) };
    let query = Query::namespace(&connection.namespace).with_labels(selector.to_string());
    Ok(connection.client.list(&query).await?.items)
}

/// Why the pods of a Deployment's ReplicaSets are rejected. Empty if the user may not read events.
async fn replica_set_rejections(connection: &Connection, deployment: &str) -> Vec<String> {
    let query = Query::namespace(&connection.namespace).with_fields("involvedObject.kind=ReplicaSet");
    let events = connection.client.list::<Event>(&query).await.map(|list| list.items).unwrap_or_default();
    let is_own = |name: &str| name.rsplit_once('-').is_some_and(|(owner, _)| owner == deployment);
    let own = events.iter().filter(|event| event.involved_object.as_ref().is_some_and(|set| is_own(&set.name)));
    let now: Time = minipod_clock::now().into();
    admission_denials::lines(own, now.unix_ms())
}

/// One line per network problem on these pods' nodes. Skips nodes that the user may not read.
async fn cut_off_nodes(connection: &Connection, pods: &[Pod]) -> Vec<String> {
    let names: BTreeSet<&str> = pods.iter().filter(|pod| !pod.is_terminal()).filter_map(Pod::node_name).collect();
    let mut lines = Vec::new();
    for name in names.into_iter().take(NODES) {
        if let Ok(node) = connection.client.get::<Node>("", name).await {
            let problems = view::pod::network_problems(name, &node, minipod_clock::now().into());
            lines.extend(problems.iter().map(|problem| format!("  {problem}")));
        }
    }
    lines
}

/// A line for each finding about a node's network paths with at least the severity `least`.
async fn unusual_paths(connection: &Connection, node: &Node, least: Severity) -> String {
    let all = crate::network::list_nodes_for_findings(&connection.client, &[node]).await;
    let mut findings = NetworkReports::new(&all).findings_for(node);
    findings.retain(|finding| finding.severity <= least);
    network::view::shortened(findings).iter().map(|finding| format!("{}\n", text::line(&finding.text))).collect()
}

/// Describes the problems of a pod's node, and their consequences for the pod.
async fn node_problems(connection: &Connection, pod: &Pod, name: &str) -> Result<String, CliError> {
    let node = match connection.client.get::<Node>("", name).await {
        Ok(node) => Some(node),
        Err(error) if error.is_not_found() => None,
        Err(ClientError::Denied { .. }) => {
            print_note!("you may not read nodes, so the state of node {name} is left out");
            return Ok(String::new());
        }
        Err(error) => return Err(error.into()),
    };

    let now = minipod_clock::now().into();
    let problems = view::pod::node_problems(name, node.as_ref(), now);
    let is_movable = node_loss::is_movable(pod);
    let Some(node) = node else {
        let moves = is_movable && !pod.is_terminating() && !eviction_forecast::waits_for_promotion(pod);
        return Ok(problems + if moves { "this pod is then made anew for another node\n" } else { "" });
    };

    let mut all = Vec::new();
    if (is_movable || node_loss::replacer(pod).is_some()) && node_loss::unreachable(&node).is_some() {
        // The pod fails over to another node only while enough nodes are reachable, so the explanation needs all nodes.
        // A user who may not list them still gets the rest of the explanation.
        all = connection.client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default();
    }

    let paths = unusual_paths(connection, &node, Severity::Fault).await;
    Ok(problems + &paths + &eviction_forecast::forecast(pod, &node, &all, now))
}
