//! A *problem* (a lasting bad state, with its cause and a suggested command), the object that has it, and its identity.

use std::{collections::BTreeMap, fmt};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_identity::rbac::shell_quote;
use minipod_proto::{
    Kind,
    v1::{self, ObjectMeta, Time},
};

use crate::{ProblemKind, Severity};

/// The maximum length of a cause, in characters. Several fit into a phone notification.
const MAX_CAUSE_CHARS: usize = 400;
/// The maximum length of a remedy, in characters. It may contain commands, and an alert has room for this many bytes.
pub(crate) const MAX_REMEDY_CHARS: usize = 600;
/// The maximum number of related objects in the API.
const MAX_RELATED: usize = 20;

/// The object or cluster component that has a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProblemObject {
    /// The kind of an object, such as `Deployment`, or a cluster component, such as `Store` (the datastore).
    pub kind: String,
    /// Empty if cluster-scoped.
    pub namespace: String,
    /// Empty for a singleton component.
    pub name: String,
}

impl ProblemObject {
    /// A stored object.
    #[must_use]
    pub fn of(kind: Kind, meta: &ObjectMeta) -> ProblemObject {
        ProblemObject { kind: kind.name().to_owned(), namespace: meta.namespace.clone(), name: meta.name.clone() }
    }

    /// A cluster-scoped object or component.
    #[must_use]
    pub fn of_cluster(kind: &str, name: &str) -> ProblemObject {
        ProblemObject { kind: kind.to_owned(), namespace: String::new(), name: name.to_owned() }
    }

    /// An object in a namespace, which need not exist.
    #[must_use]
    pub fn named(kind: Kind, namespace: &str, name: &str) -> ProblemObject {
        ProblemObject { kind: kind.name().to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// The object as the API shows it.
    #[must_use]
    pub fn to_message(&self) -> v1::ProblemSubject {
        v1::ProblemSubject { kind: self.kind.clone(), namespace: self.namespace.clone(), name: self.name.clone() }
    }

    /// The controller of an object. Users write owner references, so one with an impossible kind or name is ignored.
    pub(crate) fn controller_of(meta: &ObjectMeta) -> Option<ProblemObject> {
        let owner = meta.controller()?;
        let is_kind =
            (1..=63).contains(&owner.kind.len()) && owner.kind.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let is_name = (1..=253).contains(&owner.name.len()) && owner.name.bytes().all(|byte| byte.is_ascii_graphic());
        let kind = owner.kind.clone();
        let namespace = meta.namespace.clone();
        let name = owner.name.clone();
        (is_kind && is_name).then_some(ProblemObject { kind, namespace, name })
    }

    /// The Deployment of this ReplicaSet, or the CronJob of this Job. `meta` is the metadata of `self`.
    pub(crate) fn parent(&self, meta: &ObjectMeta) -> Option<ProblemObject> {
        let pairs = [(Kind::ReplicaSet, Kind::Deployment), (Kind::Job, Kind::CronJob)];
        let (_, wanted) = pairs.into_iter().find(|(child, _)| child.name() == self.kind)?;
        ProblemObject::controller_of(meta).filter(|owner| owner.kind == wanted.name())
    }

    /// The stored object. `None` for a custom resource, and for a cluster component.
    pub(crate) fn get(&self, view: &dyn ClusterView) -> Option<SharedObject> {
        view.get(Kind::from_name(&self.kind)?, &self.key())
    }

    /// `namespace/name` or `name`.
    pub(crate) fn key(&self) -> String {
        if self.namespace.is_empty() { self.name.clone() } else { format!("{}/{}", self.namespace, self.name) }
    }

    /// The command `minictl VERB KIND/NAME`, with the namespace.
    pub(crate) fn command(&self, verb: &str) -> String {
        minictl(&[verb, &format!("{}/{}", self.kind.to_lowercase(), self.name)], &self.namespace)
    }
}

impl fmt::Display for ProblemObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{} {}", self.kind.to_lowercase(), self.key()).trim_end())
    }
}

/// Stays the same while the same failure lasts, and is equal on all API servers. Its string form is
/// `KIND/OBJECT_KIND/NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProblemId {
    /// The object or component that has the problem.
    pub object: ProblemObject,
    /// The kind of the problem.
    pub kind: ProblemKind,
}

impl ProblemId {
    /// Parses the string form. Returns `None` for anything else, such as a kind from a later version.
    #[must_use]
    pub fn parse(text: &str) -> Option<ProblemId> {
        let mut parts = text.splitn(4, '/').map(str::to_owned);
        let kind = ProblemKind::from_name(&parts.next()?)?;
        Some(ProblemId {
            object: ProblemObject { kind: parts.next()?, namespace: parts.next()?, name: parts.next()? },
            kind,
        })
    }
}

