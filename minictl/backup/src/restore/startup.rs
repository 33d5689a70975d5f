//! The last step of `minictl backup restore`: waits until the restored applications run, or reports why they do not.

use std::collections::BTreeSet;
use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::console::print_stderr;
use minictl_core::error::CliError;
use minictl_core::images;
use minictl_core::images::loaded;
use minictl_core::objects;
use minipod_diagnosis::{Context, Diagnosis, State, diagnose, diagnose_containers};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Phase, Resource, claims};
use tokio::time::Instant;

use super::RestoreRun;
use super::objects::FailureCounter;
use super::workloads::{self, Application};

/// How long pods may take to become ready if `--timeout` is not set.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long controllers may take to create pods, and nodes to report the first failure of a pod.
const REACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum interval between pod listings. The interval grows the longer the wait lasts.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The applications that must start for the restore to succeed.
pub enum WatchedApps<'a> {
    /// The pods that use one of `claims`, given as `NAMESPACE/NAME`. `backup recover` also supplies the
    /// [`workloads::owner_key`] of each pod that was ready in the backup. A pod that was already broken then counts
    /// only if its image is missing.
    Cluster { claims: BTreeSet<String>, were_ready: Option<&'a BTreeSet<String>> },
    /// The workloads among `objects`, and all pods that use one of `claims`.
    Of { namespace: &'a str, objects: &'a [Object], claims: BTreeSet<&'a str> },
}

/// A reason why an application does not run.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StartupBlocker {
    NoImage { image: String, node: String },
    NoPod { namespace: String, workload: String },
    NotReady { namespace: String, pod: String, cause: String },
}

impl WatchedApps<'_> {
    async fn applications(&self, connection: &Connection) -> Result<Vec<Application>, CliError> {
        match self {
            WatchedApps::Cluster { .. } => workloads::list(connection, "").await,
            WatchedApps::Of { objects: [], .. } => Ok(Vec::new()),
            WatchedApps::Of { namespace, objects: restored, .. } => {
                let names: BTreeSet<String> = restored.iter().map(objects::name).collect();
                let mut all = workloads::list(connection, namespace).await?;
                all.retain(|app| names.contains(&objects::name(&app.object)));
                Ok(all)
            }
        }
    }

    async fn poll_blockers(
        &self,
        connection: &Connection,
        apps: &[Application],
    ) -> Result<BTreeSet<StartupBlocker>, CliError> {
        let namespace = if let WatchedApps::Of { namespace, .. } = self { *namespace } else { "" };
        Ok(self.blockers(apps, &workloads::visible(connection, Kind::Pod, namespace).await?))
    }

    fn blockers(&self, apps: &[Application], pods: &[Object]) -> BTreeSet<StartupBlocker> {
        let pods = pods.iter().filter_map(Object::as_pod).filter(|pod| !pod.is_terminal() && !pod.is_terminating());
        let without_pod = apps.iter().filter(|app| self.expects_pod(app) && !pods.clone().any(|pod| app.has(pod)));
        let without_pod = without_pod.map(|app| StartupBlocker::NoPod {
            namespace: app.object.meta().namespace.clone(),
            workload: objects::name(&app.object),
        });
        let mut found: BTreeSet<StartupBlocker> = without_pod.collect();
        let is_recovery = matches!(self, WatchedApps::Cluster { were_ready: Some(_), .. });
        for pod in pods {
            let counts = |blocker: &StartupBlocker| is_recovery && matches!(blocker, StartupBlocker::NoImage { .. });
            found.extend(blockers_of(pod).into_iter().filter(|blocker| counts(blocker) || self.has(apps, pod)));
        }

        found
    }

    fn has(&self, apps: &[Application], pod: &Pod) -> bool {
        let own = claims::of_pod(pod);
        match self {
            WatchedApps::Of { claims, .. } => !own.is_disjoint(claims) || apps.iter().any(|app| app.has(pod)),
            WatchedApps::Cluster { claims, were_ready } => {
                own.iter().any(|name| claims.contains(&format!("{}/{name}", pod.namespace())))
                    || were_ready.is_some_and(|keys| keys.contains(&workloads::owner_key(pod)))
            }
        }
    }

    fn expects_pod(&self, app: &Application) -> bool {
        let WatchedApps::Cluster { were_ready, .. } = self else { return app.needs_pod };
        app.needs_pod && were_ready.is_some_and(|keys| keys.contains(&app.object.key()))
    }
}

fn blockers_of(pod: &Pod) -> Vec<StartupBlocker> {
    let is_of_job = pod.meta().controller().is_some_and(|owner| owner.kind == Kind::Job.name());
    let is_working = is_of_job && pod.phase() == Phase::Running;
    let diagnosis = diagnose(pod, &Context::default());
    if is_working || matches!(diagnosis.state(), State::Ready | State::Asleep | State::Done) {
        return Vec::new();
    }

    let containers = diagnose_containers(pod, &Context::default());
    let missing = containers.iter().filter_map(Diagnosis::missing_image);
    let mut found = Vec::from_iter(
        missing.map(|image| StartupBlocker::NoImage { image: image.to_owned(), node: pod.spec().node_name.clone() }),
    );
    if found.is_empty() {
        let cause = diagnosis.message();
        found.push(StartupBlocker::NotReady { namespace: diagnosis.namespace, pod: diagnosis.pod, cause });
    }

    found
}

