//! Inter-pod scheduling rules: pod affinity, pod anti-affinity and topology spread constraints. A rule selects pods and
//! limits how many of them may be in the topology domain that a new pod is placed in. A topology domain is a group of
//! nodes with the same value of a label, such as a zone. The functions here are pure. The scheduler uses them to choose
//! nodes, and the API server uses them to check every binding.
//!
//! As in Kubernetes, required terms and `DoNotSchedule` must hold when a pod is bound. Nothing checks them again later.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use prost::Message;

use crate::{
    Resource, scheduling,
    selector::{LabelSelector, SelectorError},
    v1::{Affinity, Pod, PodAffinityTerm, PodSpec, Taint, TopologySpreadConstraint},
};

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// An invalid rule. Validation should have rejected it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// A label selector is invalid.
    #[error("pod {pod}: {field}: {source}")]
    Selector {
        /// The pod, as `namespace/name`.
        pod: String,
        /// The field in the pod's spec.
        field: &'static str,
        /// The selector error.
        source: SelectorError,
    },
    /// A rule has no topology key.
    #[error("pod {pod}: {field}: topologyKey is empty: want the key of a node label, such as kubernetes.io/hostname")]
    TopologyKey {
        /// The pod, as `namespace/name`.
        pod: String,
        /// The field in the pod's spec.
        field: &'static str,
    },
    /// A number is out of range.
    #[error("pod {pod}: topologySpreadConstraints: {field} is {value}: want at least 1")]
    Spread {
        /// The pod, as `namespace/name`.
        pod: String,
        /// The field: `maxSkew` or `minDomains`.
        field: &'static str,
        /// The invalid value.
        value: i32,
    },
}

/// The pods that a rule selects.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Who {
    /// The names of the selected namespaces.
    pub namespaces: BTreeSet<String>,
    /// Additional namespaces, selected by their labels.
    pub namespace_selector: Option<LabelSelector>,
    /// The selector for the pods' labels. `None` selects no pods.
    pub labels: Option<LabelSelector>,
}

impl Who {
    /// Whether the rule selects pods of this namespace. `labels`: the labels of the namespace.
    pub fn has_namespace(&self, name: &str, labels: &Labels) -> bool {
        self.namespaces.contains(name) || self.namespace_selector.as_ref().is_some_and(|all| all.matches(labels))
    }

    /// Whether the rule selects pods with these labels, if they are in the right namespace.
    pub fn has_labels(&self, labels: &Labels) -> bool {
        self.labels.as_ref().is_some_and(|selector| selector.matches(labels))
    }
}

/// A term of pod affinity or anti-affinity.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Term {
    /// The selected pods.
    pub who: Who,
    /// The key of a node label. Nodes with the same value are one topology domain.
    pub topology_key: String,
}

impl Term {
    /// Reads a term of this pod. `field` is the term's path in the pod's spec, for error messages.
    ///
    /// # Errors
    /// The term has no topology key, or an invalid selector.
    pub fn new(pod: &Pod, field: &'static str, term: &PodAffinityTerm) -> Result<Term, RuleError> {
        if term.topology_key.is_empty() {
            return Err(RuleError::TopologyKey { pod: pod.key(), field });
        }

        let selector_error = |source| RuleError::Selector { pod: pod.key(), field, source };
        let mut labels =
            term.label_selector.as_ref().map(LabelSelector::from_message).transpose().map_err(selector_error)?;
        let same = term.match_label_keys.iter().map(|key| (key, false));
        let other = term.mismatch_label_keys.iter().map(|key| (key, true));
        for (key, negate) in same.chain(other) {
            if let (Some(selector), Some(value)) = (labels.clone(), pod.meta().labels.get(key)) {
                labels = Some(selector.and(key, value, negate).map_err(selector_error)?);
            }
        }

        let namespace_selector = term.namespace_selector.as_ref().map(LabelSelector::from_message).transpose();
        let namespace_selector = namespace_selector.map_err(selector_error)?;
        let own_namespace = term.namespaces.is_empty() && namespace_selector.is_none();
        let own_namespace = own_namespace.then(|| pod.namespace().to_owned());
        let namespaces = term.namespaces.iter().cloned().chain(own_namespace).collect();
        Ok(Term { who: Who { namespaces, namespace_selector, labels }, topology_key: term.topology_key.clone() })
    }
}

