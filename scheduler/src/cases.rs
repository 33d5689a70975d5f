//! Compares the scheduler's decisions with known results. A *case* is a line of a `*.jsonl` file, with a small cluster,
//! a pod, and the expected result. `scheduler/testdata/README.md` describes the format.
//!
//! The current cases come from the unit tests of Kubernetes' scheduler. There, each *plugin* handles one concern, such
//! as resources or taints. If a case specifies a plugin, the functions here remove everything from its nodes and pods
//! that this plugin does not read. In names and messages, "ours" is minipod's result, and "theirs" is the expected one.
//! `Core` is the scheduler's node selection engine.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::quantity::Quantity;
use minipod_proto::resources;
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{self, Affinity, Namespace, Node, Pod};
use serde::Deserialize;
use serde_json::Value;

use crate::plan::{Budget, Core, Event, NodeInfo, PodId, PodInfo, Profile, Reason, Score};

/// Why the cases could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum CasesError {
    /// The directory or a file cannot be read.
    #[error("read {path}: {source}")]
    Read {
        /// The directory or file.
        path: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The directory contains no cases.
    #[error("{path}: there is no *.jsonl file with a case in it")]
    Empty {
        /// The directory.
        path: String,
    },
}

/// The result of one case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaseResult {
    /// The case's id, or its file and line if it has none.
    pub id: String,
    /// The difference from the expected result; `None` if there is none.
    pub difference: Option<String>,
}

/// One case, as read from a line of a file. `scheduler/testdata/README.md` describes the fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Case {
    id: String,
    kind: String,
    nodes: Vec<Node>,
    existing_pods: Vec<Pod>,
    namespaces: Vec<Namespace>,
    pod: Pod,
    args: Args,
    expect: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Args {
    /// The Kubernetes plugin that the case tests; empty if it tests the whole decision.
    plugin: String,
    budgets: Vec<BudgetArg>,
    selector: String,
    labels: BTreeMap<String, String>,
    text: String,
}

/// A disruption budget: of the pods that `selector` selects, at most `allowed` may be evicted.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BudgetArg {
    namespace: String,
    selector: v1::LabelSelector,
    allowed: i64,
}

/// Runs all cases of a directory, file by file in name order.
///
/// # Errors
/// When the directory cannot be read or contains no cases.
pub fn run_directory(directory: &Path) -> Result<Vec<CaseResult>, CasesError> {
    let read = |path: &Path, source| CasesError::Read { path: path.display().to_string(), source };
    let entries = std::fs::read_dir(directory).map_err(|source| read(directory, source))?;
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(|source| read(directory, source))?.path();
        if path.extension().is_some_and(|extension| extension == "jsonl") {
            files.push(path);
        }
    }

    files.sort();
    let mut verdicts = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).map_err(|source| read(&file, source))?;
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            verdicts.push(run_line(line, &format!("{name}:{}", number + 1)));
        }
    }

    if verdicts.is_empty() { Err(CasesError::Empty { path: directory.display().to_string() }) } else { Ok(verdicts) }
}

/// Runs one case. `location` (the file and the line) is used as the id of a case without an id.
pub fn run_line(line: &str, location: &str) -> CaseResult {
    match serde_json::from_str::<Case>(line) {
        Err(error) => CaseResult { id: location.to_owned(), difference: Some(format!("not a case: {error}")) },
        Ok(case) => {
            let id = if case.id.is_empty() { location.to_owned() } else { case.id.clone() };
            CaseResult { id, difference: case.run().err() }
        }
    }
}

/// Formats the results: one line per case, and a line with the total.
pub fn report(verdicts: &[CaseResult]) -> String {
    let mut text = String::new();
    for verdict in verdicts {
        // Writing to a String cannot fail.
        let _ = match &verdict.difference {
            None => writeln!(text, "{} ok", verdict.id),
            Some(difference) => writeln!(text, "{} DIFFERS {}", verdict.id, difference.replace('\n', " ")),
        };
    }

    let different = verdicts.iter().filter(|verdict| verdict.difference.is_some()).count();
    let _ = writeln!(text, "total {} ok {} differ {different}", verdicts.len(), verdicts.len() - different);
    text
}

