//! Problem rules for the datastore: quorum, unavailable members, space and snapshots.

use minipod_proto::{Kind, publishing::ipv4_addresses};

use super::{OngoingFailure, StoreFacts, StoreMemberFacts, report};
use crate::{
    Problem, ProblemKind, ProblemObject, Severity,
    evaluation::Evaluation,
    problem::{counted, minictl},
};

pub(super) fn find(evaluation: &mut Evaluation) {
    let facts = &evaluation.facts.data;
    let store = &facts.store;
    let own = facts.servers.first().map_or("", |server| &server.address);
    let absence = absence(store, own);
    if is_down(store) {
        let unreachable = store.unreachable.as_ref().map(|failure| OngoingFailure {
            since: failure.since,
            reason: format!("the API server at {own} cannot use the datastore: {}", failure.reason),
        });
        let of_members = absence.clone().filter(|_| spare_voters(store) < 0);
        let last_loss = store.members.iter().filter_map(|member| Some(member.absence.as_ref()?.since));
        let since =
            store.unreachable.as_ref().map(|failure| failure.since).or(last_loss.max_by_key(|time| time.seconds));
        evaluation
            .report(since, problem(ProblemKind::StoreDown, &of_members.or(unreachable).unwrap_or_default().reason));
    }

    if let Some(OngoingFailure { since, reason }) = absence {
        let moved = absent(store).find_map(|(member, _)| Some((&member.name, address_change(member, evaluation)?)));
        let cause = moved.as_ref().map_or_else(|| reason.clone(), |(_, change)| format!("{change}; {reason}"));
        let mut problem = problem(ProblemKind::StoreMemberDown, &cause);
        if let Some((name, _)) = moved {
            problem.remedy = format!(
                "run minictl token create --for=apiserver, and then minictl join TOKEN on {name}; or give that machine \
                 its former address"
            );
        }
        problem.count = u32::try_from(absent(store).count()).unwrap_or(u32::MAX);
        // By default, a machine's member and node have the same name.
        let nodes = Vec::from_iter(absent(store).map(|(member, _)| ProblemObject::of_cluster("Node", &member.name)));
        if nodes.iter().all(|node| node.get(evaluation.view).is_some()) {
            problem.relate(nodes);
        }
        if is_down(store) { evaluation.hide(problem.id) } else { evaluation.report(Some(since), problem) }
    }

    if let Some(OngoingFailure { since, reason }) = &store.fullness {
        let severity = if store.refuses_objects { Severity::Critical } else { Severity::Warning };
        evaluation.report(Some(*since), Problem { severity, ..problem(ProblemKind::StoreNearlyFull, reason) });
    }

    for server in &facts.servers {
        if let Some(OngoingFailure { since, reason }) = &server.snapshot_failure {
            let object = ProblemObject::of_cluster("APIServer", &server.address);
            let command = "journalctl -u minipod-apiserver".to_owned();
            report(evaluation, Some(*since), Problem::new(ProblemKind::SnapshotFailed, object, reason, command));
        }
    }
}

/// Whether the datastore's state blocks the cluster's background work.
pub(super) fn blocks_background_work(store: &StoreFacts) -> bool {
    is_down(store) || store.refuses_objects
}

/// Says that a member's machine has another address now. Its node, which has the same name, still reaches the others.
fn address_change(member: &StoreMemberFacts, evaluation: &Evaluation) -> Option<String> {
    let known = member.address?;
    let stored = evaluation.view.get(Kind::Node, &member.name)?;
    let present = ipv4_addresses(stored.as_node().filter(|node| node.is_ready())?);

    let first = present.first()?;
    (!present.contains(&known))
        .then(|| format!("machine {} now has the address {first}, but the datastore knows it as {known}", member.name))
}

fn is_down(store: &StoreFacts) -> bool {
    store.unreachable.is_some() || (absent(store).next().is_some() && spare_voters(store) < 0)
}

fn problem(kind: ProblemKind, cause: &str) -> Problem {
    Problem::new(kind, ProblemObject::of_cluster("Store", ""), cause, minictl(&["store", "status"], ""))
}

fn absent(store: &StoreFacts) -> impl Iterator<Item = (&StoreMemberFacts, &OngoingFailure)> {
    store.members.iter().filter_map(|member| Some((member, member.absence.as_ref()?)))
}

/// The number of healthy voters, and of all voters.
fn voters(store: &StoreFacts) -> (usize, usize) {
    let voters = || store.members.iter().filter(|member| member.is_voter);
    (voters().filter(|member| member.absence.is_none()).count(), voters().count())
}

/// How many more voters may fail. Negative if quorum is lost.
fn spare_voters(store: &StoreFacts) -> isize {
    let (working, all) = voters(store);
    working.cast_signed() - (all / 2 + 1).cast_signed()
}

/// Describes the unavailable members, and since when the first has been down. `own` is this server.
fn absence(store: &StoreFacts, own: &str) -> Option<OngoingFailure> {
    let (_, first) = absent(store).min_by_key(|(_, absence)| absence.since.seconds)?;
    let names = Vec::from_iter(absent(store).map(|(member, _)| member.name.as_str()));
    let subject = match &names[..] {
        [name] => format!("member {name} of the datastore is away"),
        _ => format!("members {} of the datastore are away", names.join(", ")),
    };

    let (working, all) = voters(store);
    let effect = match spare_voters(store) {
        _ if working == all => "a member without a vote does not count for the quorum".to_owned(),
        // The other members may work, and only this server may be cut off.
        ..0 => format!(
            "the API server at {own} cannot use the datastore, because it needs {} of the {} and reaches {working}",
            all / 2 + 1,
            counted(all, "member")
        ),
        0 => format!("{working} of {all} members are left, and the cluster stops if one more fails"),
        spare => format!("{working} of {all} members are left, and the cluster can lose {spare} more"),
    };
    Some(OngoingFailure { since: first.since, reason: format!("{subject}; {effect}: {}", first.reason) })
}
