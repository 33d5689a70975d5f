//! A rule of `minictl check`: compares the datastore's members with each other, and the API servers' caches with the
//! datastore. Also reports corrupt objects, unresponsive members, and their etcd alarms.

use std::collections::BTreeSet;

use minipod_proto::v1::MembersInspection;
use minipod_proto::{Kind, Resource};

use crate::check::cluster_state::{ClusterState, ListedRevisions, StoreSnapshot};
use crate::check::finding::Confirmation::{Lasting, Once, Twice};
use crate::check::finding::Invariant::{Bounded, Converged, Durable};
use crate::check::finding::{CoverageGap, Evaluation, Finding, Source};

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    for (kind, key, why) in &cluster_state.store.damaged {
        out.findings.push(Finding::new(Durable, Once, format!("the stored {kind} {key} cannot be decoded: {why}")));
    }

    for (server, response) in &cluster_state.lists {
        match response {
            Ok(listed) => check_list(&cluster_state.store, server, listed, &mut out.findings),
            Err(why) => {
                out.gaps.push(gap(Source::Lists, format!("API server {server}: {}", why.reason), why.is_transient))
            }
        }
    }

    match &cluster_state.members {
        Some((revision, Ok(members))) => {
            check_hashes(members, *revision, out);
            check_statuses(members, &mut out.findings);
        }
        Some((_, Err(why))) => out.gaps.push(gap(Source::Members, why.reason.clone(), why.is_transient)),
        None => {}
    }
}

fn gap(source: Source, text: String, is_transient: bool) -> CoverageGap {
    CoverageGap { invariants: &[Durable], source, text, is_transient }
}

/// Compares an API server's list with the datastore. The list was fetched after the datastore was read, so it may have
/// newer revisions and new objects. It may also lack an object that was deleted in between. The next pass clears that
/// finding, because by then the object is missing from the datastore too.
fn check_list(store: &StoreSnapshot, server: &str, listed: &ListedRevisions, out: &mut Vec<Finding>) {
    let nodes = store.nodes.values().map(|node| ((Kind::Node, node.key()), node.revision()));
    let stored: ListedRevisions =
        nodes.chain(store.pods.iter().map(|pod| ((Kind::Pod, pod.key()), pod.revision()))).collect();
    let mut found = |text: String| {
        out.push(Finding::new(Durable, Twice, format!("API server {server} {text}")).from(Source::Lists));
    };

    for (id @ (kind, key), revision) in &stored {
        match listed.get(id) {
            None => found(format!("does not list {kind} {key}, which the datastore has from revision {revision}")),
            Some(shown) if shown != revision && *shown <= store.revision => {
                found(format!(
                    "lists {kind} {key} from revision {shown}, and the datastore has it from revision {revision}"
                ));
            }
            Some(_) => {}
        }
    }

    for ((kind, key), shown) in
        listed.iter().filter(|(id, shown)| **shown <= store.revision && !stored.contains_key(id))
    {
        found(format!("lists {kind} {key} from revision {shown}, which the datastore does not have"));
    }
}

fn check_hashes(members: &MembersInspection, revision: i64, out: &mut Evaluation) {
    let (hashes, missing): (Vec<_>, Vec<_>) = members.hashes.iter().partition(|hash| hash.problem.is_empty());
    for hash in missing {
        out.gaps.push(gap(Source::Members, format!("member {} of the datastore: {}", hash.member, hash.problem), true));
    }
    if members.hashes.len() < members.members.len() {
        let text = "the API server does not have the address of every member of the datastore".to_owned();
        out.gaps.push(gap(Source::Members, text, false));
    }

    if hashes.windows(2).any(|pair| pair[0].compacted != pair[1].compacted) {
        let text = "the members of the datastore have compacted their history to different revisions".to_owned();
        out.gaps.push(gap(Source::Members, text, true));
    } else if hashes.windows(2).any(|pair| pair[0].hash != pair[1].hash) {
        let each: Vec<String> = hashes.iter().map(|hash| format!("{} has {}", hash.member, hash.hash)).collect();
        let finding = Finding::new(Durable, Twice, "the members of the datastore have different hashes".to_owned());
        out.findings
            .push(finding.with_details(&format!("at revision {revision}, {}", each.join(", "))).from(Source::Members));
    }
}

fn check_statuses(members: &MembersInspection, out: &mut Vec<Finding>) {
    let name_of = |id: u64| crate::members::name_of(&members.members, id);
    for member in members.members.iter().filter(|member| !member.problem.is_empty()) {
        let text = format!("member {} of the datastore does not respond", name_of(member.id));
        out.push(Finding::new(Converged, Lasting, text).with_details(&member.problem).from(Source::Members));
    }

    let alarms = members.members.iter().flat_map(|member| &member.status).flat_map(|status| &status.alarms);
    for (id, kind) in alarms.map(|alarm| (alarm.member_id, alarm.kind.as_str())).collect::<BTreeSet<_>>() {
        let invariant = if kind == "NOSPACE" { Bounded } else { Durable };
        let text = format!("member {} of the datastore has the alarm {kind}; see minictl store status", name_of(id));
        out.push(Finding::new(invariant, Once, text));
    }
}