/// Returns an error if our result is not the expected one.
fn expect_equal<T: PartialEq + std::fmt::Debug>(what: &str, ours: &T, expected: &T) -> Result<(), String> {
    if ours == expected { Ok(()) } else { Err(format!("{what}: ours {ours:?}, expected {expected:?}")) }
}

impl Case {
    fn run(&self) -> Result<(), String> {
        match self.kind.as_str() {
            "filter" => self.filter(),
            "score" => self.score(),
            "preempt" => self.preempt(),
            "requests" => self.requests(),
            "selector" => self.selector(),
            "quantity" => self.quantity(),
            other => Err(format!(
                "unknown kind {other:?}: there are filter, score, preempt, requests, selector and quantity"
            )),
        }
    }

    /// Builds the case's cluster. Returns it with the id of the pod to place.
    fn core(&self) -> Result<(Core, PodId), String> {
        let profile = if self.args.plugin.ends_with("MostAllocated") { Profile::Pack } else { Profile::Spread };
        let mut core = Core::new(profile);
        for namespace in &self.namespaces {
            core.apply(Event::Namespace(namespace.name().into(), namespace.meta().labels.clone()));
        }

        for node in &self.nodes {
            let mut node = node.clone();
            strip_node(&self.args.plugin, &mut node);
            core.apply(Event::Node(NodeInfo::new(&node).map_err(|error| error.to_string())?));
        }

        for (index, pod) in self.existing_pods.iter().enumerate() {
            let mut pod = self.prepare_pod(pod, &format!("existing-{index}"));
            if pod.node_name().is_none() {
                pod.spec_mut().node_name = "no-such-node".to_owned();
            }
            core.apply(Event::Pod(PodInfo::new(&pod).map_err(|error| error.to_string())?));
        }

        let mut pod = self.prepare_pod(&self.pod, "the-pod");
        pod.spec_mut().node_name.clear();
        let info = PodInfo::new(&pod).map_err(|error| error.to_string())?;
        let id = core.upsert_pod(info).ok_or("the pod has ended already")?;
        Ok((core, id))
    }

    /// Copies a pod, with only the properties that the case's plugin reads. `name` becomes the uid, and also the name
    /// if the pod has none.
    fn prepare_pod(&self, pod: &Pod, name: &str) -> Pod {
        let mut pod = pod.clone();
        strip_pod(&self.args.plugin, &mut pod);
        let meta = pod.meta_mut();

        // Kubernetes' unit tests have pods with equal names or without a name. `name` is unique, because it contains
        // the pod's position in the list.
        meta.uid = name.to_owned();
        if meta.name.is_empty() {
            meta.name = name.to_owned();
        }

        pod
    }

    /// Checks which nodes the pod fits on.
    fn filter(&self) -> Result<(), String> {
        let expected: BTreeMap<String, bool> =
            serde_json::from_value(self.expect.clone()).map_err(|error| format!("expect: want node: bool, {error}"))?;
        let (core, pod) = match self.core() {
            Ok(known) => known,
            // minipod never schedules a pod with an invalid field. That agrees with the case if no node is expected to
            // fit.
            Err(_) if expected.values().all(|fits| !fits) => return Ok(()),
            Err(error) => return Err(error),
        };

        for reason in core.explain(pod).nodes {
            // Kubernetes' PodTopologySpread plugin does not check the pod's node affinity, but minipod does. So a node
            // that the affinity excludes is not compared.
            let is_excluded =
                self.args.plugin == "PodTopologySpread" && matches!(reason.reason, Some(Reason::Static(_)));
            if let Some(fits) = expected.get(&reason.node).filter(|_| !is_excluded)
                && *fits != reason.reason.is_none()
            {
                let ours = reason.reason.map_or("fits".to_owned(), |reason| reason.to_string());
                return Err(format!(
                    "{}: ours {ours}, expected {}",
                    reason.node,
                    if *fits { "fits" } else { "refused" }
                ));
            }
        }

        Ok(())
    }

