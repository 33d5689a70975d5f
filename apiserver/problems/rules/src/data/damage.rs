//! Problem rules for what the scrubbers find. Each agent and API server has a *scrubber*, which rereads its files and
//! repairs them.

use minipod_proto::{
    Kind, Resource, claims, unwritable,
    v1::{DiskDamage, DiskReport, Node, PersistentVolumeClaim as Claim},
};

use super::report_unless;
use crate::{
    Problem, ProblemKind, ProblemObject, Severity,
    evaluation::Evaluation,
    nodes::is_lost,
    problem::{counted, minictl},
};

/// A daemon that has a scrubber.
struct Daemon<'a> {
    object: ProblemObject,
    /// The flag of `minictl scrub` that selects it.
    flag: &'a str,
    is_lost: bool,
    /// Another problem reports that, and it explains a failed scrub.
    is_unwritable: bool,
    /// The PVCs whose data is damaged on this node.
    damaged_claims: Vec<&'a Claim>,
}

impl<'a> Daemon<'a> {
    fn new(object: ProblemObject, flag: &'a str) -> Self {
        Daemon { object, flag, is_lost: false, is_unwritable: false, damaged_claims: Vec::new() }
    }

    fn scrub_command(&self, options: &[&str]) -> String {
        minictl(&[&["scrub", self.flag, &self.object.name], options].concat(), "")
    }
}

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node], claims: &[&Claim]) {
    for node in nodes {
        let Some(report) = node.status().warnings.as_ref().and_then(|warnings| warnings.scrub.as_ref()) else {
            continue;
        };

        let on_node = claims.iter().copied().filter(|claim| claim.node() == Some(node.name()));
        let daemon = Daemon {
            is_lost: is_lost(evaluation.view, node.name()),
            is_unwritable: unwritable::of_node(node).is_some(),
            damaged_claims: on_node
                .filter(|claim| claim.data().is_ok_and(|data| !data.volume_damage.is_empty()))
                .collect(),
            ..Daemon::new(ProblemObject::of(Kind::Node, node.meta()), "--node")
        };
        find_in_report(evaluation, &daemon, report);
    }

    let facts = &evaluation.facts.data;
    for server in &facts.servers {
        if let Some(report) = &server.scrub {
            let object = ProblemObject::of_cluster("APIServer", &server.address);
            find_in_report(evaluation, &Daemon::new(object, "--api-server"), report);
        }
    }
}

fn find_in_report(evaluation: &mut Evaluation, daemon: &Daemon, report: &DiskReport) {
    if let Some(worst) = report.findings.first() {
        let mut problem = if worst.is_repaired {
            repaired(daemon, worst, report.repaired_count.unsigned_abs())
        } else {
            unrepaired(daemon, worst, report)
        };
        for claim in &daemon.damaged_claims {
            add_users(evaluation, claim, &mut problem);
        }
        report_unless(evaluation, daemon.is_lost, worst.since, problem);
    }

    if let Some(failure) = report.failures.first() {
        let cause = format!("the scrubber cannot check all {}: {}", failure.area, failure.reason);
        let problem = Problem::new(ProblemKind::ScrubFailed, daemon.object.clone(), &cause, daemon.scrub_command(&[]));
        report_unless(evaluation, daemon.is_lost || daemon.is_unwritable, failure.since, problem);
    }
}

/// Makes the problem visible in the namespace whose pods use a damaged PVC.
fn add_users(evaluation: &Evaluation, claim: &Claim, problem: &mut Problem) {
    problem.relate([ProblemObject::of(Kind::PersistentVolumeClaim, claim.meta())]);

    let stored = evaluation.view.list(Kind::Pod, claim.namespace());
    for pod in stored.iter().filter_map(|object| object.as_pod()) {
        if !pod.is_terminal() && claims::of_pod(pod).contains(claim.name()) {
            *problem.affected_pods.entry(claim.namespace().to_owned()).or_default() += 1;
        }
    }
}

fn unrepaired(daemon: &Daemon, damage: &DiskDamage, report: &DiskReport) -> Problem {
    // The first file may be the least important one, such as an old copy of a damaged volume.
    let mut remedy = damage.remedy.clone();
    for other in report.findings.iter().filter(|other| !other.is_repaired) {
        if !remedy.contains(&other.remedy) {
            remedy += &format!(". Also, {} {}: {}", other.path, other.damage, other.remedy);
        }
    }

    let count = report.unrepaired_count.unsigned_abs();
    let cause = format!("{} {}, and could not be repaired{}", damage.path, damage.damage, others(count));
    let problem = Problem::new(ProblemKind::DiskDamaged, daemon.object.clone(), &cause, daemon.scrub_command(&[]));
    Problem { count, remedy, ..problem }
}

fn repaired(daemon: &Daemon, damage: &DiskDamage, count: u32) -> Problem {
    let DiskDamage { path, damage, source, .. } = damage;
    let cause = format!("{path} {damage}, and was repaired from {source}{}", others(count));
    let remedy = format!(
        "the disk may be failing: check it or replace it, then clear this warning with `{}`",
        daemon.scrub_command(&["--acknowledge"])
    );

    let command = daemon.scrub_command(&["--status"]);
    let problem = Problem::new(ProblemKind::DiskDamaged, daemon.object.clone(), &cause, command);
    Problem { severity: Severity::Warning, reason: "DiskRepaired".to_owned(), count, remedy, ..problem }
}

fn others(count: u32) -> String {
    match count {
        0 | 1 => String::new(),
        _ => format!(" (and {})", counted(count as usize - 1, "more file")),
    }
}
