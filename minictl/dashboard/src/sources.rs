//! Everything that the dashboard's views read from the API server, and how missing or stale responses are handled.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::join_all;
use minictl_core::connection::Connection;
use minictl_core::console::collect_stderr;
use minictl_core::error::CliError;
use minictl_core::local_clusters::SitePorts;
use minictl_core::view::age;
use minipod_client::Client;
use minipod_component_base::clock::boot_ms;
use minipod_dashboard_html::{DataOutage, PageFrame, PageNotice, PageRoute, ProblemCount, StateText, ViewPart};
use minipod_proto::v1::measured_claims::Claim as MeasuredClaim;
use minipod_proto::v1::{
    FindRetainedPodsRequest, Object, OpenPortList, PersistentVolumeClaim, Pod, ProblemList, RecoveryReport,
    RetainedPodList, Time, Timeline, TrafficReport, UsageReport,
};
use minipod_proto::{Kind, templates};

use super::addresses::{HostRoutes, ServiceSummary};
use super::cache::{CachedResponse, ObjectSummary, RefreshPolicy, ResponseCache, SummaryTable};
use super::links::AppLinks;
use super::pods::{NodeSummary, PodSummary, UsageHistories};
use super::problems::{self, ProblemIndex};
use super::workloads::WorkloadSummary;

/// The maximum number of namespaces that are read individually for a user without cluster-wide access. Each needs
/// eleven watches.
const MAX_NAMESPACES: usize = 8;

pub type WatchCache<T> = ResponseCache<SummaryTable<T>>;
/// The objects of one or several watches.
pub type Watched<T> = ViewPart<Vec<Rc<T>>>;

/// The cached responses of all API calls.
#[derive(Default)]
pub struct DashboardCaches {
    pub nodes: WatchCache<NodeSummary>,
    pub pods: WatchCache<PodSummary>,
    pub workloads: WatchCache<WorkloadSummary>,
    pub services: WatchCache<ServiceSummary>,
    pub ingresses: WatchCache<HostRoutes>,
    pub claims: WatchCache<PersistentVolumeClaim>,
    user: ResponseCache<String>,
    problems: ResponseCache<ProblemList>,
    why: ResponseCache<String>,
    pub namespace_exists: ResponseCache<bool>,
    pub usage: ResponseCache<UsageReport>,
    pub recovery: ResponseCache<RecoveryReport>,
    pub traffic: ResponseCache<TrafficReport>,
    pub open_ports: ResponseCache<OpenPortList>,
    pub http_routes: ResponseCache<Vec<HostRoutes>>,
    pub certificates: ResponseCache<StateText>,
    pub claim_sizes: ResponseCache<Option<MeasuredClaim>>,
    pub namespace_claim_sizes: ResponseCache<Vec<MeasuredClaim>>,
    deleted_pods: ResponseCache<RetainedPodList>,
    pub pod: ResponseCache<Option<Pod>>,
    pub timelines: ResponseCache<Timeline>,
    pub samples: ResponseCache<()>,
    pub logs: ResponseCache<String>,
}

/// The state that outlasts a request.
pub struct DashboardSources {
    pub connection: Connection,
    /// The loopback ports that forward a local cluster's Ingress traffic.
    pub site_ports: Option<SitePorts>,
    pub caches: DashboardCaches,
    pub histories: Rc<UsageHistories>,
    first_user: String,
    /// A footnote shown on every view.
    flags_note: Option<String>,
    /// The time of the API server's last response, on the `boot_ms` clock.
    answered_ms: Rc<Cell<u64>>,
    /// The namespaces in which a user without cluster-wide access has successfully read something.
    readable: RefCell<BTreeSet<String>>,
}

/// The data sources and state of one request.
pub struct ViewContext<'a> {
    pub sources: &'a DashboardSources,
    pub caches: &'a DashboardCaches,
    pub frame: PageFrame,
    pub problems: ViewPart<Rc<ProblemList>>,
    pub now: Time,
    /// The namespaces to read if the user may not read all.
    namespaces: Vec<String>,
    /// Whether `namespaces` was truncated to its limit.
    has_more_namespaces: bool,
    /// Messages about missing data that has no section of its own in the view.
    gaps: RefCell<BTreeSet<String>>,
}

impl ObjectSummary for PersistentVolumeClaim {
    fn of(object: Object) -> Option<Self> {
        object.try_into().ok()
    }
}

/// The authenticated username. Any valid credentials may request it, so a denial means that they are no longer valid.
async fn user_name(client: &Client) -> Result<String, CliError> {
    Ok(client.who_am_i().await?.user)
}