    /// Checks how the nodes rank by score.
    fn score(&self) -> Result<(), String> {
        let expected: BTreeMap<String, i64> = serde_json::from_value(self.expect.clone())
            .map_err(|error| format!("expect: want node: score, {error}"))?;
        let (mut core, pod) = self.core()?;
        let mut ours = Vec::new();
        for (node, theirs) in &expected {
            let id = core.node_id(node).ok_or_else(|| format!("there is no node {node}"))?;
            // Kubernetes also scores nodes on which the pod does not fit. minipod does not, so these nodes are not
            // compared.
            if let Some(score) = core.score(pod, id) {
                ours.push((node, *theirs, self.plugin_score(&score)));
            }
        }

        if ours.is_empty() {
            return Err("all nodes are refused and have no score".to_owned());
        }

        for (better, theirs, score) in &ours {
            // Kubernetes rounds its scores. So equal expected scores say nothing about the order of two nodes, and only
            // nodes with different expected scores are compared.
            let worse = ours.iter().find(|(_, other, other_score)| theirs > other && score <= other_score);
            if let Some((worse, ..)) = worse {
                return Err(format!("{better} must be better than {worse}"));
            }
        }

        Ok(())
    }

    /// The part of our score that belongs to the case's plugin. A greater value is better.
    fn plugin_score(&self, score: &Score) -> (i64, i64) {
        match self.args.plugin.as_str() {
            "TaintToleration" => (-i64::from(score.static_score.untolerated.0), 0),
            "NodeAffinity" => (score.static_score.preference, 0),
            "InterPodAffinity" => (score.affinity_weight, 0),
            "PodTopologySpread" => (score.spread_penalty.0.saturating_neg(), 0),
            _ => (score.rank, 0),
        }
    }

    /// Checks the victims on each node, and the node that the scheduler chooses.
    fn preempt(&self) -> Result<(), String> {
        #[derive(Deserialize)]
        struct Expect {
            candidates: BTreeMap<String, Option<Candidate>>,
            chosen: Vec<String>,
        }
        #[derive(Deserialize, PartialEq, Debug)]
        struct Candidate {
            victims: Vec<String>,
            violations: usize,
        }

        let expected: Expect =
            serde_json::from_value(self.expect.clone()).map_err(|error| format!("expect: {error}"))?;
        let (mut core, pod) = self.core()?;
        let budgets = self.args.budgets.iter().map(|budget| {
            let selector = LabelSelector::from_message(&budget.selector).map_err(|error| error.to_string())?;
            Ok(Budget { namespace: budget.namespace.clone(), selector, allowed: budget.allowed })
        });
        core.set_budgets(budgets.collect::<Result<_, String>>()?);

        for (name, theirs) in expected.candidates {
            let node = core.node_id(&name).ok_or_else(|| format!("there is no node {name}"))?;
            let ours = core.victims(pod, node).map(|one| {
                let names = one.victims.iter().filter_map(|victim| core.pod(*victim));
                let mut victims: Vec<String> = names.map(PodInfo::key).collect();
                victims.sort();
                Candidate { victims, violations: one.violations }
            });

            let theirs = theirs.map(|mut one| {
                one.victims.sort();
                one
            });
            expect_equal(&name, &ours, &theirs)?;
        }

        let ours = core.preempt(pod).map(|one| core.node_name(one.node).to_owned());
        match ours {
            Some(node) if expected.chosen.contains(&node) => Ok(()),
            None if expected.chosen.is_empty() => Ok(()),
            ours => Err(format!("chosen: ours {ours:?}, expected one of {:?}", expected.chosen)),
        }
    }

