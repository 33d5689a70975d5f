//! Saves the claims and the objects of one namespace in its repository.

use std::{collections::BTreeSet, io::Cursor, sync::Arc};

use minipod_apiserver_auth::table::Right;
use minipod_backup::{ClaimCopy, Manifest};
use minipod_controllers::View;
use minipod_proto::{
    Kind, Resource,
    claim_data::LastBackup,
    claim_work::{BackupSource, CopyName, Report, Work},
    claims::Directory,
    data_kinds::OBJECTS_FILE,
    v1::{PersistentVolumeClaim as Claim, Time},
};
use serde::{Deserialize, Serialize};

use super::run::Run;
use crate::{
    agent::{Agent, wrong_answer},
    cluster::{at_step, blocking, reading_turns},
    decide::group::{Group, is_ephemeral},
    setback::{Attempt, Setback},
};

/// Time limit for measuring a claim, which only the display of the progress needs.
const MEASURE_MS: u64 = 2_000;
const DEFAULT_MAX_PAUSE_SECONDS: u32 = 30;

/// A line of the file with the objects. The group and the resource say which right a reader needs.
#[derive(Serialize, Deserialize)]
pub struct SavedObject {
    pub group: String,
    pub resource: String,
    pub object: serde_json::Value,
}

impl SavedObject {
    /// The right that lets a user read this object of a namespace.
    pub fn right(&self, namespace: &str) -> Right {
        right_to_read(&self.group, &self.resource, namespace)
    }
}

fn right_to_read(group: &str, resource: &str, namespace: &str) -> Right {
    let is_namespace = group.is_empty() && resource == Kind::Namespace.plural();
    let (verb, name) = if is_namespace { ("get", namespace) } else { ("list", "") };
    Right { namespace: namespace.to_owned(), name: name.to_owned(), ..Right::new(verb, group, resource) }
}

pub async fn save(run: &Run, namespace: &str) -> Attempt<Manifest> {
    let cluster = &*run.cluster;
    let _turn = cluster.turn(vec![run.destination.turn_name(namespace)]).await;
    let repository = run.destination.create_repository(cluster, namespace).await?;
    let listing = Arc::clone(&repository);
    // `finish` checks the packs too. This check spares the pods a pause for a backup that cannot succeed.
    let earlier = blocking(move || listing.check_packs().and_then(|()| listing.backups())).await?;
    let mut manifest = Manifest { is_partial: !run.plan.spec.claims.is_empty(), ..run.manifest(namespace) };
    let groups = groups(run, namespace, &mut manifest.left_out)?;
    for (number, group) in (0..).zip(&groups) {
        manifest.claims.extend(save_group(run, group, number, &earlier).await?);
    }
    at_step("saved", &run.plan.metadata.name).await;
    let objects = objects(run, &mut manifest);
    let complete = manifest.clone();
    blocking(move || repository.finish(&complete, vec![(OBJECTS_FILE.to_owned(), Box::new(Cursor::new(objects)))]))
        .await?;
    for (claim, saved) in groups.iter().flat_map(|group| &group.claims).zip(&manifest.claims) {
        let time = Time::from_unix_ms(saved.time_ms);
        let last = LastBackup { name: run.name.clone(), destination: run.destination.name.clone(), time };
        let record = |_, claim: &mut Claim| {
            claim.change_data(|data| data.backup = Some(last.clone()));
            Ok(())
        };
        // The backup is complete even if the claim has moved or gone since.
        let present = cluster.claim(namespace, claim.name()).ok().filter(|it| it.uid() == claim.uid());
        let _ = cluster.change_claims(present.as_slice(), &[], record).await;
    }
    Ok(manifest)
}

/// The claims with data, in the groups that are saved as of one instant. Adds the others to `left_out`.
fn groups(run: &Run, namespace: &str, left_out: &mut Vec<String>) -> Attempt<Vec<Group>> {
    let cluster = &*run.cluster;
    let chosen = &run.plan.spec.claims;
    if !run.may(right_to_read("", Kind::PersistentVolumeClaim.plural(), namespace)) {
        return Err(Setback::Fail(format!("the plan's author {} may not list claims", run.author.name)));
    }
    let claims: Vec<Claim> = match chosen.is_empty() {
        true => View::list(cluster.cache(), Kind::PersistentVolumeClaim, namespace)
            .iter()
            .filter_map(|it| it.as_claim().cloned())
            .collect(),
        false => chosen.iter().map(|name| cluster.claim(namespace, name)).collect::<Attempt<_>>()?,
    };
    // A deleted claim stays while a pod uses it. A backup may then be the last way to save its data.
    let is_going = |claim: &Claim| {
        claim.meta().deletion_timestamp.is_some()
            && Group::of(cluster.cache(), vec![claim.clone()]).bound_pods().next().is_none()
    };
    let has_data =
        |claim: &Claim| claim.node().is_some() && !claim.is_lost() && !is_ephemeral(claim) && !is_going(claim);
    let mut groups: Vec<Group> = Vec::new();
    let mut taken = BTreeSet::new();
    for claim in &claims {
        let lack = if !claim.is_directory() {
            Some("is no directory of a node")
        } else if claim.is_lost() {
            Some("is Lost")
        } else if claim.data().awaits_restore {
            Some("waits for its restore")
        } else if is_ephemeral(claim) {
            (!chosen.is_empty()).then_some("ends with its pod")
        } else if is_going(claim) {
            Some("is being deleted")
        } else {
            None
        };
        match lack.map(|lack| format!("claim {} {lack}, so the backup lacks its data", claim.key())) {
            Some(lack) if !chosen.is_empty() => return Err(Setback::Fail(lack)),
            Some(lack) => left_out.push(lack),
            None if has_data(claim) && !taken.contains(claim.name()) => {
                let group =
                    Group::around(cluster.cache(), claim, |other| has_data(other) && !taken.contains(other.name()));
                taken.extend(group.names());
                groups.push(group);
            }
            None => {}
        }
    }
    // A node makes a claim's directory when the first pod starts. Until it reports that, it may have one or not.
    for group in &mut groups {
        let has_started = group.pods.iter().any(|pod| pod.phase() != minipod_proto::Phase::Pending);
        group.claims.retain(|claim| has_started || claim.directory() != Directory::NotMade);
    }
    groups.retain(|group| !group.claims.is_empty());
    Ok(groups)
}