impl DashboardSources {
    /// Fails if no API server accepts the credentials.
    pub async fn connect(connection: &Connection, flags_note: Option<String>) -> Result<DashboardSources, CliError> {
        Ok(DashboardSources {
            first_user: user_name(&connection.client).await?,
            flags_note,
            connection: connection.clone(),
            site_ports: SitePorts::of_cluster(&connection.client.servers()),
            caches: DashboardCaches::default(),
            histories: Rc::default(),
            answered_ms: Rc::new(Cell::new(boot_ms())),
            readable: RefCell::default(),
        })
    }

    pub fn stop_unused_watches(&self) {
        let (DashboardCaches { nodes, pods, workloads, services, ingresses, claims, .. }, now_ms) =
            (&self.caches, boot_ms());
        nodes.drop_unused(now_ms);
        pods.drop_unused(now_ms);
        workloads.drop_unused(now_ms);
        services.drop_unused(now_ms);
        ingresses.drop_unused(now_ms);
        claims.drop_unused(now_ms);
    }

    /// Begins a request: fetches the problems, and checks that the API server is still reachable.
    pub async fn begin_request(&self, route: Option<&PageRoute>) -> ViewContext<'_> {
        let client = self.connection.client.clone();
        let problems = async move { client.problems("").await.map_err(CliError::from) };
        let (mut frame, problems) =
            tokio::join!(self.frame(), self.caches.problems.fetch(String::new(), RefreshPolicy::QUICK, problems));
        let problems = part_of(problems, frame.outage.is_some());
        frame.problem_count = problems.shown().map(|list| problems::count(list)).unwrap_or_default();

        let mut namespaces = self.namespaces(route, problems.shown().map(Rc::as_ref));
        let has_more_namespaces = namespaces.len() > MAX_NAMESPACES;
        namespaces.truncate(MAX_NAMESPACES);
        ViewContext {
            sources: self,
            caches: &self.caches,
            frame,
            problems,
            now: minipod_clock::now().into(),
            namespaces,
            has_more_namespaces,
            gaps: RefCell::default(),
        }
    }

    /// The count for the title of a hidden tab, which asks too rarely to keep a cache entry alive.
    pub async fn problem_count(&self) -> ProblemCount {
        match tokio::time::timeout(RefreshPolicy::QUICK.limit, self.connection.client.problems("")).await {
            Ok(Ok(list)) => problems::count(&list),
            _ => ProblemCount::Unknown,
        }
    }

    /// A watch stays open and silent when its credentials expire or its server hangs. So each view makes one small
    /// call.
    async fn frame(&self) -> PageFrame {
        let client = self.connection.client.clone();
        let answered_ms = Rc::clone(&self.answered_ms);
        let call = async move { user_name(&client).await.inspect(|_| answered_ms.set(boot_ms())) };
        let response = self.caches.user.fetch(String::new(), RefreshPolicy::QUICK, call).await;
        let silence_s = i64::try_from(boot_ms().saturating_sub(self.answered_ms.get()) / 1_000).unwrap_or(i64::MAX);
        let outage = response.failure.map(|failure| DataOutage {
            age: age::human(silence_s),
            reason: match failure.is_denied {
                true => {
                    format!(
                        "the credentials are no longer valid; start minictl dashboard with new ones ({})",
                        failure.reason
                    )
                }
                false => failure.reason,
            },
        });
        let footnotes = Vec::from_iter(self.flags_note.clone());
        PageFrame {
            cluster: self.connection.client.servers(),
            user: self.first_user.clone(),
            outage,
            footnotes,
            ..PageFrame::default()
        }
    }

    /// A namespace-scoped user may not list namespaces, so the dashboard tries the context's and those it has seen.
    fn namespaces(&self, route: Option<&PageRoute>, problems: Option<&ProblemList>) -> Vec<String> {
        let mut namespaces = match route {
            Some(PageRoute::App(app)) => return vec![app.namespace.clone()],
            Some(PageRoute::Pod { namespace, .. }) => return vec![namespace.clone()],
            Some(PageRoute::Namespace(namespace)) => vec![namespace.clone()],
            _ => Vec::new(),
        };

        let readable = self.readable.borrow();
        let troubled = problems
            .into_iter()
            .flat_map(|list| list.problems.iter().chain(&list.pending))
            .map(|problem| &problem.namespace);
        for namespace in std::iter::once(&self.connection.namespace).chain(readable.iter()).chain(troubled) {
            if namespaces.len() <= MAX_NAMESPACES && !namespace.is_empty() && !namespaces.contains(namespace) {
                namespaces.push(namespace.clone());
            }
        }

        namespaces
    }
}

const REFUSED: &str = "the API server has refused the call";