    /// Checks the sum of a pod's requests.
    fn requests(&self) -> Result<(), String> {
        let expected: BTreeMap<String, i64> = serde_json::from_value(self.expect.clone())
            .map_err(|error| format!("expect: want resource: amount, {error}"))?;
        let ours = resources::pod_requests(self.pod.spec()).map_err(|error| error.to_string())?;
        expected.iter().try_for_each(|(resource, amount)| expect_equal(resource, &ours.get(resource), amount))
    }

    /// Checks whether a selector is valid, or whether it matches labels.
    fn selector(&self) -> Result<(), String> {
        let parsed = LabelSelector::parse(&self.args.selector);
        match (self.expect.get("valid").and_then(Value::as_bool), self.expect.get("matches").and_then(Value::as_bool)) {
            (Some(valid), _) => expect_equal("valid", &parsed.is_ok(), &valid),
            (None, Some(matches)) => {
                let parsed = parsed.map_err(|error| error.to_string())?;
                expect_equal("matches", &parsed.matches(&self.args.labels), &matches)
            }
            (None, None) => Err("expect: want valid or matches".to_owned()),
        }
    }

    /// Checks the result of parsing a quantity.
    fn quantity(&self) -> Result<(), String> {
        let parsed = self.args.text.parse::<Quantity>();
        if self.expect.get("valid").and_then(Value::as_bool) == Some(false) {
            return expect_equal("valid", &parsed.is_ok(), &false);
        }

        let quantity = parsed.map_err(|error| error.to_string())?;
        let expected = |key: &str| self.expect.get(key);
        if let Some(canonical) = expected("canonical").and_then(Value::as_str) {
            expect_equal("canonical", &quantity.to_string().as_str(), &canonical)?;
        }
        if let Some(value) = expected("value").and_then(Value::as_i64) {
            expect_equal("value", &quantity.value_ceil(), &value)?;
        }
        if let Some(milli) = expected("milli").and_then(Value::as_i64) {
            expect_equal("milli", &quantity.milli_value_ceil(), &milli)?;
        }

        Ok(())
    }
}

/// Removes from a node everything that the plugin does not read. If the plugin ignores resources, the node gets more
/// than enough resources for any pod.
fn strip_node(plugin: &str, node: &mut Node) {
    if plugin.is_empty() {
        return;
    }

    if plugin.ends_with("Allocated") {
        node.status_mut().allocatable.insert("pods".to_owned(), "1M".to_owned());
    } else if plugin != "NodeResourcesFit" {
        let plenty = [("cpu", "1M"), ("memory", "1Pi"), ("ephemeral-storage", "1Pi"), ("pods", "1M")];
        node.status_mut().allocatable = plenty.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    }

    node.status_mut().conditions.clear();
    if plugin != "TaintToleration" {
        node.spec_mut().taints.clear();
    }
    if plugin != "NodeUnschedulable" {
        node.spec_mut().unschedulable = false;
    }
}

/// Removes from a pod everything that the plugin does not read.
fn strip_pod(plugin: &str, pod: &mut Pod) {
    if plugin.is_empty() {
        return;
    }

    let spec = pod.spec_mut();
    if !plugin.starts_with("NodeResources") {
        spec.overhead.clear();
        spec.resources = None;
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            container.resources = None;
        }
    }

    if plugin != "NodePorts" {
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            container.ports.clear();
        }
    }

    let by_node = plugin == "NodeAffinity" || plugin == "PodTopologySpread";
    if !by_node {
        spec.node_selector.clear();
    }

    let affinity = spec.affinity.take().unwrap_or_default();
    spec.affinity = Some(Box::new(Affinity {
        node_affinity: affinity.node_affinity.filter(|_| by_node),
        pod_affinity: affinity.pod_affinity.filter(|_| plugin == "InterPodAffinity"),
        pod_anti_affinity: affinity.pod_anti_affinity.filter(|_| plugin == "InterPodAffinity"),
    }));
    if plugin != "PodTopologySpread" {
        spec.topology_spread_constraints.clear();
    }
    if plugin != "TaintToleration" && plugin != "NodeUnschedulable" {
        spec.tolerations.clear();
    }
}