impl fmt::Display for ProblemId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProblemObject { kind, namespace, name } = &self.object;
        write!(f, "{}/{kind}/{namespace}/{name}", self.kind.name())
    }
}

/// One problem.
#[derive(Debug, Clone, PartialEq)]
pub struct Problem {
    /// The kind and the object.
    pub id: ProblemId,
    /// It can change while the problem lasts.
    pub severity: Severity,
    /// The start of the bad state. It is never in the future.
    pub since: Time,
    /// One sentence on one line, in lower case and without a full stop. It never contains container output.
    pub cause: String,
    /// The suggested command, quoted for a shell.
    pub command: String,
    /// The number of pods or other objects that the problem covers.
    pub count: u32,
    /// For a cluster-level problem, the number of affected pods in each namespace.
    pub affected_pods: BTreeMap<String, u32>,
    /// The pod whose log may show the cause, or empty.
    pub pod: String,
    /// The container of that log, or empty.
    pub container: String,
    /// The cause as a code for programs. It is the kind's name unless a rule knows more.
    pub reason: String,
    /// What to change, in one sentence, or empty.
    pub remedy: String,
    /// Other objects that cause the problem or suffer from it, the most relevant first.
    pub related: Vec<ProblemObject>,
    /// Set while the problem sends no alert.
    pub silence: Option<v1::ProblemSilence>,
}

impl Problem {
    /// A problem with the kind's default severity. `Evaluation::report` sets `since`.
    pub(crate) fn new(kind: ProblemKind, object: ProblemObject, cause: &str, command: String) -> Problem {
        Problem {
            id: ProblemId { object, kind },
            severity: kind.severity(),
            since: Time::default(),
            cause: one_line(cause),
            command,
            count: 1,
            affected_pods: BTreeMap::new(),
            pod: String::new(),
            container: String::new(),
            reason: kind.name().to_owned(),
            remedy: String::new(),
            related: Vec::new(),
            silence: None,
        }
    }

    /// Adds related objects, without duplicates and up to the API's limit.
    pub(crate) fn relate(&mut self, objects: impl IntoIterator<Item = ProblemObject>) {
        for object in objects {
            if self.related.len() >= MAX_RELATED {
                return;
            }
            if object != self.id.object && !self.related.contains(&object) {
                self.related.push(object);
            }
        }
    }

    /// The problem as the API shows it.
    #[must_use]
    pub fn to_message(&self) -> v1::Problem {
        let ProblemId { object, kind } = &self.id;
        v1::Problem {
            id: self.id.to_string(),
            kind: kind.name().to_owned(),
            severity: self.severity.name().to_owned(),
            object_kind: object.kind.clone(),
            namespace: object.namespace.clone(),
            name: object.name.clone(),
            since: Some(self.since),
            cause: self.cause.clone(),
            command: self.command.clone(),
            count: self.count,
            affected_pods: self.affected_pods.clone(),
            pod: self.pod.clone(),
            container: self.container.clone(),
            reason: self.reason.clone(),
            remedy: line_of_at_most(&self.remedy, MAX_REMEDY_CHARS),
            related: self.related.iter().take(MAX_RELATED).map(ProblemObject::to_message).collect(),
            silence: self.silence.clone(),
        }
    }
}

/// A `minictl` command line, with `-n` unless the namespace is empty. Each word is quoted for a shell.
pub(crate) fn minictl(words: &[&str], namespace: &str) -> String {
    let flag = ["-n", namespace].into_iter().filter(|_| !namespace.is_empty());
    let words: Vec<_> = ["minictl"].into_iter().chain(words.iter().copied()).chain(flag).map(shell_quote).collect();
    words.join(" ")
}

/// `1 pod` or `3 pods`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Causes quote status messages, which may span several lines and be of any length.
pub(crate) fn one_line(text: &str) -> String {
    line_of_at_most(text, MAX_CAUSE_CHARS)
}

fn line_of_at_most(text: &str, max_chars: usize) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    let mut letters =
        words.filter(|word| !word.is_empty()).flat_map(|word| [' '].into_iter().chain(word.chars())).skip(1);
    let mut line: String = letters.by_ref().take(max_chars - 1).collect();
    line.extend(letters.next().map(|_| '…'));
    line.truncate(line.trim_end_matches(['.', ':', ' ']).len());
    line
}
