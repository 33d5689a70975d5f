//! Table-driven tests of the problem rules for data and the datastore. Each row has substrings of the one problem that
//! a new tracker lists, or is empty.

mod alerts;
mod backups;
mod claims;
mod cluster;
mod damage;
mod early_reports;
mod records;
mod recovery;

use minipod_clock::Timers;
use minipod_decisions::fake::Objects;
use minipod_proto::{
    Kind, Resource, manifest, node_loss,
    v1::{Node, NodeWarnings, Object, Time},
};

use super::DataFacts;
use crate::{ClusterFacts, ProblemReport, ProblemTracker, TimeScale};

/// The current time is 2026-01-10T00:00:00Z.
const NOW_S: i64 = 1_768_003_200;

/// The time this many seconds ago.
fn ago(seconds: i64) -> Time {
    Time::from_unix(NOW_S - seconds, 0)
}

/// An object with the name `a`, an hour old. `@N` in its YAML stands for the time `N` seconds ago.
fn object(kind: Kind, namespace: &str, fields: &str) -> Object {
    let mut parts = fields.split('@');
    let mut fields = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (number, rest) =
            part.split_at(part.find(|letter: char| letter != '-' && !letter.is_ascii_digit()).unwrap_or(part.len()));
        fields += &format!("'{}'{rest}", ago(number.parse().expect("seconds")));
    }

    let text = format!("{{apiVersion: minipod.dev/v1, kind: {kind}, metadata: {{name: a}}, {fields}}}");
    let mut object = Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object");
    object.meta_mut().expect("metadata").namespace = namespace.to_owned();
    aged(object, 3_600)
}

fn aged(mut object: Object, seconds: i64) -> Object {
    object.meta_mut().expect("metadata").creation_timestamp = Some(ago(seconds));
    object
}

/// The node `lost` has been unreachable for an hour, `cordoned` is cordoned, and `agentless` has no agent.
fn node(name: &str, warnings: NodeWarnings) -> Object {
    let mut node = Node::default();
    node.meta_mut().name = name.to_owned();
    node.spec_mut().unschedulable = name == "cordoned";
    node.status_mut().levels = (name != "agentless").then(Default::default);
    node.status_mut().warnings = Some(Box::new(warnings));
    node.status_mut().set_condition("Ready", if name == "lost" { "Unknown" } else { "True" }, "", "", ago(3_600));
    if name == "lost" {
        node_loss::set_unreachable(&mut node, ago(3_600));
    }

    node.into()
}

/// A cluster with the nodes `a`, `b` and `lost`, and a tracker that evaluates it.
struct Fixture {
    objects: Objects,
    facts: DataFacts,
    timers: Timers,
    tracker: ProblemTracker,
}

impl Fixture {
    fn new(objects: impl IntoIterator<Item = Object>) -> Fixture {
        let timers = Timers::steady(NOW_S * 1_000);
        let tracker = ProblemTracker::new(TimeScale::USUAL);
        let mut fixture = Fixture { objects: Objects::default(), facts: DataFacts::default(), timers, tracker };
        let nodes = ["a", "b", "lost"].map(|name| node(name, NodeWarnings::default()));
        for object in nodes.into_iter().chain(objects) {
            fixture.put(object);
        }
        fixture
    }

    fn with_facts(facts: DataFacts) -> Fixture {
        Fixture { facts, ..Fixture::new([]) }
    }

    fn put(&mut self, object: Object) -> &mut Fixture {
        let kind = object.kind_of().expect("a kind");
        for record in minipod_proto::RECORDS.iter().chain(crate::RECORDS).filter(|record| record.kind == kind) {
            self.tracker.note_record(*record, &object.key(), object.meta());
        }
        self.objects.0.insert((kind, object.key()), object.into());
        self
    }

    fn pass(&mut self, seconds: i64) -> &mut Fixture {
        self.timers.now_ms += seconds * 1_000;
        self
    }

    fn report(&mut self) -> ProblemReport {
        let facts = ClusterFacts { data: self.facts.clone(), ..ClusterFacts::default() };
        let mut report = self.tracker.evaluate(&self.objects, &facts, self.timers);
        report.problems.retain(|problem| problem.id.kind != crate::ProblemKind::NodeLost);
        report
    }

    /// Asserts that the problem list is empty if `want` is, and otherwise has one problem that contains all of `want`'s
    /// `*`-separated parts.
    #[track_caller]
    fn lists(&mut self, want: &str) -> &mut Fixture {
        let problems = self.report().problems;
        let lines = problems.iter().map(|problem| {
            format!("{} {}: {} => {}", problem.severity.name(), problem.id, problem.cause, problem.command)
        });
        let lines = Vec::from_iter(lines);
        assert_eq!(lines.len(), usize::from(!want.is_empty()), "want {want:?}: {lines:#?}");
        assert!(lines.iter().all(|line| want.split('*').all(|part| line.contains(part))), "want {want:?}: {lines:#?}");
        assert!(problems.iter().all(|problem| problem.since.unix_ms() <= self.timers.now_ms), "{problems:?}");
        self
    }
}
