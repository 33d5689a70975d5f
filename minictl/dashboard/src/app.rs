//! Collects the data for the dashboard's view of one app (a top-level workload): its pods, deleted pods, addresses,
//! rollout, injected sidecars, PVCs and sleep setting (pausing or scaling to zero when idle).

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::join_all;
use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::view::age;
use minictl_core::view::project_names::{DataName, is_service};
use minictl_core::volumes::view::volume_data;
use minictl_core::why::{self, volumes};
use minipod_dashboard_html::{
    AppAddress, AppClaim, AppName, AppView, DeletedPod, Health, LabeledValue, PageNotice, PageRoute, StateText,
    ViewPart,
};
use minipod_proto::v1::{FindRetainedPodsRequest, PersistentVolumeClaim, RetainedPodList, Time};
use minipod_proto::{Kind, Resource, retained_logs};

use super::addresses::{self, AddressIndex, HostRoutes};
use super::cache::RefreshPolicy;
use super::links::{AppLinks, ObjectName};
use super::pods::{NodeSummary, PodSummary};
use super::problems::ProblemIndex;
use super::sources::{ViewContext, items_of, map_part, merged, required};
use super::workloads::{AppIndex, AppSummary};
use super::{recovery, rollout, sites};

/// The dashboard fetches certificates for at most this many URLs, and sizes for this many PVCs.
const MAX_DETAILS: usize = 10;
/// `why` lists the app's pods, so each pod lengthens its refresh interval by this much.
const INTERVAL_PER_POD_MS: u64 = 10;
/// The titles in `volume_data::facts` that need the user's attention.
const CLAIM_WARNINGS: [&str; 7] = [
    volume_data::UNREADABLE_RECORD,
    "Nearly full",
    "Size problem",
    "Held",
    "Standby problem",
    "No failover",
    "Backup problem",
];

pub async fn view(context: &ViewContext<'_>, name: &AppName) -> Result<AppView, PageNotice> {
    let subject = format!("{} {}/{}", name.kind, name.namespace, name.name);
    let (workloads, pods) = tokio::join!(context.workloads_by_kind(), context.objects(&context.caches.pods, Kind::Pod));
    let (kind, of_kind) =
        workloads.iter().find(|(kind, _)| Some(*kind) == Kind::parse(&name.kind)).ok_or(PageNotice::WrongAddress)?;
    let of_kind = required(of_kind.clone(), &subject)?;
    let app = of_kind.iter().filter_map(|workload| workload.app.as_ref()).find(|app| app.name == *name);
    let app = app.ok_or(PageNotice::NotFound(subject.clone()))?;

    let apps = AppIndex::new(workloads.iter().flat_map(|(_, part)| items_of(part)));
    let is_own = |pod: &&Rc<PodSummary>| apps.app_of(pod.owner.as_ref()).is_some_and(|other| other.name == *name);
    // Mapping a pod to its app requires the ReplicaSets and Jobs.
    let pods = match merged(workloads.iter().map(|(_, part)| map_part(part, |_| Vec::<()>::new()))) {
        ViewPart::Shown(_) => map_part(&pods, |pods| Vec::from_iter(pods.iter().filter(is_own).cloned())),
        missing => map_part(&missing, |_| Vec::new()),
    };
    let connection = context.sources.connection.in_namespace(&name.namespace);
    let interval_ms = RefreshPolicy::SLOW.interval_ms + INTERVAL_PER_POD_MS * items_of(&pods).len() as u64;
    let (why, services, ingresses, http_routes, traffic, claims, recovery, deleted_pods) = tokio::join!(
        context.why(
            subject,
            RefreshPolicy { interval_ms, ..RefreshPolicy::SLOW },
            explain(connection.clone(), name.clone())
        ),
        context.objects(&context.caches.services, Kind::Service),
        context.objects(&context.caches.ingresses, Kind::Ingress),
        http_routes(context, &connection),
        sites::traffic(context, &name.namespace),
        claims(context, &connection, app),
        recovery::report(context, &name.namespace),
        deleted_pods(context, *kind, name),
    );

    let routes = items_of(&ingresses).iter().map(Rc::as_ref).chain(http_routes.iter());
    let address_index = AddressIndex::new(items_of(&services), routes, context.sources.site_ports);
    let addresses = addresses(context, &connection, &address_index, app).await;
    let all_claims = context.objects(&context.caches.claims, Kind::PersistentVolumeClaim).await;
    let links = AppLinks::new(&apps, &address_index, items_of(&all_claims));
    let problem_index = context.problem_index(&links);
    let state = problem_index.state_of(&ObjectName::of_app(name), &app.state_at(context.now));
    let mut sites = sites::list(&traffic, &address_index, &links, &problem_index);
    sites.rows.retain(|site| site.apps.contains(name));

    let mut problems = problem_index.rows.clone();
    problems.retain(|row| match &row.route {
        _ if row.apps.contains(name) => true,
        Some(PageRoute::Pod { namespace, name: pod, .. }) => {
            *namespace == name.namespace && items_of(&pods).iter().any(|own| own.tile.name == *pod)
        }
        Some(PageRoute::Node(node)) => items_of(&pods).iter().any(|own| own.tile.node == *node),
        _ => false,
    });

    Ok(AppView {
        name: name.clone(),
        is_service: is_service(&app.object),
        state,
        problems,
        sites,
        why,
        addresses: map_part(&services, |_| addresses),
        rollout: ViewPart::Shown(rollout::facts(&app.object, apps.revisions_of(name))),
        sidecars: map_part(&pods, |pods| sidecars(pods)),
        sleep: ViewPart::Shown(why::view::sleep::of_workload(&app.object.to_json()["status"], context.now)),
        claims: map_part(&claims, |claims| with_problems(claims, &name.namespace, &problem_index)),
        recovery: map_part(&recovery, |report| recovery::items(report, name, &links.names, context.now)),
        pods: map_part(&pods, |pods| {
            pods.iter().map(|pod| pod.to_tile(Some(name.clone()), &problem_index, context.now)).collect()
        }),
        deleted_pods,
    })
}

