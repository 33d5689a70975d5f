//! Methods common to all object kinds, and typed accessors for some fields. Core kinds such as Pod are protobuf
//! messages; all others are stored as JSON in a `Document`.

use std::{fmt, sync::LazyLock};

use crate::{
    Kind,
    v1::{
        ConfigMap, Container, ContainerPort, Document, EphemeralContainer, Event, Namespace, Node, NodeCondition,
        NodeSpec, NodeStatus, Object, ObjectMeta, PersistentVolumeClaim, Pod, PodCondition, PodDisruptionBudget,
        PodDisruptionBudgetSpec, PodSpec, PodStatus, PriorityClass, Secret, Time, Volume, object,
    },
};

pub(crate) static NO_META: LazyLock<ObjectMeta> = LazyLock::new(ObjectMeta::default);
static NO_POD_SPEC: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
static NO_POD_STATUS: LazyLock<PodStatus> = LazyLock::new(PodStatus::default);
static NO_NODE_SPEC: LazyLock<NodeSpec> = LazyLock::new(NodeSpec::default);
static NO_NODE_STATUS: LazyLock<NodeStatus> = LazyLock::new(NodeStatus::default);

/// Methods common to every object kind.
pub trait Resource: prost::Message + Default + Clone + Into<Object> + TryFrom<Object, Error = Object> {
    /// The kind of these objects.
    const KIND: Kind;

    /// The metadata, empty if there is none.
    fn meta(&self) -> &ObjectMeta;

    /// The metadata, created if there is none.
    fn meta_mut(&mut self) -> &mut ObjectMeta;

    /// Sets apiVersion and kind, which may be absent in memory and in the datastore.
    fn set_type(&mut self);

    /// `namespace/name`, or the name alone where there is no namespace.
    fn key(&self) -> String {
        key(self.meta())
    }

    /// metadata.name.
    fn name(&self) -> &str {
        &self.meta().name
    }

    /// metadata.namespace.
    fn namespace(&self) -> &str {
        &self.meta().namespace
    }

    /// metadata.uid.
    fn uid(&self) -> &str {
        &self.meta().uid
    }

    /// metadata.resourceVersion as a number; 0 if there is none.
    fn revision(&self) -> i64 {
        self.meta().resource_version.parse().unwrap_or(0)
    }
}

impl ObjectMeta {
    /// The owner that controls the object. There is at most one.
    #[must_use]
    pub fn controller(&self) -> Option<&crate::v1::OwnerReference> {
        self.owner_references.iter().find(|owner| owner.controller == Some(true))
    }
}

fn key(meta: &ObjectMeta) -> String {
    if meta.namespace.is_empty() { meta.name.clone() } else { format!("{}/{}", meta.namespace, meta.name) }
}