async fn save_group(run: &Run, group: &Group, number: u32, earlier: &[Manifest]) -> Attempt<Vec<ClaimCopy>> {
    let cluster = &*run.cluster;
    let _turn = cluster.turn(reading_turns(&group.claims)).await;
    // The claims may have moved while earlier groups were saved. If one is gone, the next attempt leaves it out.
    let present = group.claims.iter().map(|seen| cluster.claim(seen.namespace(), seen.name()));
    let claims = present.collect::<Attempt<Vec<Claim>>>().map_err(|gone| Setback::Retry(gone.message().to_owned()))?;
    let Some(first) = claims.first() else { return Ok(Vec::new()) };
    let node = first.node().unwrap_or_default();
    let copies: Vec<CopyName> = claims.iter().map(CopyName::of).collect();
    let source = |claim: &CopyName| {
        let saved =
            earlier.iter().rev().flat_map(|backup| &backup.claims).find(|it| it.uid == claim.uid && it.node == node);
        BackupSource { claim: claim.clone(), parent: saved.map(|it| it.snapshot.clone()) }
    };
    let work = Work::Backup {
        claims: copies.iter().map(source).collect(),
        backup: run.name.clone(),
        password: run.destination.password(first.namespace()),
        max_pause_ms: u64::from(run.plan.spec.max_pause_seconds.unwrap_or(DEFAULT_MAX_PAUSE_SECONDS)) * 1_000,
    };
    let nodes = [node];
    let report = cluster.while_heard(&nodes, async {
        let found = Agent::inspect(&cluster.tunnels, node, &copies, MEASURE_MS).await?;
        let mut agent = Agent::start(&cluster.tunnels, node, &work).await?;
        run.count(Arc::clone(&agent.progress), found.claims.iter().map(|it| it.bytes).sum());
        agent.serve(minipod_backup::append_only(run.destination.files(first.namespace())));
        at_step("saving", &run.plan.metadata.name).await;
        agent.next().await
    });
    let report = report.await.map_err(|setback| setback.about(&format!("claim {}", first.name())))?;
    let Some(Report::Saved { time_ms, snapshots }) = report else { return Err(wrong_answer(node)) };
    // Another API server may have led meanwhile. A directory that the claim has left lacks the writes on the new node.
    cluster.registry().catch_up().await?;
    let has_stayed =
        |seen: &Claim| cluster.claim(seen.namespace(), seen.name()).is_ok_and(|it| it.copy_id() == seen.copy_id());
    if snapshots.len() != copies.len() || !claims.iter().all(has_stayed) {
        return Err(Setback::Wait(format!("claim {} has moved during its backup", first.name())));
    }
    let saved = copies.into_iter().zip(snapshots).map(|(claim, saved)| ClaimCopy {
        name: claim.name,
        uid: claim.uid,
        node: node.to_owned(),
        snapshot: saved.snapshot,
        time_ms,
        bytes: saved.bytes,
        files: saved.files,
        group: number,
    });
    Ok(saved.collect())
}

/// The objects that the author may read, one a line. A backup of chosen claims has only those.
fn objects(run: &Run, manifest: &mut Manifest) -> Vec<u8> {
    let cache = run.cluster.cache();
    let namespace = manifest.namespace.clone();
    let own = (Kind::Namespace, Vec::from_iter(cache.get(Kind::Namespace, &namespace)));
    let mut lines = Vec::new();
    let mut denied = BTreeSet::new();
    for (kind, entries) in
        [own].into_iter().chain(cache.in_namespace(&namespace)).filter(|(kind, _)| *kind != Kind::Event)
    {
        for entry in entries {
            let name = &entry.object.meta().name;
            let is_chosen = run.plan.spec.claims.contains(name) || manifest.claims.iter().any(|it| it.name == *name);
            if manifest.is_partial && !(kind == Kind::PersistentVolumeClaim && is_chosen) {
                continue;
            }
            let api = run.cluster.chain.extensions.resource_of(kind, &entry.key);
            if !run.may(right_to_read(api.group(), api.plural(), &namespace)) {
                denied.insert(api.plural().to_owned());
                continue;
            }
            let saved = SavedObject {
                group: api.group().to_owned(),
                resource: api.plural().to_owned(),
                object: api.encode(&entry.object),
            };
            lines.extend(serde_json::to_vec(&saved).unwrap_or_default());
            lines.push(b'\n');
            manifest.objects += 1;
        }
    }
    let author = &run.author.name;
    manifest
        .left_out
        .extend(denied.iter().map(|it| format!("{author} may not list {it} in {namespace}, so the backup lacks them")));
    lines
}