async fn explain(connection: Connection, app: AppName) -> Result<String, CliError> {
    why::of_object(&connection, &format!("{}/{}", app.kind, app.name)).await
}

async fn http_routes(context: &ViewContext<'_>, connection: &Connection) -> Rc<Vec<HostRoutes>> {
    let call = addresses::http_routes(connection.clone());
    let response = context.caches.http_routes.fetch(connection.namespace.clone(), RefreshPolicy::RARE, call).await;
    let http_routes = context.part(response);

    // A namespace-scoped user is denied HTTPRoutes even if the cluster lacks that kind, so a denial is not worth
    // reporting.
    if !matches!(http_routes, ViewPart::NotAllowed) {
        context.note_gap("httproutes", &http_routes);
    }
    http_routes.shown().cloned().unwrap_or_default()
}

async fn addresses<'a>(
    context: &ViewContext<'_>,
    connection: &Connection,
    index: &AddressIndex<'a>,
    app: &'a AppSummary,
) -> Vec<AppAddress> {
    let mut all = index.external(app);
    let sites =
        all.iter_mut().filter(|address| address.url.starts_with("https://") && !address.source.starts_with("service/"));
    join_all(sites.take(MAX_DETAILS).map(|address| add_certificate(context, connection, address))).await;
    all.extend(index.internal(app));
    all
}

async fn add_certificate(context: &ViewContext<'_>, connection: &Connection, address: &mut AppAddress) {
    let call = addresses::certificate(connection.clone(), address.url.clone());
    let response = context
        .caches
        .certificates
        .fetch(format!("{} {}", connection.namespace, address.url), RefreshPolicy::RARE, call)
        .await;
    address.certificate = match context.part(response) {
        ViewPart::Shown(state) => StateText::clone(&state),
        ViewPart::Loading => StateText::default(),
        ViewPart::NotAllowed => StateText::new(Health::Neutral, "you may not read the certificate"),
        ViewPart::Failed(reason) => StateText::new(Health::Warning, format!("the certificate is unknown: {reason}")),
    };
}

/// One entry for each revision of each injected sidecar.
fn sidecars(pods: &[Rc<PodSummary>]) -> Vec<LabeledValue> {
    let mut versions = BTreeMap::<(&str, &str), Vec<Option<&str>>>::new();
    for sidecar in pods.iter().flat_map(|pod| &pod.sidecars) {
        versions.entry((&sidecar.name, &sidecar.origin)).or_default().push(sidecar.problem.as_deref());
    }

    let facts = versions.into_iter().map(|((name, origin), problems)| {
        let ready = problems.iter().filter(|problem| problem.is_none()).count();
        let text = format!("{origin}, ready in {ready} of {} pods", problems.len());
        match problems.into_iter().flatten().next() {
            Some(problem) => LabeledValue::new(name, Health::Warning, format!("{text}: {problem}")),
            None => LabeledValue::new(name, Health::Good, text),
        }
    });
    facts.collect()
}