/// Waits until all watched pods are ready, and counts a failure for each remaining blocker.
pub async fn check(
    run: &RestoreRun<'_>,
    watched: &WatchedApps<'_>,
    failures: &mut FailureCounter,
) -> Result<(), CliError> {
    let apps = watched.applications(run.connection).await?;
    // A node that failed to get an image before it was restored retries after a back-off.
    let kept = loaded::visible(&run.connection.client).await;
    let is_lasting = |blocker: &StartupBlocker| matches!(blocker, StartupBlocker::NoImage { image, .. } if !images::view::resolves_to_replica(&kept, image));
    let begun = Instant::now();
    let deadline = run.limit.deadline_or(START_TIMEOUT);

    // Pods may depend on each other, so after a persistent failure, wait only long enough to collect other failures.
    let mut last_without_failure = begun;
    let mut blockers = watched.poll_blockers(run.connection, &apps).await?;
    if !blockers.is_empty() {
        print_stderr!("waiting until the pods are ready");
    }

    while !blockers.is_empty() && Instant::now() < deadline.min(last_without_failure + REACTION_TIMEOUT) {
        tokio::time::sleep((begun.elapsed() / 10).clamp(MIN_POLL_INTERVAL, REACTION_TIMEOUT / 5)).await;
        blockers = watched.poll_blockers(run.connection, &apps).await?;
        if failures.result().is_ok() && !blockers.iter().any(is_lasting) {
            last_without_failure = Instant::now();
        }
    }

    workloads::warn_of_absent_images(run.connection, &apps).await;
    for blocker in blockers {
        match blocker {
            StartupBlocker::NoImage { image, node } => failures.fail(
                format!("the image {image} is missing on node {node}"),
                "its pods start when the registry has it, or after: minictl image load FILE. For an image that a \
                 compose file builds: minictl compose up --build",
            ),
            StartupBlocker::NoPod { namespace, workload } => failures.fail(
                format!("{workload} of namespace {namespace} has no pod"),
                format!("minictl why {workload} -n {namespace}"),
            ),
            StartupBlocker::NotReady { namespace, pod, cause } => failures.fail(
                format!("pod {namespace}/{pod} is not ready: {cause}"),
                format!("minictl why {pod} -n {namespace}"),
            ),
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::super::sanitize::tests::saved;
    use super::*;

    #[test]
    fn a_pod_that_was_broken_before_fails_no_restore_of_the_cluster() {
        let mut pod = Pod::default();
        pod.meta_mut().namespace = "shop".into();
        pod.meta_mut().name = "web".into();
        let [own, other] = ["shop/web", "bank/web"].map(|key| BTreeSet::from([key.to_owned()]));
        for (were_ready, want) in [(None, 0), (Some(&other), 0), (Some(&own), 1)] {
            let watched = WatchedApps::Cluster { claims: BTreeSet::new(), were_ready };
            assert_eq!(watched.blockers(&[], &[pod.clone().into()]).len(), want);
        }
    }

    #[test]
    fn a_compose_service_that_has_exited_blocks_only_if_it_has_failed() {
        for (code, want) in [(0, 0), (3, 1)] {
            let json = serde_json::json!({
                "metadata": {"annotations": {"minipod.dev/container-exits": r#"{"seed": {"restart": "Never"}}"#}},
                "spec": {"nodeName": "a", "containers": [{"name": "seed"}]},
                "status": {
                    "phase": "Running",
                    "containerStatuses": [{"name": "seed", "state": {"terminated": {"exitCode": code}}}],
                },
            });
            let pod = Object::from_json(Kind::Pod, json).expect("a pod");
            assert_eq!(blockers_of(pod.as_pod().expect("a pod")).len(), want, "exit code {code}");
        }
    }

    #[test]
    fn an_application_runs_when_its_pods_are_ready() {
        let own = "metadata: {labels: {app: a}}";
        let ready = format!("{own}, status: {{conditions: [{{type: Ready, status: 'True'}}]}}");
        let waits = "status: {containerStatuses: [{image: db, state: {waiting: {reason: ImagePullBackOff}}}]}";
        let asleep = "annotations: {minipod.dev/sleep-after: 1m}";
        for (meta, replicas, pod, want) in [
            ("", 1, ready.as_str(), "{}"),
            ("", 1, own, "{NotReady"),
            ("", 1, &format!("{own}, {waits}"), "{NoImage { image: \"db\""),
            ("", 1, &format!("{own}, status: {{phase: Failed}}"), "{NoPod"),
            ("", 1, waits, "{NoPod"),
            ("", 0, waits, "{}"),
            (asleep, 1, waits, "{}"),
            ("", 0, "spec: {volumes: [{persistentVolumeClaim: {claimName: data}}]}", "{NotReady"),
        ] {
            let spec = format!("spec: {{replicas: {replicas}, selector: {{matchLabels: {{app: a}}}}}}");
            let app = Application::read(saved(Kind::Deployment, meta, &spec));
            let json = manifest::parse_value(&format!("{{{pod}}}")).expect("YAML");
            let watched = WatchedApps::Of { namespace: "", objects: &[], claims: ["data"].into() };
            let found = watched.blockers(&[app], &[Object::from_json(Kind::Pod, json).expect("a pod")]);
            assert!(format!("{found:?}").starts_with(want), "{pod}: {found:?}");
        }
    }
}
