//! The part of `minictl why` for a Deployment with guarded rollouts (automatic rollback): the last log lines of a
//! failed pod, and the pods that run with outdated per-revision copies of ConfigMaps and Secrets.

use std::collections::BTreeSet;

use minipod_api_types::image_pins::is_pinnable;
use minipod_api_types::revision_choice::has_same_content;
use minipod_api_types::revision_record::RevisionRecord;
use minipod_api_types::rollout_sources::{ABSENT, SourceName, SourceTable};
use minipod_compose::real_files;
use minipod_proto::guarded_rollouts::{FailureKind, GuardVerdict, RolloutPhase, is_guarded};
use minipod_proto::references::{Reference, references};
use minipod_proto::v1::{Object, Pod, Secret};
use minipod_proto::{Kind, Resource, images, templates};

use crate::connection::Connection;
use crate::images::loaded;
use crate::rollouts::tracking;
use crate::rollouts::view::guarded_rollout;
use crate::view::text::{self, in_namespace};
use crate::{objects, targets};

/// Adds lines to the explanation of a workload. `pods` are those that it selects.
pub async fn add_to(lines: &mut Vec<String>, connection: &Connection, deployment: &Object, pods: &[Pod]) {
    if deployment.kind_of() != Some(Kind::Deployment) || !is_guarded(deployment.meta()) {
        return;
    }

    // The first line of the explanation says if the record is unreadable.
    let Ok(verdict) = GuardVerdict::of(deployment.meta()) else { return };
    let verdict = verdict.unwrap_or_default();

    let mut more = tracking::last_lines(connection, deployment).await;
    let sets = targets::owned(connection, deployment, Kind::ReplicaSet).await.unwrap_or_default();
    let is_gone = |name: &str| verdict.phase.has_failed() && pods.iter().all(|pod| pod.name() != name);
    let lacks_logs = matches!(
        verdict.cause_kind,
        Some(FailureKind::ImageRejected | FailureKind::ImageUnavailable | FailureKind::Misconfigured)
    );
    if !lacks_logs
        && let Some(pod) = verdict.failed_pod.as_ref().filter(|pod| !pod.container.is_empty() && is_gone(&pod.name))
    {
        let argument = text::line(&format!("{} -c {}", pod.name, pod.container)).into_owned();
        let argument = in_namespace(&argument, &deployment.meta().namespace);
        more.push(format!("its node keeps more lines for a day: minictl logs {argument} --gone"));
    }

    let [newest, stable] = [&verdict.set, &verdict.stable].map(|name| sets.iter().find(|set| set.meta().name == *name));
    if let Some((stable, newest)) = stable.zip(newest).filter(|_| verdict.phase.has_failed()) {
        let changed = guarded_rollout::changed_sources(stable.meta(), newest.meta());
        more.extend(earlier_contents(connection, &deployment.meta().namespace, &verdict, changed).await);
        match guarded_rollout::changed_images(stable.meta(), newest.meta()) {
            Ok(changed) => more.extend(changed.into_iter().map(|(_, sentence)| sentence)),
            Err(error) => more.push(error.to_string()),
        }
    }

    more.extend(guarded_rollout::no_way_back(deployment.meta()));
    let record = newest.map(RevisionRecord::of);
    if let Some(Err(error)) = &record {
        more.push(error.to_string());
    }
    if let Some(Ok(newest)) = record {
        more.extend(newer_loads(connection, deployment, &newest).await);
        if verdict.phase == RolloutPhase::RolledBack && verdict.cause_kind == Some(FailureKind::ImageRejected) {
            more.extend(late_loads(connection, deployment, &newest).await);
        }
        if verdict.phase == RolloutPhase::Released && !guarded_rollout::awaits_changes(deployment) {
            more.extend(newer_config_maps(connection, deployment, &newest).await);
        }
    }

    for set in &sets {
        let is_own = |pod: &&Pod| pod.meta().controller().is_some_and(|owner| owner.uid == set.meta().uid);
        let own: Vec<&Pod> = pods.iter().filter(is_own).filter(|pod| !pod.is_terminal()).collect();
        for (source, suffix) in SourceTable::copies_of(set.meta()).0 {
            let copy = source.copy_name(&suffix);
            let users = count_users(&own, source.kind, &copy);
            if source.kind == Kind::Secret && suffix != ABSENT && users > 0 {
                let by_records = newest.is_some_and(|newest| {
                    guarded_rollout::changed_sources(set.meta(), newest.meta())
                        .iter()
                        .any(|(changed, _)| *changed == source)
                });
                if is_old(connection, &set.meta().namespace, &source, &copy).await.unwrap_or(by_records) {
                    more.push(describe_old_content(deployment, set, &source, users));
                }
            }

            let followers = count_users(&own, source.kind, &source.name);
            if followers > 0 {
                let argument = in_namespace(&objects::name(deployment), &deployment.meta().namespace);
                more.push(format!(
                    "{followers} of its pods have no copy of {source}, so its changes reach them at once. This gives \
                     them one: minictl rollout restart {argument}"
                ));
            }
        }
    }

    more.dedup();
    lines.extend(more.iter().map(|line| format!("  {}", text::line(line))));
}