/// During an outage the dashboard shows stale responses under a warning. Otherwise a failure replaces the stale
/// response.
fn part_of<T>(response: CachedResponse<T>, has_outage: bool) -> ViewPart<Rc<T>> {
    match (response.value, response.failure) {
        (None, None) => ViewPart::Loading,
        (Some(value), failure) if failure.is_none() || has_outage => ViewPart::Shown(value),
        (_, Some(failure)) if failure.is_denied && !has_outage => ViewPart::NotAllowed,
        // The denial may be due to expired credentials, in which case its hint about roles would mislead.
        (_, Some(failure)) if failure.is_denied => ViewPart::Failed(REFUSED.to_owned()),
        (_, failure) => ViewPart::Failed(failure.map(|failure| failure.reason).unwrap_or_default()),
    }
}

impl ViewContext<'_> {
    pub fn part<T>(&self, response: CachedResponse<T>) -> ViewPart<Rc<T>> {
        part_of(response, self.frame.outage.is_some())
    }

    /// The problems by object. Empty if they could not be read.
    pub fn problem_index(&self, links: &AppLinks) -> ProblemIndex {
        self.problems.shown().map(|list| ProblemIndex::new(list, links)).unwrap_or_default()
    }

    /// Records that some data is missing from the view. `subject` is, for example, `ingresses`.
    pub fn note_gap<T>(&self, subject: &str, part: &ViewPart<T>) {
        self.gaps.borrow_mut().extend(match part {
            ViewPart::NotAllowed => Some(format!("You may not read {subject}.")),
            // The outage warning already gives the reason.
            ViewPart::Failed(reason) if self.frame.outage.is_none() => {
                Some(format!("minictl could not read {subject}: {reason}"))
            }
            _ => None,
        });
    }

    /// The page frame, with the missing-data messages recorded so far.
    pub fn frame_with_gaps(&self) -> PageFrame {
        let mut frame = self.frame.clone();
        frame.footnotes.splice(0..0, self.gaps.take());
        frame
    }

    /// The objects of a kind that the user may read.
    pub async fn objects<T: ObjectSummary>(&self, cache: &WatchCache<T>, kind: Kind) -> Watched<T> {
        let objects = self.objects_and_namespaces(cache, kind).await.0;
        // The views have their own messages for missing nodes and pods.
        if !matches!(kind, Kind::Node | Kind::Pod) {
            self.note_gap(kind.plural(), &objects);
        }
        objects
    }

    /// Like [`Self::objects`], but also returns the namespaces that were read, unless the user may read all.
    pub async fn objects_and_namespaces<T: ObjectSummary>(
        &self,
        cache: &WatchCache<T>,
        kind: Kind,
    ) -> (Watched<T>, Vec<String>) {
        let client = &self.sources.connection.client;
        let values = |response: CachedResponse<SummaryTable<T>>| -> Watched<T> {
            map_part(&self.part(response), |table| table.values().cloned().collect())
        };

        let everywhere = cache.watch(client, kind, "").await;
        // An outage hides the denial, but the per-namespace objects are still cached.
        let is_limited = everywhere.is_denied() || (self.frame.outage.is_some() && everywhere.value.is_none());
        if !is_limited || !kind.namespaced() {
            return (values(everywhere), Vec::new());
        }
        if self.has_more_namespaces {
            let gap = format!("This view has only {MAX_NAMESPACES} namespaces. Open /?namespace=NAME for another one.");
            self.gaps.borrow_mut().insert(gap);
        }

        let each = join_all(self.namespaces.iter().map(|namespace| cache.watch(client, kind, namespace))).await;
        let parts: Vec<Watched<T>> = each.into_iter().map(values).collect();
        let read = self.namespaces.iter().zip(&parts).filter(|(_, part)| part.shown().is_some());
        let read: Vec<String> = read.map(|(namespace, _)| namespace.clone()).collect();
        self.sources.readable.borrow_mut().extend(read.iter().cloned());
        (merged(parts), read)
    }

    /// The workloads of each kind.
    pub async fn workloads_by_kind(&self) -> Vec<(Kind, Watched<WorkloadSummary>)> {
        let each = templates::KINDS.map(|kind| async move { (kind, self.objects(&self.caches.workloads, kind).await) });
        join_all(each).await
    }

    /// The deleted ("gone") pods whose logs the nodes retain. An empty list counts only if all nodes have responded. A
    /// view that needs a specific `uid` gets its own cache entry, because an earlier response may lack that pod.
    pub async fn deleted_pods(&self, request: FindRetainedPodsRequest, uid: &str) -> ViewPart<Rc<RetainedPodList>> {
        let key = format!("{uid} {} {} {}", request.namespace, request.pod, request.workload);
        let client = self.sources.connection.client.clone();
        let call = async move { client.find_gone_pods(request).await.map_err(CliError::from) };
        let found = self.part(self.caches.deleted_pods.fetch(key, RefreshPolicy::RARE, call).await);
        match found.shown().filter(|list| list.pods.is_empty()).and_then(|list| list.silent_nodes.first_key_value()) {
            Some((node, reason)) => ViewPart::Failed(format!("node {node} has not responded: {reason}")),
            None => found,
        }
    }

    /// The output of `why`, followed by the notes that the command prints on standard error.
    pub async fn why(
        &self,
        key: String,
        policy: RefreshPolicy,
        explain: impl Future<Output = Result<String, CliError>> + 'static,
    ) -> ViewPart<String> {
        let call = async move {
            let (text, notes) = collect_stderr(explain).await;
            text.map(|text| text + &notes.join("\n"))
        };
        map_part(&self.part(self.caches.why.fetch(key, policy, call).await), |text| String::clone(text))
    }
}

