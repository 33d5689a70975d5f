//! Decides the next step of `minictl network encrypt` and `decrypt`, through the stages `Off`, `Prepared`, `Sending`
//! and `On`. The decision depends only on the current state, so a rerun resumes where the last run stopped.

use minipod_proto::Resource;
use minipod_proto::encryption::is_absent;
use minipod_proto::v1::EncryptionStage::{Off, On, Prepared, Unspecified};
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node};

use crate::network::view::{self, NetworkFinding, NetworkReports, listed};

/// What the user has requested.
#[derive(Debug, Clone, Copy)]
pub struct EncryptionRequest {
    /// `On` or `Off`.
    pub goal: EncryptionStage,
    pub ignores_absent_nodes: bool,
    /// Whether turning encryption off may disconnect nodes.
    pub is_forced: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum TransitionStep {
    /// The cluster and all reachable nodes are in the target stage.
    Done,
    Set(EncryptionStage),
    /// Poll again soon.
    Wait(TransitionBlocker),
    /// Roll back to `Off`, and fail.
    RollBack(TransitionBlocker),
    /// Stay in the current stage, and fail.
    Fail(TransitionBlocker),
}

/// The reason why the cluster cannot leave its stage yet.
#[derive(Debug, PartialEq, Eq)]
pub struct TransitionBlocker {
    pub kind: BlockerKind,
    /// Messages that list the affected nodes and the fix.
    pub lines: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockerKind {
    /// The nodes may only need more time.
    Slow,
    /// Waiting does not help.
    Lasting,
}

/// Decides the next step. `is_late` means that this stage has timed out.
pub fn next_step(request: EncryptionRequest, stage: EncryptionStage, nodes: &[Node], is_late: bool) -> TransitionStep {
    let Some(blocker) = blocker(request, stage, nodes) else {
        let next = stage.next_towards(request.goal);
        return next.map_or(TransitionStep::Done, |next| {
            TransitionStep::Set(if nodes.is_empty() { request.goal } else { next })
        });
    };
    if blocker.kind == BlockerKind::Slow && !is_late {
        TransitionStep::Wait(blocker)
    } else {
        give_up(request, stage, blocker)
    }
}

/// The step for a permanent blocker. Once nodes send encrypted traffic, they never fall back to plaintext
/// automatically.
pub fn give_up(request: EncryptionRequest, stage: EncryptionStage, blocker: TransitionBlocker) -> TransitionStep {
    if (request.goal, stage) == (On, Prepared) {
        TransitionStep::RollBack(blocker)
    } else {
        TransitionStep::Fail(blocker)
    }
}

fn blocker(request: EncryptionRequest, stage: EncryptionStage, nodes: &[Node]) -> Option<TransitionBlocker> {
    let network_reports = NetworkReports::new(nodes);
    of_kind(BlockerKind::Lasting, permanent_blockers(request, stage, nodes, &network_reports)).or_else(|| {
        if request.goal == On {
            encryption_blocker(stage, &network_reports)
        } else {
            decryption_blocker(stage, &network_reports)
        }
    })
}

fn of_kind(kind: BlockerKind, lines: Vec<String>) -> Option<TransitionBlocker> {
    (!lines.is_empty()).then_some(TransitionBlocker { kind, lines })
}

fn texts(findings: Vec<NetworkFinding>) -> Vec<String> {
    view::shortened(findings).into_iter().map(|finding| finding.text).collect()
}

/// The reasons not to take the next step that waiting cannot resolve.
fn permanent_blockers(
    request: EncryptionRequest,
    stage: EncryptionStage,
    nodes: &[Node],
    network_reports: &NetworkReports<'_>,
) -> Vec<String> {
    if stage == Unspecified {
        return vec!["this minictl does not know the cluster's stage of encryption: upgrade it".to_owned()];
    }

    let Some(next) = stage.next_towards(request.goal) else { return Vec::new() };
    let mut lines = Vec::new();
    let absent = names(nodes, is_absent);
    if !absent.is_empty() && !request.ignores_absent_nodes && next != Off {
        lines.push(format!(
            "the cluster has no contact with {}: start the agent there, or add --ignore-absent-nodes",
            listed(&absent)
        ));
    }

    let without_agent = network_reports.names(|node| !node.has_agent());
    if request.goal == On && !without_agent.is_empty() {
        lines.push(view::missing_agents(&without_agent));
    }
    if request.goal == Off && stage.sends_encrypted() && !request.is_forced {
        lines.extend(connectivity_losses(nodes, network_reports));
    }

    lines
}

fn names(nodes: &[Node], test: fn(&Node) -> bool) -> Vec<&str> {
    nodes.iter().filter(|node| test(node)).map(Resource::name).collect()
}

/// The nodes that an unencrypted network would cut off. Unreachable nodes count too, because they return with the same
/// address.
fn connectivity_losses(nodes: &[Node], network_reports: &NetworkReports<'_>) -> Vec<String> {
    let mut lines = Vec::new();
    let behind_nat = names(nodes, view::is_behind_nat);
    let ipv6 = names(nodes, view::has_ipv6_address);
    for (lost, reason) in [(behind_nat, "behind NAT"), (ipv6, "at an IPv6 address")] {
        if !lost.is_empty() && nodes.len() > 1 {
            lines.push(format!("an unencrypted network cannot reach {} {reason}", listed(&lost)));
        }
    }

    lines.extend(texts(network_reports.relayed_paths()));
    if !lines.is_empty() {
        lines.push("the pods of these nodes would be cut off: remove the nodes first, or add --force".to_owned());
    }
    lines
}

fn encryption_blocker(stage: EncryptionStage, network_reports: &NetworkReports<'_>) -> Option<TransitionBlocker> {
    if stage == Off {
        return None;
    }

    let problems = texts(network_reports.problems());
    // Wait for the other nodes first, so that a single run reports every node with a problem.
    let behind = network_reports.names(|node| node.encryption_stage() < stage && node.network_problem().is_none());
    if !behind.is_empty() {
        return of_kind(BlockerKind::Slow, [vec![not_reached(stage, &behind)], problems].concat());
    }
    if !problems.is_empty() {
        return of_kind(BlockerKind::Lasting, problems);
    }
    if stage != Prepared {
        return None;
    }

    let mut lines = texts(network_reports.failing_paths());
    let unsure = network_reports.names(hides_failing_paths);
    if lines.is_empty() && !unsure.is_empty() {
        lines.push(format!(
            "the paths to absent nodes fill the report of {}: remove the nodes that are gone for good",
            listed(&unsure)
        ));
    }

    of_kind(BlockerKind::Slow, lines)
}

/// A node in a lower stage does not block, because `decrypt` is the fix for a node that cannot encrypt.
fn decryption_blocker(stage: EncryptionStage, network_reports: &NetworkReports<'_>) -> Option<TransitionBlocker> {
    // In the final stage, the nodes' reported problems must have cleared too, or the next `encrypt` would mistake them
    // for new ones.
    let behind = network_reports
        .names(|node| node.encryption_stage() > stage || (stage == Off && node.network_problem().is_some()));
    if behind.is_empty() {
        return None;
    }
    of_kind(BlockerKind::Slow, [vec![not_reached(stage, &behind)], texts(network_reports.problems())].concat())
}

fn not_reached(stage: EncryptionStage, names: &[&str]) -> String {
    format!("the stage {} is not reached on {}: the agent's log there says why", stage.name(), listed(names))
}

/// A node's report lists failing paths first, so if its last path fails, more may have been truncated.
fn hides_failing_paths(node: &Node) -> bool {
    let cut_off = node.network().filter(|network| network.more_paths > 0);
    cut_off.and_then(|network| network.paths.last()).is_some_and(|last| last.state() != State::Works)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::EncryptionStage::Sending;

    use super::*;
    use crate::network::view::fixture::nodes;

    fn shown(step: TransitionStep) -> String {
        let (word, blocker) = match step {
            TransitionStep::Done => return "done".to_owned(),
            TransitionStep::Set(stage) => return format!("set {}", stage.name()),
            TransitionStep::Wait(blocker) => ("wait", blocker),
            TransitionStep::RollBack(blocker) => ("retreat", blocker),
            TransitionStep::Fail(blocker) => ("fail", blocker),
        };
        format!("{word} {:?}: {}", blocker.kind, blocker.lines.join("; "))
    }

    /// Each row has the options, the cluster's stage, its nodes, and a prefix of the expected step.
    fn check(goal: EncryptionStage, rows: &[(&str, EncryptionStage, &str, &str)]) {
        for &(options, stage, cluster, want) in rows {
            let request =
                EncryptionRequest { goal, ignores_absent_nodes: options == "ignore", is_forced: options == "force" };
            let step = shown(next_step(request, stage, &nodes(cluster), options == "late"));
            assert!(step.starts_with(want), "{options} {stage:?} {cluster}: {step}");
        }
    }

    #[test]
    fn the_steps_of_encrypt() {
        let rows = [
            ("", Off, "", "set On"),
            ("", Off, "a Off; b Off nat", "set Prepared"),
            ("", Off, "a Off; b unreported", "set Prepared"),
            ("", Prepared, "a Prepared; b unreported", "wait Slow: the stage Prepared is not reached on node b"),
            ("", Off, "a Off; b agentless", "fail Lasting: no agent has registered node b"),
            ("", Off, "a Off; b Off absent", "fail Lasting: the cluster has no contact with node b"),
            ("ignore", Off, "a Off; b Off absent", "set Prepared"),
            ("", Prepared, "a Prepared; b Off", "wait Slow: the stage Prepared is not reached on node b"),
            ("late", Prepared, "a Prepared; b Off", "retreat Slow: the stage Prepared is not reached on node b"),
            ("", Prepared, "a Off no-wireguard; b Off", "wait Slow: the stage Prepared is not reached on node b"),
            ("", Prepared, "a Off no-wireguard; b Prepared !a", "retreat Lasting: node a cannot encrypt: install"),
            ("", Prepared, "a Prepared; b agentless", "retreat Lasting: no agent has registered node b"),
            ("", Prepared, "a Prepared ?b; b Prepared", "wait Slow: node a has no response yet from node b"),
            ("", Prepared, "a Prepared; b Prepared !a", "wait Slow: node a has no working path to node b"),
            ("late", Prepared, "a Prepared; b Prepared !a", "retreat Slow: node a has no working path to node b"),
            ("", Prepared, "a Prepared b@c more=1; b Prepared a<1200; c Prepared", "set Sending"),
            ("", Prepared, "a Prepared; b Sending", "set Sending"),
            ("", Prepared, "a Prepared !b; b Off absent", "retreat Lasting: the cluster has no contact with node b"),
            ("ignore", Prepared, "a Prepared !b; b Off absent", "set Sending"),
            ("ignore", Prepared, "a Prepared !b more=1; b Off absent", "wait Slow: the paths to absent nodes fill"),
            ("", Sending, "a Sending; b Prepared", "wait Slow: the stage Sending is not reached on node b"),
            ("late", Sending, "a Sending; b Prepared", "fail Slow: the stage Sending is not reached on node b"),
            ("", Sending, "a Sending; b Prepared no-wireguard", "fail Lasting: node b cannot encrypt"),
            ("", Sending, "a Sending !b; b On", "set On"),
            ("", On, "a On; b Sending", "wait Slow: the stage On is not reached on node b"),
            ("", On, "a On; b Off no-wireguard", "fail Lasting: node b cannot encrypt"),
            ("", On, "a On !b; b Off absent", "done"),
            ("", On, "", "done"),
            ("", Unspecified, "", "fail Lasting: this minictl does not know"),
        ];
        check(On, &rows);
    }

    #[test]
    fn the_steps_of_decrypt() {
        let rows = [
            ("", On, "", "set Off"),
            ("", On, "a On nat ipv6", "set Sending"),
            ("", On, "a On !b; b Off no-wireguard unready; c agentless", "set Sending"),
            ("", On, "a On; b On nat", "fail Lasting: an unencrypted network cannot reach node b behind NAT; the pods"),
            (
                "ignore",
                On,
                "a On; b On ipv6 absent",
                "fail Lasting: an unencrypted network cannot reach node b at an IPv6",
            ),
            ("", Sending, "a On b@c; b On; c On", "fail Lasting: node a reaches node b only through the relay c"),
            ("force", On, "a On b@c; b On nat; c On", "set Sending"),
            ("force", On, "a On; b On absent", "fail Lasting: the cluster has no contact with node b"),
            ("", Sending, "a Sending; b On", "wait Slow: the stage Sending is not reached on node b"),
            ("", Sending, "a Sending; b Prepared", "set Prepared"),
            ("late", Prepared, "a Prepared; b Sending", "fail Slow: the stage Prepared is not reached on node b"),
            ("", Prepared, "a Prepared nat; b Off no-wireguard; c Prepared absent", "set Off"),
            ("", Off, "a Off; b Prepared", "wait Slow: the stage Off is not reached on node b"),
            ("", Off, "a Off no-wireguard", "wait Slow: the stage Off is not reached on node a"),
            ("", Off, "a Off nat; b agentless; c On absent", "done"),
        ];
        check(Off, &rows);
    }
}