/// A topology spread constraint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Spread {
    /// The pods that are counted.
    pub who: Who,
    /// The key of a node label. Nodes with the same value are one topology domain.
    pub topology_key: String,
    /// The maximum "skew": how many more selected pods the pod's domain may have than the emptiest domain. The pod
    /// itself counts if the constraint selects it.
    pub max_skew: i64,
    /// If there are fewer domains than this, the skew is computed as if an empty domain existed.
    pub min_domains: i64,
    /// Whether whenUnsatisfiable is DoNotSchedule, not ScheduleAnyway.
    pub hard: bool,
    /// If set, the constraint ignores nodes that the pod's node selector or node affinity excludes.
    pub honor_affinity: bool,
    /// If set, the constraint ignores nodes with a taint that the pod does not tolerate.
    pub honor_taints: bool,
    /// Whether the constraint's selector selects the pod itself.
    pub counts_itself: bool,
}

impl Spread {
    /// Reads a constraint of this pod.
    ///
    /// # Errors
    /// The constraint has no topology key, an invalid selector, or a number below 1.
    pub fn new(pod: &Pod, constraint: &TopologySpreadConstraint) -> Result<Spread, RuleError> {
        let field = "topologySpreadConstraints";
        if constraint.topology_key.is_empty() {
            return Err(RuleError::TopologyKey { pod: pod.key(), field });
        }

        for (field, value) in [("maxSkew", constraint.max_skew), ("minDomains", constraint.min_domains.unwrap_or(1))] {
            if value < 1 {
                return Err(RuleError::Spread { pod: pod.key(), field, value });
            }
        }

        let selector_error = |source| RuleError::Selector { pod: pod.key(), field, source };
        let selector = constraint.label_selector.as_ref();
        let mut labels = selector.map(LabelSelector::from_message).transpose().map_err(selector_error)?;
        for key in &constraint.match_label_keys {
            if let (Some(selector), Some(value)) = (labels.clone(), pod.meta().labels.get(key)) {
                labels = Some(selector.and(key, value, false).map_err(selector_error)?);
            }
        }

        let counts_itself = labels.as_ref().is_some_and(|labels| labels.matches(&pod.meta().labels));
        let namespaces = BTreeSet::from([pod.namespace().to_owned()]);
        Ok(Spread {
            who: Who { namespaces, namespace_selector: None, labels },
            topology_key: constraint.topology_key.clone(),
            max_skew: i64::from(constraint.max_skew),
            min_domains: i64::from(constraint.min_domains.unwrap_or(1)),
            hard: constraint.when_unsatisfiable != "ScheduleAnyway",
            honor_affinity: constraint.node_affinity_policy != "Ignore",
            honor_taints: constraint.node_taints_policy == "Honor",
            counts_itself,
        })
    }

    /// The nodes that the constraint counts. `all`: all constraints of the same pod. `placement`: the pod's own
    /// requirements for nodes.
    pub fn inclusion(&self, all: &[Spread], placement: &Placement) -> Inclusion {
        let same = all.iter().filter(|other| other.hard == self.hard);
        let mut keys: Vec<String> = same.map(|other| other.topology_key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        let spec = &placement.spec;
        let selected = self.honor_affinity.then(|| {
            let node_selector = spec.node_selector.clone();
            let affinity = spec.affinity.clone();
            Placement::new(PodSpec { node_selector, affinity, ..PodSpec::default() })
        });

        let tolerating = self
            .honor_taints
            .then(|| Placement::new(PodSpec { tolerations: spec.tolerations.clone(), ..PodSpec::default() }));
        Inclusion { selected, tolerating, keys }
    }
}

/// The part of a pod's spec that selects nodes independently of other pods: node selector, node affinity and
/// tolerations. Placements are compared and hashed by their encoding.
#[derive(Debug, Clone)]
pub struct Placement {
    /// A spec with nodeSelector, affinity.nodeAffinity and tolerations only.
    pub spec: PodSpec,
    /// The encoded spec.
    pub key: Box<[u8]>,
}

impl Placement {
    /// Creates a placement from a spec that has only nodeSelector, affinity.nodeAffinity and tolerations.
    pub fn new(spec: PodSpec) -> Placement {
        let key = spec.encode_to_vec().into_boxed_slice();
        Placement { spec, key }
    }

    /// Creates a placement from the spec of any pod.
    pub fn of(spec: &PodSpec) -> Placement {
        let node_affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        Placement::new(PodSpec {
            node_selector: spec.node_selector.clone(),
            affinity: node_affinity
                .map(|node_affinity| Affinity { node_affinity: Some(node_affinity), ..Affinity::default() }.into()),
            tolerations: spec.effective_tolerations().cloned().collect(),
            ..PodSpec::default()
        })
    }
}

impl PartialEq for Placement {
    fn eq(&self, other: &Placement) -> bool {
        self.key == other.key
    }
}

impl Eq for Placement {}

impl Hash for Placement {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key.hash(state);
    }
}