/// Concatenates lists, skipping those that the user may not read, unless all are denied.
pub fn merged<T>(parts: impl IntoIterator<Item = ViewPart<Vec<T>>>) -> ViewPart<Vec<T>> {
    parts.into_iter().fold(ViewPart::NotAllowed, |joined, part| match (joined, part) {
        (ViewPart::NotAllowed, other) | (other, ViewPart::NotAllowed) => other,
        (ViewPart::Failed(reason), _) | (_, ViewPart::Failed(reason)) => ViewPart::Failed(reason),
        (ViewPart::Loading, _) | (_, ViewPart::Loading) => ViewPart::Loading,
        (ViewPart::Shown(mut all), ViewPart::Shown(more)) => {
            all.extend(more);
            ViewPart::Shown(all)
        }
    })
}

/// Maps the value of one part of a view, or propagates the reason why it is missing.
pub fn map_part<T, U>(part: &ViewPart<T>, convert: impl FnOnce(&T) -> U) -> ViewPart<U> {
    match part {
        ViewPart::Shown(value) => ViewPart::Shown(convert(value)),
        ViewPart::Loading => ViewPart::Loading,
        ViewPart::NotAllowed => ViewPart::NotAllowed,
        ViewPart::Failed(reason) => ViewPart::Failed(reason.clone()),
    }
}

/// The items of a list that only adds details to another part.
pub fn items_of<T>(part: &ViewPart<Vec<T>>) -> &[T] {
    part.shown().map_or(&[], Vec::as_slice)
}

/// Unwraps a part without which `subject` cannot be shown.
pub fn required<T>(part: ViewPart<T>, subject: &str) -> Result<T, PageNotice> {
    match part {
        ViewPart::Shown(value) => Ok(value),
        ViewPart::Loading => Err(PageNotice::Loading),
        ViewPart::NotAllowed => Err(PageNotice::NotAllowed(subject.to_owned())),
        ViewPart::Failed(reason) => Err(PageNotice::Failed(reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::cache::CallFailure;
    use super::*;

    #[test]
    fn a_stale_response_is_shown_only_with_an_outage_warning() {
        let shown = ViewPart::Shown(Rc::new(1));
        let failed = ViewPart::Failed("why".to_owned());
        for (value, is_denied, has_outage, expected) in [
            (None, None, false, ViewPart::Loading),
            (Some(1), None, false, shown.clone()),
            (Some(1), Some(false), false, failed.clone()),
            (Some(1), Some(true), false, ViewPart::NotAllowed),
            (Some(1), Some(false), true, shown.clone()),
            (Some(1), Some(true), true, shown),
            (None, Some(false), true, failed),
            (None, Some(true), true, ViewPart::Failed(REFUSED.to_owned())),
        ] {
            let failure = is_denied.map(|is_denied| CallFailure { is_denied, reason: "why".to_owned() });
            assert_eq!(part_of(CachedResponse { value: value.map(Rc::new), failure }, has_outage), expected);
        }
    }

    #[test]
    fn a_merged_list_omits_only_what_the_user_may_not_read() {
        use ViewPart::{Failed, Loading, NotAllowed, Shown};
        assert_eq!(merged([Shown(vec![1]), NotAllowed, Shown(vec![2])]), Shown(vec![1, 2]));
        assert_eq!(merged::<u8>([NotAllowed, NotAllowed]), NotAllowed);
        assert_eq!(merged([Shown(vec![1]), Loading]), Loading);
        assert_eq!(merged([Loading, Failed("why".into()), Shown(vec![1])]), Failed("why".into()));
    }
}
