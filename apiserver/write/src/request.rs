//! Describes a write: who wants to do what to which resource.

use std::sync::LazyLock;

use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_policies::Attributes;
use minipod_identity::{User, user::MASTERS};
use minipod_kube_schema::managed_fields::FieldManager;
use minipod_proto::v1::Time;

use crate::resource::ApiResource;

/// The controllers use the same names as Kubernetes' own, because webhooks and tools look for them.
static CONTROLLER_USER: LazyLock<User> =
    LazyLock::new(|| User::new("system:kube-controller-manager", [MASTERS.to_owned()]));
const CONTROLLER_MANAGER: &str = "kube-controller-manager";
static SERVER_USER: LazyLock<User> = LazyLock::new(|| User::new("system:apiserver", [MASTERS.to_owned()]));
const SERVER_MANAGER: &str = "minipod-apiserver";
/// The field manager for gRPC clients that specify none.
const GRPC_MANAGER: &str = "minipod-grpc";
/// Maximum length of a field manager's name, as in Kubernetes.
const MANAGER_CHARS: usize = 128;

/// The sender of a write. It determines which admission steps the write skips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A caller of gRPC or of Kubernetes' HTTP API.
    Client,
    /// A controller, the garbage collector, or a task that deletes the objects of users.
    Controller,
    /// A controller that changes only the owners or the finalizers of an object.
    Bookkeeping,
    /// The Sidecar controller's dry run, which checks whether a running pod could be created with a new injected
    /// sidecar.
    Trial,
    /// An agent that registers its node.
    Node,
    /// The API server, for the objects that every cluster needs, and for its events.
    Server,
}

/// The operation, as it appears in webhook and policy rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kubernetes'")]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// exec, attach and port-forward.
    Connect,
}

impl Operation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// A write without its object.
#[derive(Clone)]
pub struct WriteRequest<'a> {
    /// The category of the sender.
    pub origin: Origin,
    /// The sender, as roles, webhooks and policies see it.
    pub user: &'a User,
    /// The verb.
    pub operation: Operation,
    /// The kind, in the version that the sender uses.
    pub resource: ApiResource,
    /// The subresource, if any.
    pub subresource: Subresource,
    /// A dry run passes all steps, and stores nothing.
    pub dry_run: bool,
    /// The name under which the sender owns fields.
    pub field_manager: &'a str,
    /// Whether the object is the result of a server-side apply, which has set its `managedFields`.
    pub is_apply: bool,
    /// The trace that a new pod continues; empty if there is none.
    pub traceparent: &'a str,
}

impl<'a> WriteRequest<'a> {
    /// A client's write of a whole object.
    pub fn by_client(user: &'a User, operation: Operation, resource: impl Into<ApiResource>) -> Self {
        WriteRequest {
            origin: Origin::Client,
            user,
            operation,
            resource: resource.into(),
            subresource: Subresource::None,
            dry_run: false,
            field_manager: GRPC_MANAGER,
            is_apply: false,
            traceparent: "",
        }
    }

    /// A controller's write of a whole object.
    pub fn by_controller(operation: Operation, resource: impl Into<ApiResource>) -> Self {
        let request = WriteRequest::by_client(&CONTROLLER_USER, operation, resource);
        WriteRequest { origin: Origin::Controller, field_manager: CONTROLLER_MANAGER, ..request }
    }

    /// The API server's own write of a whole object.
    pub fn by_server(operation: Operation, resource: impl Into<ApiResource>) -> Self {
        let request = WriteRequest::by_client(&SERVER_USER, operation, resource);
        WriteRequest { origin: Origin::Server, field_manager: SERVER_MANAGER, ..request }
    }

    /// The same request for a subresource.
    #[must_use]
    pub fn with_subresource(self, subresource: Subresource) -> Self {
        WriteRequest { subresource, ..self }
    }

    /// The same request as a dry run, or as a real write.
    #[must_use]
    pub fn with_dry_run(self, dry_run: bool) -> Self {
        WriteRequest { dry_run, ..self }
    }

    /// The sender as an owner in `managedFields`.
    pub fn field_owner(&self, now: Time) -> FieldManager {
        FieldManager {
            manager: self.field_manager.chars().filter(|c| !c.is_control()).take(MANAGER_CHARS).collect(),
            api_version: self.resource.api_version().to_owned(),
            subresource: self.subresource.name().to_owned(),
            time: now.to_string(),
        }
    }

    /// The requests that webhooks and policies get for this one. They get a scale change twice: as a `scale` write, and
    /// as an update of the whole object. Otherwise `kubectl scale` would bypass a rule on `spec.replicas`.
    pub(crate) fn requests_for_admission(&self) -> impl Iterator<Item = WriteRequest<'a>> + use<'a> {
        let whole = (self.subresource == Subresource::Scale).then(|| self.clone().with_subresource(Subresource::None));
        std::iter::once(self.clone()).chain(whole)
    }

    /// The attributes that admission rules match on, as if the request were for `resource`. `name` is the name of the
    /// object, if it is known.
    pub(crate) fn attributes<'r>(&self, resource: &'r ApiResource, name: Option<&'r str>) -> Attributes<'r> {
        Attributes {
            operation: self.operation.name(),
            group: resource.group(),
            version: resource.version(),
            resource: resource.plural(),
            subresource: self.subresource.name(),
            is_namespaced: resource.is_namespaced(),
            name,
        }
    }
}