/// The Secret may be only the snapshot of a host path, whose edit the pods of `set` see too.
fn describe_old_content(deployment: &Object, set: &Object, source: &SourceName, users: usize) -> String {
    let old_pod = templates::pod_of(set).unwrap_or_default();
    let present_pod = templates::pod_of(deployment).unwrap_or_default();

    match real_files::shared_by(&old_pod, &present_pod).into_iter().find(|file| file.secret == source.name) {
        Some(file) => format!(
            "{users} of its pods belong to a revision from before an edit of {}, which a rollback cannot restore",
            file.path.display()
        ),
        None => format!("{users} of its pods still use an old content of {source}"),
    }
}

/// Says which copies have the earlier contents of the `changed` sources. It omits deleted copies.
async fn earlier_contents(
    connection: &Connection,
    namespace: &str,
    verdict: &GuardVerdict,
    changed: Vec<(SourceName, String)>,
) -> Option<String> {
    let mut remaining = Vec::new();
    for (source, copy) in changed {
        if verdict.no_way_back.is_empty()
            || copy.ends_with(ABSENT)
            || connection.client.get_object(source.kind, namespace, &copy).await.is_ok()
        {
            remaining.push((source, copy));
        }
    }

    (!remaining.is_empty()).then(|| guarded_rollout::earlier_contents(&remaining))
}

/// A line for each image that was loaded again after the revision had pinned it.
async fn newer_loads(connection: &Connection, deployment: &Object, revision: &RevisionRecord) -> Vec<String> {
    let pins = Vec::from_iter(revision.pins.0.iter().filter(|(_, pin)| pin.digest.is_empty() && !pin.is_empty()));
    if pins.is_empty() {
        return Vec::new();
    }

    let loaded = loaded::visible(&connection.client).await;
    let mut lines = Vec::new();
    for (image, pin) in pins {
        let newest = loaded.iter().find_map(|candidate| candidate.pin_of(image));
        if let Some(newest) = newest.filter(|newest| !newest.is_same_content(pin)) {
            let version = guarded_rollout::version(&newest);
            lines.push(not_running(&format!("the newest load of {image} ({version})"), deployment));
        }
    }

    lines
}

/// A line for each image that was first loaded after the revision had failed without it.
async fn late_loads(connection: &Connection, deployment: &Object, revision: &RevisionRecord) -> Vec<String> {
    let Some(pod) = templates::pod_of(deployment) else { return Vec::new() };
    let loaded = loaded::visible(&connection.client).await;

    let references: BTreeSet<&str> = images::of_spec(pod.spec()).map(|(image, _)| image).collect();
    references
        .into_iter()
        .filter(|image| is_pinnable(image) && revision.pins.get(image).is_none())
        .filter(|image| loaded.iter().any(|candidate| candidate.pin_of(image).is_some()))
        .map(|image| not_running(&format!("{image} has been loaded since, but"), deployment))
        .collect()
}

/// A line for each ConfigMap whose earlier content an undo or a restore has brought back.
async fn newer_config_maps(connection: &Connection, deployment: &Object, revision: &RevisionRecord) -> Vec<String> {
    let namespace = &deployment.meta().namespace;
    let copies = Vec::from_iter(revision.copy_names().filter(|(source, _)| source.kind == Kind::ConfigMap));

    let mut lines = Vec::new();
    for (source, copy) in copies {
        if let Ok(original) = connection.client.get_object(source.kind, namespace, &source.name).await
            && let Ok(copy) = connection.client.get_object(source.kind, namespace, &copy).await
            && !has_same_content(Some(&original), Some(&copy))
        {
            lines.push(not_running(&format!("the present content of {source}"), deployment));
        }
    }

    lines
}

fn not_running(what: &str, deployment: &Object) -> String {
    let argument = in_namespace(&objects::name(deployment), &deployment.meta().namespace);
    format!("{what} is not running. To roll it out: minictl rollout restart {argument}")
}

fn count_users(pods: &[&Pod], kind: Kind, name: &str) -> usize {
    let reference = if kind == Kind::Secret { Reference::Secret } else { Reference::ConfigMap }(name.to_owned());
    let names_it = |pod: &Pod| {
        let mut pod = pod.clone();
        pod.spec_mut().image_pull_secrets.clear();
        references(&pod).contains(&reference)
    };
    pods.iter().filter(|pod| names_it(pod)).count()
}

/// Whether a Secret differs from its copy, or one of them is gone. `None` if the user may not read them.
async fn is_old(connection: &Connection, namespace: &str, source: &SourceName, copy: &str) -> Option<bool> {
    let present = connection.client.get::<Secret>(namespace, &source.name).await;
    match (present, connection.client.get::<Secret>(namespace, copy).await) {
        (Ok(present), Ok(kept)) => Some(present.data != kept.data),
        (Err(error), _) | (_, Err(error)) => error.is_not_found().then_some(true),
    }
}
