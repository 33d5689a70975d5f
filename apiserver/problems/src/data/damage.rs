//! Problem rules for what the scrubbers find. Each agent and API server has a *scrubber*, which rereads its files and
//! repairs them.

use minipod_proto::{
    Kind, Resource, unwritable,
    v1::{DiskDamage, DiskReport, Node},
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
}

impl Daemon<'_> {
    fn scrub_command(&self, options: &[&str]) -> String {
        minictl(&[&["scrub", self.flag, &self.object.name], options].concat(), "")
    }
}

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    for node in nodes {
        let Some(report) = node.status().warnings.as_ref().and_then(|warnings| warnings.scrub.as_ref()) else {
            continue;
        };

        let object = ProblemObject::of(Kind::Node, node.meta());
        let is_lost = is_lost(evaluation.view, node.name());
        let is_unwritable = unwritable::of_node(node).is_some();
        find_in_report(evaluation, &Daemon { object, flag: "--node", is_lost, is_unwritable }, report);
    }

    let facts = &evaluation.facts.data;
    for server in &facts.servers {
        if let Some(report) = &server.scrub {
            let object = ProblemObject::of_cluster("APIServer", &server.address);
            find_in_report(
                evaluation,
                &Daemon { object, flag: "--api-server", is_lost: false, is_unwritable: false },
                report,
            );
        }
    }
}

fn find_in_report(evaluation: &mut Evaluation, daemon: &Daemon, report: &DiskReport) {
    if let Some(worst) = report.findings.first() {
        let problem = if worst.is_repaired {
            repaired(daemon, worst, report.repaired_count.unsigned_abs())
        } else {
            unrepaired(daemon, worst, report)
        };
        report_unless(evaluation, daemon.is_lost, worst.since, problem);
    }

    if let Some(failure) = report.failures.first() {
        let cause = format!("the scrubber cannot check all {}: {}", failure.area, failure.reason);
        let problem = Problem::new(ProblemKind::ScrubFailed, daemon.object.clone(), &cause, daemon.scrub_command(&[]));
        report_unless(evaluation, daemon.is_lost || daemon.is_unwritable, failure.since, problem);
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