macro_rules! resources {
    ($($kind:ident),*) => {
        $(
            impl Resource for $kind {
                const KIND: Kind = Kind::$kind;

                fn meta(&self) -> &ObjectMeta {
                    self.metadata.as_ref().unwrap_or_else(|| &NO_META)
                }
                fn meta_mut(&mut self) -> &mut ObjectMeta {
                    self.metadata.get_or_insert_default()
                }
                fn set_type(&mut self) {
                    self.api_version = Self::KIND.api_version().to_owned();
                    self.kind = Self::KIND.name().to_owned();
                }
            }

            impl From<$kind> for Object {
                fn from(inner: $kind) -> Object {
                    Object { kind: Some(object::Kind::$kind(inner)) }
                }
            }

            impl TryFrom<Object> for $kind {
                type Error = Object;

                fn try_from(object: Object) -> Result<$kind, Object> {
                    match object.kind {
                        Some(object::Kind::$kind(inner)) => Ok(inner),
                        _ => Err(object),
                    }
                }
            }
        )*

        impl Object {
            /// The object's kind; `None` if this build does not know the kind.
            pub fn kind_of(&self) -> Option<Kind> {
                match self.kind.as_ref()? {
                    $(object::Kind::$kind(_) => Some(Kind::$kind),)*
                    object::Kind::Document(document) => document.kind_of(),
                }
            }

            /// The metadata, empty if there is none.
            pub fn meta(&self) -> &ObjectMeta {
                match &self.kind {
                    $(Some(object::Kind::$kind(inner)) => inner.meta(),)*
                    Some(object::Kind::Document(document)) => document.meta(),
                    None => &NO_META,
                }
            }

            /// The metadata, created if there is none; `None` for an object of an unknown kind.
            pub fn meta_mut(&mut self) -> Option<&mut ObjectMeta> {
                match &mut self.kind {
                    $(Some(object::Kind::$kind(inner)) => Some(inner.meta_mut()),)*
                    Some(object::Kind::Document(document)) => Some(document.meta_mut()),
                    None => None,
                }
            }

            /// Sets apiVersion and kind.
            pub fn set_type(&mut self) {
                match &mut self.kind {
                    $(Some(object::Kind::$kind(inner)) => inner.set_type(),)*
                    Some(object::Kind::Document(document)) => document.set_type(),
                    None => {}
                }
            }

            /// An empty object of a kind.
            pub fn empty(kind: Kind) -> Object {
                match kind {
                    $(Kind::$kind => $kind::default().into(),)*
                    document => Document::empty(document).into(),
                }
            }

            /// Encodes the object for storage: only the inner message, such as a Pod. The enclosing `Object` message is
            /// left out, because the datastore key already identifies the kind.
            pub fn encode_inner(&self) -> Vec<u8> {
                match &self.kind {
                    $(Some(object::Kind::$kind(inner)) => prost::Message::encode_to_vec(inner),)*
                    Some(object::Kind::Document(document)) => prost::Message::encode_to_vec(document),
                    None => Vec::new(),
                }
            }

            /// Decodes the form that [`Object::encode_inner`] writes.
            pub fn decode_inner(kind: Kind, bytes: &[u8]) -> Result<Object, prost::DecodeError> {
                match kind {
                    $(Kind::$kind => <$kind as prost::Message>::decode(bytes).map(Object::from),)*
                    _ => <Document as prost::Message>::decode(bytes).map(Object::from),
                }
            }

            /// Creates an object of this kind from its JSON form.
            ///
            /// # Errors
            /// The value has unknown fields or wrong types. The manifest parser gives better messages.
            pub fn from_json(kind: Kind, json: serde_json::Value) -> Result<Object, serde_json::Error> {
                match kind {
                    $(Kind::$kind => serde_json::from_value::<$kind>(json).map(Object::from),)*
                    _ => Document::from_json(json).map(Object::from),
                }
            }
        }

        impl serde::Serialize for Object {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match &self.kind {
                    $(Some(object::Kind::$kind(inner)) => inner.serialize(serializer),)*
                    Some(object::Kind::Document(document)) => document.serialize(serializer),
                    None => serializer.serialize_none(),
                }
            }
        }
    };
}

resources!(Pod, Node, Namespace, Event, ConfigMap, Secret, PriorityClass, PodDisruptionBudget, PersistentVolumeClaim);

impl Object {
    /// `namespace/name`, or the name alone without a namespace. The key of a custom resource has the prefix
    /// `GROUP/PLURAL/`.
    pub fn key(&self) -> String {
        match self.as_document() {
            Some(document) => document.collection.clone() + &key(self.meta()),
            None => key(self.meta()),
        }
    }

    /// The document, if this object is one.
    pub fn as_document(&self) -> Option<&Document> {
        match &self.kind {
            Some(object::Kind::Document(document)) => Some(document),
            _ => None,
        }
    }

    /// The document, if this object is one.
    pub fn as_document_mut(&mut self) -> Option<&mut Document> {
        match &mut self.kind {
            Some(object::Kind::Document(document)) => Some(document),
            _ => None,
        }
    }