async fn claims(context: &ViewContext<'_>, connection: &Connection, app: &AppSummary) -> ViewPart<Vec<AppClaim>> {
    if app.claims.is_empty() {
        return ViewPart::Shown(Vec::new());
    }

    let (all, nodes) = tokio::join!(
        context.objects(&context.caches.claims, Kind::PersistentVolumeClaim),
        context.objects(&context.caches.nodes, Kind::Node),
    );

    let own = items_of(&all)
        .iter()
        .filter(|claim| claim.namespace() == app.name.namespace && app.claims.contains(claim.name()));
    let each = own
        .enumerate()
        .map(|(index, claim)| claim_details(context, connection, claim, nodes.shown(), index < MAX_DETAILS));
    let found = join_all(each).await;
    map_part(&all, |_| found)
}

fn with_problems(claims: &[AppClaim], namespace: &str, problems: &ProblemIndex) -> Vec<AppClaim> {
    let mut claims = claims.to_vec();
    for claim in &mut claims {
        claim.state = problems.state_of(&ObjectName::of_claim(namespace, &claim.name), &claim.state);
    }
    claims
}

/// `nodes` is `None` if the user may not read them.
async fn claim_details(
    context: &ViewContext<'_>,
    connection: &Connection,
    claim: &Rc<PersistentVolumeClaim>,
    nodes: Option<&Vec<Rc<NodeSummary>>>,
    is_measured: bool,
) -> AppClaim {
    let mut measured = None;
    if is_measured {
        let connection = connection.clone();
        let own = Rc::clone(claim);
        let call = async move { Ok(volumes::measure(&connection, &own).await) };
        let response = context.caches.claim_sizes.fetch(claim.uid().to_owned(), RefreshPolicy::RARE, call).await;
        measured = response.value.and_then(|size| Option::clone(&size));
    }

    let is_down = |name: &str| {
        nodes.is_some_and(|nodes| nodes.iter().all(|node| node.name != name || node.state.health == Health::Failing))
    };
    let state = match claim.node() {
        Some(node) if claim.is_lost() => StateText::new(Health::Failing, format!("lost on {node}")),
        Some(node) if is_down(node) => StateText::new(Health::Failing, format!("on {node}, which is not ready")),
        Some(node) => StateText::new(Health::Good, format!("on {node}")),
        None if claim.is_bound() => StateText::new(Health::Good, format!("in the volume {}", claim.volume_name())),
        None => StateText::new(Health::Changing, "no data yet"),
    };

    let facts =
        volume_data::facts(claim, measured.as_ref(), context.now).into_iter().filter(|(title, _)| *title != "Used");
    let health = |title: &str| if CLAIM_WARNINGS.contains(&title) { Health::Warning } else { Health::Neutral };
    let data = DataName::of(claim);
    AppClaim {
        name: claim.name().to_owned(),
        title: if data.is_plain() { String::new() } else { data.title() },
        state,
        used_bytes: measured.map(|size| size.bytes),
        size_bytes: super::volumes::size_bytes(claim, &data),
        facts: facts.map(|(title, text)| LabeledValue::new(title, health(title), text)).collect(),
    }
}

async fn deleted_pods(context: &ViewContext<'_>, kind: Kind, app: &AppName) -> ViewPart<Vec<DeletedPod>> {
    let workload = retained_logs::workload(kind.name(), &app.name);
    let found = context
        .deleted_pods(FindRetainedPodsRequest { namespace: app.namespace.clone(), workload, ..Default::default() }, "")
        .await;
    map_part(&found, |list| deleted_pod_rows(list, context.now))
}

fn deleted_pod_rows(list: &RetainedPodList, now: Time) -> Vec<DeletedPod> {
    let rows = list.pods.iter().map(|pod| DeletedPod {
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        node: pod.node.clone(),
        state: super::pods::deleted_state(pod),
        age: age::since(pod.removed_at, now),
    });
    rows.collect()
}
