//! The invariants of `minictl check`, and what its rules produce: findings (possible violations) and coverage gaps
//! (what could not be checked).

use minipod_proto::Kind;

/// The kinds that the rules read in addition to pods and nodes, each with the invariants that need it.
pub const LISTED_KINDS: &[(Kind, &[Invariant])] = &[
    (Kind::Service, &[Invariant::Network]),
    (Kind::ServiceCIDR, &[]),
    (Kind::Event, &[]),
    (Kind::MutatingAdmissionPolicy, &[]),
    (Kind::MutatingAdmissionPolicyBinding, &[]),
    (Kind::ValidatingAdmissionPolicy, &[]),
    (Kind::ValidatingAdmissionPolicyBinding, &[]),
    (Kind::PersistentVolumeClaim, &[Invariant::Volumes]),
    (Kind::BackupPlan, &[]),
    (Kind::ClusterBackupPlan, &[]),
];

/// A statement that holds in every healthy cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    Single,
    Durable,
    Converged,
    Orphans,
    InitOrder,
    Alive,
    Bounded,
    Resources,
    Network,
    Volumes,
    Settings,
}

impl Invariant {
    /// All invariants, in the order of the report.
    pub const ALL: [Invariant; 11] = [
        Self::Single,
        Self::Durable,
        Self::Converged,
        Self::Orphans,
        Self::InitOrder,
        Self::Alive,
        Self::Bounded,
        Self::Resources,
        Self::Network,
        Self::Volumes,
        Self::Settings,
    ];

    /// The invariant's letter and its statement.
    pub fn words(self) -> (char, &'static str) {
        match self {
            Self::Single => ('S', "no pod that may move runs twice"),
            Self::Durable => ('D', "the datastore's members and the API servers have the same data"),
            Self::Converged => ('C', "all nodes are ready, and no work on a pod hangs"),
            Self::Orphans => ('O', "no process, cgroup, mount, directory or address outlives its pod"),
            Self::InitOrder => ('I', "init containers run in their order"),
            Self::Alive => ('A', "each running container has its process"),
            Self::Bounded => ('B', "memory, descriptors and disks are within their bounds"),
            Self::Resources => ('R', "the resources of nodes add up, and nothing is given twice or overcommitted"),
            Self::Network => ('N', "nodes and Services have addresses that work"),
            Self::Volumes => ('V', "no PVC has lost its data"),
            Self::Settings => ('E', "all API servers work with equal settings"),
        }
    }
}

/// A part of the cluster that a pass (one round of reading) can read or skip. The datastore is not listed, because
/// every pass reads it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The lists that the API servers serve from their caches.
    Lists,
    /// The objects of the kinds in [`LISTED_KINDS`]. Every pass reads them, but events only until they have been
    /// listed once.
    Objects,
    /// The datastore members.
    Members,
    /// The kernel and disk of this node.
    Node(String),
}

/// The evidence that turns a finding into a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// One pass is enough, because the finding is based on a single revision.
    Once,
    /// Two consecutive passes must have the finding. For example, two processes seen by both were alive at the same
    /// time.
    Twice,
    /// The finding must persist for some time, because a healthy cluster passes through this state briefly.
    Lasting,
    /// Like `Lasting`, but longer, because a node agent corrects the state only when it next probes the other nodes.
    Probed,
}

/// Something that contradicts an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub invariant: Invariant,
    pub confirmation: Confirmation,
    /// Identifies the finding across passes.
    pub id: String,
    /// A message that identifies the affected objects.
    pub text: String,
    /// The sources that the next pass must read again to confirm or clear the finding.
    pub sources: Vec<Source>,
}

impl Finding {
    /// A finding that depends only on the datastore. Its text is also its id.
    pub fn new(invariant: Invariant, confirmation: Confirmation, text: String) -> Finding {
        Finding { invariant, confirmation, id: text.clone(), text, sources: Vec::new() }
    }

    /// Adds a source.
    pub fn from(mut self, source: Source) -> Finding {
        self.sources.push(source);
        self
    }

    /// Adds nodes as sources.
    pub fn on<'a>(self, nodes: impl IntoIterator<Item = &'a str>) -> Finding {
        nodes.into_iter().fold(self, |finding, node| finding.from(Source::Node(node.to_owned())))
    }

    /// Appends details to the text but not to the id, so the details may change between passes.
    pub fn with_details(mut self, details: &str) -> Finding {
        self.text = format!("{}: {details}", self.text);
        self
    }
}

/// The reason why some invariants could not be checked completely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoverageGap {
    pub invariants: &'static [Invariant],
    pub source: Source,
    pub text: String,
    /// Whether a retry may succeed soon.
    pub is_transient: bool,
}

/// The results of all rules for one pass.
#[derive(Debug, Default)]
pub struct Evaluation {
    pub findings: Vec<Finding>,
    pub gaps: Vec<CoverageGap>,
    /// Risks that violate no invariant. The report shows those of the last pass.
    pub warnings: Vec<String>,
    /// Notes on behaviour that is correct but may surprise the user.
    pub notes: Vec<String>,
}