    /// The JSON form of the object.
    pub fn to_json(&self) -> serde_json::Value {
        // This cannot fail, because all maps have string keys.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// The pod, if this object is one.
    pub fn as_pod(&self) -> Option<&Pod> {
        match &self.kind {
            Some(object::Kind::Pod(pod)) => Some(pod),
            _ => None,
        }
    }

    /// The pod, if this object is one.
    pub fn as_pod_mut(&mut self) -> Option<&mut Pod> {
        match &mut self.kind {
            Some(object::Kind::Pod(pod)) => Some(pod),
            _ => None,
        }
    }

    /// The disruption budget, if this object is one.
    pub fn as_budget(&self) -> Option<&PodDisruptionBudget> {
        match &self.kind {
            Some(object::Kind::PodDisruptionBudget(budget)) => Some(budget),
            _ => None,
        }
    }

    /// The PVC, if this object is one.
    pub fn as_claim(&self) -> Option<&PersistentVolumeClaim> {
        match &self.kind {
            Some(object::Kind::PersistentVolumeClaim(claim)) => Some(claim),
            _ => None,
        }
    }

    /// The node, if this object is one.
    pub fn as_node(&self) -> Option<&Node> {
        match &self.kind {
            Some(object::Kind::Node(node)) => Some(node),
            _ => None,
        }
    }
}

/// The phase of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Phase {
    /// Not all containers have started yet.
    #[default]
    Pending,
    /// The pod is bound, and containers run or will run again.
    Running,
    /// All containers have exited successfully and will not restart.
    Succeeded,
    /// All containers have terminated, at least one with a failure.
    Failed,
    /// minipod never sets this phase. An unknown string is read as this phase.
    Unknown,
}

impl Phase {
    /// The name in a pod's status.
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Pending => "Pending",
            Phase::Running => "Running",
            Phase::Succeeded => "Succeeded",
            Phase::Failed => "Failed",
            Phase::Unknown => "Unknown",
        }
    }

    /// Whether the phase is Succeeded or Failed.
    pub fn is_terminal(self) -> bool {
        matches!(self, Phase::Succeeded | Phase::Failed)
    }
}