/// The nodes that a spread constraint counts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Inclusion {
    /// If set, the constraint counts only nodes that this placement's node selector and node affinity allow.
    pub selected: Option<Placement>,
    /// If set, the constraint counts only nodes whose taints this placement's tolerations cover.
    pub tolerating: Option<Placement>,
    /// Keys of labels that nodes must have: the topology keys of all the pod's constraints with the same
    /// `whenUnsatisfiable`.
    pub keys: Vec<String>,
}

impl Inclusion {
    /// Whether the constraint counts the node with this name.
    pub fn admits(&self, node: &str, labels: &Labels, taints: &[Taint]) -> bool {
        let selected = |all: &Placement| scheduling::node_matches(&all.spec, labels, node);
        let tolerates = |all: &Placement| scheduling::untolerated(taints, &all.spec.tolerations).is_none();
        self.keys.iter().all(|key| labels.contains_key(key))
            && self.selected.as_ref().is_none_or(selected)
            && self.tolerating.as_ref().is_none_or(tolerates)
    }
}

/// One pod's inter-pod rules, in spec order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    /// Required affinity. For each term, a selected pod must be in the same domain.
    pub affinity: Vec<Term>,
    /// Required anti-affinity. The domain must have no pod that one of these terms selects.
    pub anti_affinity: Vec<Term>,
    /// Topology spread constraints, including those with `ScheduleAnyway`.
    pub spread: Vec<Spread>,
}

impl Rules {
    /// Required terms and spread constraints of a pod.
    ///
    /// # Errors
    /// One of the rules is invalid.
    pub fn of(pod: &Pod) -> Result<Rules, RuleError> {
        let mut rules = Rules { anti_affinity: Rules::anti_affinity_of(pod)?, ..Rules::default() };
        let affinity = pod.spec().affinity.as_ref();
        let near = affinity.and_then(|all| all.pod_affinity.as_ref());
        for one in near.into_iter().flat_map(|all| &all.required_during_scheduling_ignored_during_execution) {
            rules.affinity.push(Term::new(pod, "affinity.podAffinity", one)?);
        }
        for constraint in &pod.spec().topology_spread_constraints {
            rules.spread.push(Spread::new(pod, constraint)?);
        }

        Ok(rules)
    }

    /// Only the required anti-affinity of a pod. This rule also restricts the pods that are bound later.
    ///
    /// # Errors
    /// A term is invalid.
    pub fn anti_affinity_of(pod: &Pod) -> Result<Vec<Term>, RuleError> {
        let declared = pod.spec().affinity.as_ref().and_then(|all| all.pod_anti_affinity.as_ref());
        let terms = declared.into_iter().flat_map(|all| &all.required_during_scheduling_ignored_during_execution);
        terms.map(|one| Term::new(pod, "affinity.podAntiAffinity", one)).collect()
    }
}

/// A rule's limits for a topology domain. A pod may be placed there if the number of selected pods, excluding the pod
/// itself, is within the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Minimum number of selected pods.
    pub least: i64,
    /// Maximum number of selected pods.
    pub most: i64,
    /// Whether the pod may be placed on a node without the topology label.
    pub missing: bool,
}

impl Bounds {
    /// Limits of anti-affinity, both of the pod's own terms and of other pods' terms that select the pod.
    pub const APART: Bounds = Bounds { least: i64::MIN, most: 0, missing: true };

    /// Limits of affinity: the domain needs at least one selected pod.
    ///
    /// `is_first` lifts this limit, because the first pod of an application could never be placed otherwise. `is_first`
    /// means that the pod's terms select the pod itself, and that no other selected pod exists.
    pub const fn near(is_first: bool) -> Bounds {
        Bounds { least: if is_first { 0 } else { 1 }, most: i64::MAX, missing: false }
    }

    /// Limits of a spread constraint. `domains`: the number of domains. `emptiest`: the number of selected pods in the
    /// domain with the fewest.
    ///
    /// For example, with maxSkew 1 and 2 pods in the emptiest domain, a domain may end up with 3. So a pod that counts
    /// itself may go to a domain with at most 2.
    pub fn skew(spread: &Spread, domains: usize, emptiest: i64) -> Bounds {
        let has_too_few_domains = i64::try_from(domains).unwrap_or(i64::MAX) < spread.min_domains;
        let emptiest = if has_too_few_domains { 0 } else { emptiest };
        Bounds {
            least: i64::MIN,
            most: spread.max_skew.saturating_add(emptiest) - i64::from(spread.counts_itself),
            missing: false,
        }
    }

    /// Whether the pod may be placed in a domain with `count` selected pods. `None`: the node has no topology label.
    #[inline]
    pub fn admit(&self, count: Option<i64>) -> bool {
        count.map_or(self.missing, |count| self.least <= count && count <= self.most)
    }
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