impl From<&str> for Phase {
    /// An empty string is Pending: the pod's node has not reported a status yet.
    fn from(text: &str) -> Phase {
        match text {
            "" | "Pending" => Phase::Pending,
            "Running" => Phase::Running,
            "Succeeded" => Phase::Succeeded,
            "Failed" => Phase::Failed,
            _ => Phase::Unknown,
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// When a terminated container is restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RestartPolicy {
    /// The container restarts whenever it exits.
    #[default]
    Always,
    /// The container restarts only after a failure.
    OnFailure,
    /// The container never restarts.
    Never,
}

impl RestartPolicy {
    /// The policy of that name; `None` for any other string, including the empty string.
    pub fn parse(text: &str) -> Option<RestartPolicy> {
        match text {
            "Always" => Some(RestartPolicy::Always),
            "OnFailure" => Some(RestartPolicy::OnFailure),
            "Never" => Some(RestartPolicy::Never),
            _ => None,
        }
    }
}

/// Grace period of a pod whose spec does not have one, in seconds.
pub const DEFAULT_GRACE_SECONDS: i64 = 30;

impl Pod {
    /// The container to use when none is specified: the one in kubectl's annotation, or else the first.
    pub fn default_container(&self) -> &str {
        let annotated = self.meta().annotations.get("kubectl.kubernetes.io/default-container");
        let first = self.spec().containers.first().map(|container| &container.name);
        annotated.filter(|name| self.spec().container(name).is_some()).or(first).map_or("", String::as_str)
    }

    /// The spec, empty if there is none.
    pub fn spec(&self) -> &PodSpec {
        self.spec.as_ref().unwrap_or_else(|| &NO_POD_SPEC)
    }

    /// The spec, created if there is none.
    pub fn spec_mut(&mut self) -> &mut PodSpec {
        self.spec.get_or_insert_default()
    }

    /// The status, empty if there is none.
    pub fn status(&self) -> &PodStatus {
        self.status.as_ref().unwrap_or_else(|| &NO_POD_STATUS)
    }

    /// The status, created if there is none.
    pub fn status_mut(&mut self) -> &mut PodStatus {
        self.status.get_or_insert_default()
    }

    /// Like [`PodStatus::set_condition`], and records the pod's generation in the condition (KEP-5067). Returns whether
    /// anything changed.
    pub fn set_condition(&mut self, kind: &str, status: &str, reason: &str, message: &str, now: Time) -> bool {
        let generation = self.meta().generation;
        let mut changed = self.status_mut().set_condition(kind, status, reason, message, now);
        if let Some(condition) = self.status_mut().conditions.iter_mut().find(|condition| condition.r#type == kind) {
            changed |= std::mem::replace(&mut condition.observed_generation, generation) != generation;
        }
        changed
    }

    /// The phase in the status.
    pub fn phase(&self) -> Phase {
        Phase::from(self.status().phase.as_str())
    }

    /// Whether the phase is Succeeded or Failed. The pod never runs again.
    pub fn is_terminal(&self) -> bool {
        self.phase().is_terminal()
    }

    /// Whether the pod is marked for deletion.
    pub fn is_terminating(&self) -> bool {
        self.meta().deletion_timestamp.is_some()
    }

    /// The node that the pod is bound to; `None` before the binding.
    pub fn node_name(&self) -> Option<&str> {
        Some(self.spec().node_name.as_str()).filter(|name| !name.is_empty())
    }

    /// The condition of that type.
    pub fn condition(&self, kind: &str) -> Option<&PodCondition> {
        self.status().conditions.iter().find(|condition| condition.r#type == kind)
    }

    /// Whether that condition is True.
    pub fn condition_true(&self, kind: &str) -> bool {
        self.condition(kind).is_some_and(|condition| condition.status == "True")
    }
}

impl PodSpec {
    /// The pod's restart policy; Always if it is unset or invalid (which validation rejects).
    pub fn restart_policy(&self) -> RestartPolicy {
        RestartPolicy::parse(&self.restart_policy).unwrap_or_default()
    }

    /// The pod's grace period: the time between SIGTERM and SIGKILL, in seconds.
    pub fn grace_seconds(&self) -> i64 {
        self.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS).max(0)
    }

    /// Init containers (sidecars among them) and then app containers.
    pub fn all_containers(&self) -> impl Iterator<Item = &Container> {
        self.init_containers.iter().chain(&self.containers)
    }

    /// The container ports that have a hostPort. As in Kubernetes, those of init containers count only for sidecars,
    /// because other init containers exit before the pod runs. Includes the ports of injected sidecars (`helpers`) that
    /// are being replaced.
    pub fn host_ports(&self) -> impl Iterator<Item = &ContainerPort> {
        let sidecars = self.init_containers.iter().filter(|container| container.is_sidecar());
        let ports = sidecars.chain(&self.containers).flat_map(|container| &container.ports);
        ports.filter(|port| port.host_port > 0).chain(crate::injected_sidecars::outgoing_host_ports(self))
    }

    /// Debug container of that name.
    pub fn ephemeral_container(&self, name: &str) -> Option<&EphemeralContainer> {
        self.ephemeral_containers.iter().find(|container| container.name == name)
    }

    /// Init or app container of that name.
    pub fn container(&self, name: &str) -> Option<&Container> {
        self.all_containers().find(|container| container.name == name)
    }

    /// Whether all containers of the pod share one PID namespace.
    pub fn shares_processes(&self) -> bool {
        self.share_process_namespace.unwrap_or(false)
    }

    /// Whether the pod has a user namespace of its own (`hostUsers: false`).
    pub fn has_own_users(&self) -> bool {
        self.host_users == Some(false)
    }
}

impl EphemeralContainer {
    /// Converts a debug container to a container. The field targetContainerName is lost.
    pub fn as_container(&self) -> Container {
        Container {
            name: self.name.clone(),
            image: self.image.clone(),
            command: self.command.clone(),
            args: self.args.clone(),
            working_dir: self.working_dir.clone(),
            ports: self.ports.clone(),
            env_from: self.env_from.clone(),
            env: self.env.clone(),
            resources: self.resources.clone(),
            resize_policy: self.resize_policy.clone(),
            restart_policy: self.restart_policy.clone(),
            restart_policy_rules: self.restart_policy_rules.clone(),
            volume_mounts: self.volume_mounts.clone(),
            volume_devices: self.volume_devices.clone(),
            liveness_probe: self.liveness_probe.clone(),
            readiness_probe: self.readiness_probe.clone(),
            startup_probe: self.startup_probe.clone(),
            lifecycle: self.lifecycle.clone(),
            termination_message_path: self.termination_message_path.clone(),
            termination_message_policy: self.termination_message_policy.clone(),
            image_pull_policy: self.image_pull_policy.clone(),
            security_context: self.security_context.clone(),
            stdin: self.stdin,
            stdin_once: self.stdin_once,
            tty: self.tty,
        }
    }
}

impl Container {
    /// Whether this init container is a sidecar, which keeps running beside the app containers. The result is
    /// meaningful only for `initContainers`.
    pub fn is_sidecar(&self) -> bool {
        self.restart_policy == "Always"
    }
}

impl Volume {
    /// Each volume source's field name, and whether it is set.
    pub(crate) fn source_types(&self) -> [(&'static str, bool); 11] {
        [
            ("hostPath", self.host_path.is_some()),
            ("emptyDir", self.empty_dir.is_some()),
            ("secret", self.secret.is_some()),
            ("downwardAPI", self.downward_api.is_some()),
            ("configMap", self.config_map.is_some()),
            ("projected", self.projected.is_some()),
            ("image", self.image.is_some()),
            ("csi", self.csi.is_some()),
            ("nfs", self.nfs.is_some()),
            ("ephemeral", self.ephemeral.is_some()),
            ("persistentVolumeClaim", self.persistent_volume_claim.is_some()),
        ]
    }
}

impl PodDisruptionBudget {
    /// The spec, empty if there is none.
    pub fn spec(&self) -> &PodDisruptionBudgetSpec {
        static NONE: LazyLock<PodDisruptionBudgetSpec> = LazyLock::new(PodDisruptionBudgetSpec::default);
        self.spec.as_ref().unwrap_or_else(|| &NONE)
    }

    /// The spec, created if there is none.
    pub fn spec_mut(&mut self) -> &mut PodDisruptionBudgetSpec {
        self.spec.get_or_insert_default()
    }
}

impl PodStatus {
    /// Sets a condition. lastTransitionTime becomes `now` only if the status changes. Returns whether anything changed.
    pub fn set_condition(&mut self, kind: &str, status: &str, reason: &str, message: &str, now: Time) -> bool {
        let existing = self.conditions.iter_mut().find(|condition| condition.r#type == kind);
        let Some(existing) = existing else {
            self.conditions.push(PodCondition {
                r#type: kind.to_owned(),
                status: status.to_owned(),
                last_transition_time: Some(now),
                reason: reason.to_owned(),
                message: message.to_owned(),
                ..Default::default()
            });
            return true;
        };

        let changed = existing.status != status || existing.reason != reason || existing.message != message;
        if existing.status != status {
            existing.last_transition_time = Some(now);
            existing.status = status.to_owned();
        }
        if changed {
            existing.reason = reason.to_owned();
            existing.message = message.to_owned();
        }

        changed
    }
}

impl Node {
    /// Whether a node agent has registered this node, even if it is stopped now. `false` for a Node that a client has
    /// only created, because manifests cannot state the agent's levels.
    #[must_use]
    pub fn has_agent(&self) -> bool {
        self.status().levels.is_some()
    }

    /// Whether the node's agent has one of the [`features`](crate::features).
    #[must_use]
    pub fn declares(&self, feature: &str) -> bool {
        self.status().declared_features.iter().any(|declared| declared == feature)
    }

    /// The spec, empty if there is none.
    pub fn spec(&self) -> &NodeSpec {
        self.spec.as_ref().unwrap_or_else(|| &NO_NODE_SPEC)
    }

    /// The spec, created if there is none.
    pub fn spec_mut(&mut self) -> &mut NodeSpec {
        self.spec.get_or_insert_default()
    }

    /// The status, empty if there is none.
    pub fn status(&self) -> &NodeStatus {
        self.status.as_ref().unwrap_or_else(|| &NO_NODE_STATUS)
    }

    /// The status, created if there is none.
    pub fn status_mut(&mut self) -> &mut NodeStatus {
        self.status.get_or_insert_default()
    }

    /// The condition of that type.
    pub fn condition(&self, kind: &str) -> Option<&NodeCondition> {
        self.status().conditions.iter().find(|condition| condition.r#type == kind)
    }

    /// Whether the condition Ready is True.
    pub fn is_ready(&self) -> bool {
        self.condition("Ready").is_some_and(|condition| condition.status == "True")
    }

    /// The address of that type (`InternalIP`, `Hostname` …).
    pub fn address(&self, kind: &str) -> Option<&str> {
        let addresses = &self.status().addresses;
        addresses.iter().find(|address| address.r#type == kind).map(|address| address.address.as_str())
    }
}

impl NodeStatus {
    /// Sets a condition. lastTransitionTime becomes `now` only if the status changes. Returns whether anything but the
    /// heartbeat time changed.
    pub fn set_condition(&mut self, kind: &str, status: &str, reason: &str, message: &str, now: Time) -> bool {
        let existing = self.conditions.iter_mut().find(|condition| condition.r#type == kind);
        let old = existing.as_deref().cloned();
        let last_transition_time = match &old {
            Some(old) if old.status == status => old.last_transition_time,
            _ => Some(now),
        };
        let new = NodeCondition {
            r#type: kind.to_owned(),
            status: status.to_owned(),
            last_heartbeat_time: Some(now),
            last_transition_time,
            reason: reason.to_owned(),
            message: message.to_owned(),
        };
        match existing {
            Some(existing) => *existing = new,
            None => self.conditions.push(new),
        }

        old.is_none_or(|old| old.status != status || old.reason != reason || old.message != message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_ports_count_only_for_app_and_sidecar_containers() {
        let container = |host_port, policy: &str| {
            let other = ContainerPort { container_port: 9, ..ContainerPort::default() };
            let ports = vec![ContainerPort { host_port, ..ContainerPort::default() }, other];
            Container { ports, restart_policy: policy.into(), ..Container::default() }
        };
        let init_containers = vec![container(1, ""), container(2, "Always"), container(3, "OnFailure")];
        let spec = PodSpec { init_containers, containers: vec![container(4, "")], ..PodSpec::default() };
        assert_eq!(spec.host_ports().map(|port| port.host_port).collect::<Vec<_>>(), [2, 4]);
    }

    #[test]
    fn conditions_keep_their_transition_time() {
        let mut status = PodStatus::default();
        let at = |seconds| Time::from_unix(seconds, 0);
        assert!(status.set_condition("Ready", "False", "Starting", "", at(1)));
        assert!(!status.set_condition("Ready", "False", "Starting", "", at(2)));
        assert!(status.set_condition("Ready", "False", "StillStarting", "", at(3)));
        assert_eq!(status.conditions[0].last_transition_time, Some(at(1)));
        assert!(status.set_condition("Ready", "True", "", "", at(4)));
        assert_eq!(status.conditions[0].last_transition_time, Some(at(4)));

        let mut status = NodeStatus::default();
        assert!(status.set_condition("Ready", "True", "", "", at(1)));
        assert!(!status.set_condition("Ready", "True", "", "", at(2)));
        assert_eq!(status.conditions[0].last_heartbeat_time, Some(at(2)));
        assert_eq!(status.conditions[0].last_transition_time, Some(at(1)));
    }

    #[test]
    fn objects_round_trip_through_the_storage_encoding() {
        let mut pod = Pod::default();
        pod.meta_mut().name = "a".into();
        pod.meta_mut().namespace = "default".into();
        let object = Object::from(pod.clone());
        let back = Object::decode_inner(Kind::Pod, &object.encode_inner()).unwrap();
        assert_eq!(back, object);
        assert_eq!(Pod::try_from(back), Ok(pod));
        assert!(Node::try_from(object.clone()).is_err());
        assert_eq!(object.key(), "default/a");
        assert_eq!(serde_json::to_string(&object).unwrap(), r#"{"metadata":{"name":"a","namespace":"default"}}"#);
    }
}
