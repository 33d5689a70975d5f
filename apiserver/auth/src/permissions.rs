//! The permissions that each API call requires, in Kubernetes' terms: a verb and a resource. The auth middleware
//! enforces them.
//!
//! A call that is missing here is rejected, and a test compares this table with the API definition.

use minipod_apiserver_http::ResourceRequest;
use minipod_identity::user::SCHEDULER;
use minipod_proto::{
    Kind, Resource,
    data_kinds::SECRETS_NAMESPACE,
    defaults,
    selector::FieldSelector,
    v1::{
        AcceptNodeRequest, AccessLogRequest, AgentMessage, AlertTestRequest, AwaitRoutingRequest, BackupName,
        BindBatchRequest, BlobLossReport, ClusterImageLoadRequest, CopyFrame, CreateJoinTokenRequest,
        CreateManyRequest, CreateRequest, CreateTokenRequest, DeleteRequest, DescribeVolumeRequest,
        DiscardCopiesRequest, EvictRequest, ExecFrame, ExpansionReport, ExplainRequest, ExplainRouteRequest,
        FindRetainedPodsRequest, FitRequest, GetRequest, ImageConfigRequest, ListRequest, ListVolumeDirectoriesRequest,
        LogsRequest, MachineRequest, MeasureClaimsRequest, NamedImagesRequest, NodeVolumesReport, Object, PatchRequest,
        PodTokenRequest, PodUseRequest, PortFrame, PreemptRequest, ReadBlobRequest, RecoverVolumeRequest,
        RegisterRequest, RemoveVolumeDirectoryRequest, ReportUnschedulableRequest, ResizeRequest, ResolveTagRequest,
        RestartContainerRequest, RetainedPodLogsRequest, ReviewPageRequest, ScrubRequest, TimelineRequest,
        UpdateRequest, UsageRequest, VerifyBackupsRequest, VolumeTransferFrame, VolumeTransferStart,
        WakeWorkloadRequest, WatchRequest, agent_message, cluster_image_load_request, copy_frame, exec_frame,
        machine_request, port_frame, scrub_request, volume_transfer_frame,
    },
};
use minipod_routing::gateway_api;
use prost::{DecodeError, Message};

use crate::{join_tokens::Daemon, public_endpoints, reviews::Review};

/// An RBAC permission: a verb on a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Permission {
    /// The verb, such as `get`.
    pub verb: &'static str,
    /// The API group; empty for the core group.
    pub group: String,
    /// The plural name, such as `pods`.
    pub resource: String,
    /// The subresource, such as `log`; empty for the whole object.
    pub subresource: &'static str,
    /// The namespace; empty for all namespaces, and for cluster-scoped resources.
    pub namespace: String,
    /// The object's name; empty if the call is not about one object.
    pub name: String,
    /// For a list or watch that selects the pods of one node: the node's name. That node may make the call without a
    /// role.
    pub pods_of_node: String,
}

impl Permission {
    /// A permission for all objects of a resource, in all namespaces.
    #[must_use]
    pub fn new(verb: &'static str, group: &str, resource: &str) -> Permission {
        Permission { verb, group: group.to_owned(), resource: resource.to_owned(), ..Permission::default() }
    }
}

/// The credentials or permissions that a call requires.
#[derive(Clone, Copy)]
pub enum AccessRequirement {
    /// Nothing. The service checks the caller.
    Nothing,
    /// Any authenticated user.
    Authentication,
    /// Authentication with the caller's own certificate. This protects the renewal of certificates: a caller must not
    /// be able to turn a short-lived token or an impersonation into a long-lived certificate.
    Certificate,
    /// The permission to create this review (such as a TokenReview). Reviews come as JSON over HTTPS, not as gRPC.
    Review(Review),
    /// All permissions that the function reads from the call's first message.
    Permissions(fn(&[u8]) -> Result<Vec<Permission>, DecodeError>),
    /// The certificate of the node that the function reads from the call's first message.
    Node(fn(&[u8]) -> Result<String, DecodeError>),
    /// The certificate of any node. The service checks that the call belongs to the node.
    AnyNode,
    /// The group `system:masters`, which the certificates of API servers have. The service also checks a secret that
    /// API servers share through the datastore. That secret alone is not enough, because every datastore backup
    /// contains it.
    ApiServer,
}

/// minipod's own API group, for resources that Kubernetes does not have.
const MINIPOD_GROUP: &str = "minipod.dev";

/// The API group that reports CPU and memory usage.
pub const METRICS: &str = "metrics.k8s.io";

/// Whether the call at this path can last as long as its caller likes.
#[must_use]
pub fn is_long_running(path: &str) -> bool {
    const CALLS: [&str; 19] = [
        "Transfer",
        "RestoreImages",
        "Read",
        "ReadBackup",
        "Watch",
        "Logs",
        "DeletedPodLogs",
        "Exec",
        "Attach",
        "PortForward",
        "Copy",
        "Session",
        "Answer",
        "Snapshot",
        "Store",
        "Load",
        "LoadIntoCluster",
        "Save",
        "Pull",
    ];
    path.rsplit('/').next().is_some_and(|name| CALLS.contains(&name))
}

/// The requirement of the call at this path; `None` if there is no such call.
#[must_use]
#[expect(clippy::too_many_lines, reason = "a lookup table with one entry for each API call")]
pub fn requirement_of(path: &str) -> Option<AccessRequirement> {
    use AccessRequirement::{AnyNode, ApiServer, Authentication, Node, Permissions};
    if let Some(call) = path.strip_prefix("/minipod.v1.") {
        return Some(match call {
            "Objects/Create" => Permissions(|bytes| {
                let request = CreateRequest::decode(bytes)?;
                Ok(of_objects("create", "", request.object.iter()))
            }),
            "Objects/CreateMany" => Permissions(|bytes| {
                let request = CreateManyRequest::decode(bytes)?;
                Ok(of_objects("create", "", request.objects.iter()))
            }),
            "Objects/Get" => Permissions(|bytes| {
                let GetRequest { kind, namespace, name } = GetRequest::decode(bytes)?;
                Ok(vec![of_kind("get", &kind, "", namespace, name)])
            }),
            "Objects/List" => Permissions(|bytes| {
                let request = ListRequest::decode(bytes)?;
                Ok(vec![selected("list", &request.kind, request.namespace, &request.field_selector)])
            }),
            "Objects/Watch" => Permissions(|bytes| {
                let request = WatchRequest::decode(bytes)?;
                Ok(vec![selected("watch", &request.kind, request.namespace, &request.field_selector)])
            }),
            "Objects/Update" => Permissions(|bytes| updated(bytes, "")),
            "Objects/UpdateStatus" => Permissions(|bytes| updated(bytes, "status")),
            "Objects/UpdateEphemeralContainers" => Permissions(|bytes| updated(bytes, "ephemeralcontainers")),
            "Objects/Patch" => Permissions(|bytes| {
                let request = PatchRequest::decode(bytes)?;
                let part = if request.status { "status" } else { "" };
                Ok(vec![of_kind("patch", &request.kind, part, request.namespace, request.name)])
            }),
            "Objects/Resize" => Permissions(|bytes| {
                let request = ResizeRequest::decode(bytes)?;
                Ok(vec![of_pod("patch", "resize", request.namespace, request.name)])
            }),
            "Objects/Delete" => Permissions(|bytes| {
                let request = DeleteRequest::decode(bytes)?;
                Ok(vec![of_kind("delete", &request.kind, "", request.namespace, request.name)])
            }),
            "Objects/Evict" => Permissions(|bytes| {
                let request = EvictRequest::decode(bytes)?;
                Ok(vec![of_pod("create", "eviction", request.namespace, request.pod)])
            }),
            // A restart disrupts less than a deletion, and grants nothing else.
            "PodAccess/RestartContainer" => Permissions(|bytes| {
                let request = RestartContainerRequest::decode(bytes)?;
                Ok(vec![of_pod("delete", "", request.namespace, request.pod)])
            }),
            "PodAccess/Wake" => Permissions(|bytes| {
                let request = WakeWorkloadRequest::decode(bytes)?;
                Ok(vec![of_kind("patch", &request.kind, "", request.namespace, request.name)])
            }),

            "PodAccess/Logs" => Permissions(|bytes| {
                let request = LogsRequest::decode(bytes)?;
                Ok(vec![of_pod("get", "log", request.namespace, request.pod)])
            }),
            "PodAccess/FindDeletedPods" => Permissions(|bytes| {
                let request = FindRetainedPodsRequest::decode(bytes)?;
                Ok(vec![of_pod("get", "log", request.namespace, request.pod)])
            }),
            "PodAccess/DeletedPodLogs" => Permissions(|bytes| {
                let request = RetainedPodLogsRequest::decode(bytes)?.logs.unwrap_or_default();
                Ok(vec![of_pod("get", "log", request.namespace, request.pod)])
            }),
            "PodAccess/Exec" | "PodAccess/Attach" => Permissions(|bytes| {
                Ok(vec![match ExecFrame::decode(bytes)?.frame {
                    Some(exec_frame::Frame::Start(start)) => of_pod("create", "exec", start.namespace, start.pod),
                    Some(exec_frame::Frame::Attach(start)) => of_pod("create", "attach", start.namespace, start.pod),
                    // The service refuses a stream that begins with another frame.
                    _ => of_pod("create", "exec", String::new(), String::new()),
                }])
            }),
            "PodAccess/PortForward" => Permissions(|bytes| {
                let (namespace, pod) = match PortFrame::decode(bytes)?.frame {
                    Some(port_frame::Frame::Start(start)) => (start.namespace, start.pod),
                    _ => Default::default(),
                };
                Ok(vec![of_pod("create", "portforward", namespace, pod)])
            }),
            "PodAccess/Copy" => Permissions(|bytes| {
                let (namespace, pod) = match CopyFrame::decode(bytes)?.frame {
                    Some(copy_frame::Frame::Start(start)) => (start.namespace, start.pod),
                    _ => Default::default(),
                };
                Ok(vec![of_pod("create", "copy", namespace, pod)])
            }),

            "Scheduling/BindBatch" => Permissions(|bytes| {
                let request = BindBatchRequest::decode(bytes)?;
                Ok(distinct(request.items.into_iter().map(|item| item.namespace), |namespace| {
                    of_pod("create", "binding", namespace, String::new())
                }))
            }),
            "Scheduling/ReportUnschedulable" => Permissions(|bytes| {
                let request = ReportUnschedulableRequest::decode(bytes)?;
                Ok(distinct(request.items.into_iter().map(|item| item.namespace), |namespace| {
                    of_pod("update", "status", namespace, String::new())
                }))
            }),
            "Scheduling/Preempt" => Permissions(|bytes| {
                let request = PreemptRequest::decode(bytes)?;
                let mut permissions =
                    distinct(request.victims.into_iter().map(|victim| victim.namespace), |namespace| {
                        of_pod("delete", "", namespace, String::new())
                    });
                permissions
                    .extend(distinct(request.nominees.into_iter().map(|nominee| nominee.namespace), |namespace| {
                        of_pod("update", "status", namespace, String::new())
                    }));
                Ok(permissions)
            }),
            "Explaining/Explain" => Permissions(|bytes| {
                let ExplainRequest { namespace, pod } = ExplainRequest::decode(bytes)?;
                Ok(vec![Permission { namespace, name: pod, ..of_minipod_group("get", "schedulings") }])
            }),
            "Explaining/Fit" => Permissions(|bytes| {
                let pods = FitRequest::decode(bytes)?.pods;
                let namespaces = pods.iter().map(|pod| or_default(pod.namespace()));
                Ok(distinct(namespaces, |namespace| Permission { namespace, ..of_minipod_group("fit", "schedulings") }))
            }),
            "Explaining/Answer" => Permissions(|_| Ok(vec![of_minipod_group("update", "schedulings")])),

            "Inspections/GetPodUse" => Permissions(|bytes| {
                let request = PodUseRequest::decode(bytes)?;
                Ok(vec![of_pod("get", "", request.namespace, request.pod)])
            }),
            "Inspections/PodTimeline" => Permissions(|bytes| {
                let request = TimelineRequest::decode(bytes)?;
                Ok(vec![of_pod("get", "", request.namespace, request.pod)])
            }),

            // The service checks the permission for each other object that its response mentions.
            "Gateway/Explain" => Permissions(|bytes| {
                let ExplainRouteRequest { namespace, name, kind, .. } = ExplainRouteRequest::decode(bytes)?;
                Ok(vec![of_route(&kind, namespace, name)])
            }),
            // The log has clients' addresses and paths, as the logs of the pods behind the Ingress do.
            "Gateway/AccessLog" => Permissions(|bytes| {
                let AccessLogRequest { namespace, name, kind, .. } = AccessLogRequest::decode(bytes)?;
                let logs = of_pod("get", "log", namespace.clone(), String::new());
                Ok(vec![of_route(&kind, namespace, name), logs])
            }),
            // The service leaves out each route that the caller may not read.
            "Gateway/Traffic" => Authentication,

            "Inspections/NodeUsage" => Permissions(|_| Ok(vec![Permission::new("list", "", "nodes")])),
            "Inspections/PodUsage" => {
                Permissions(|bytes| Ok(vec![of_pod("list", "", UsageRequest::decode(bytes)?.namespace, String::new())]))
            }
            "Versions/Get" => Authentication,
            // The service checks the permission for each problem (a failure that the cluster has diagnosed), and
            // rejects a caller who may see none.
            "Problems/List" => Authentication,
            // The service checks the permissions for each namespace, and rejects a caller who may see none.
            "Backups/ReportRecovery" => Authentication,
            // This tests an alert receiver (`AlarmTarget`). One that is passed inline can have any URL, so it is
            // equivalent to creating one with its Secret.
            "Problems/TestAlertTarget" => Permissions(|bytes| {
                let AlertTestRequest { name, target, .. } = AlertTestRequest::decode(bytes)?;
                let test = of_kind("create", Kind::AlarmTarget.name(), "test", String::new(), name);
                let secret = of_kind("create", Kind::Secret.name(), "", SECRETS_NAMESPACE.into(), String::new());
                let creation = target.map(|_| [of_minipod_group("create", Kind::AlarmTarget.plural()), secret]);
                Ok([test].into_iter().chain(creation.into_iter().flatten()).collect())
            }),

            // The service checks the permission to mount the path, and otherwise says only why it is missing.
            "Volumes/LocateHostPath" => Authentication,
            // The status of a move would tell the same.
            "Volumes/PlanDrain" => {
                Permissions(|_| Ok(vec![of_kind("create", Kind::VolumeMove.name(), "", String::new(), String::new())]))
            }
            "Volumes/Measure" => Permissions(|bytes| {
                let MeasureClaimsRequest { namespace, claim } = MeasureClaimsRequest::decode(bytes)?;
                let verb = if claim.is_empty() { "list" } else { "get" };
                Ok(vec![of_kind(verb, Kind::PersistentVolumeClaim.name(), "", namespace, claim)])
            }),
            "Volumes/Discard" => Permissions(|bytes| {
                let DiscardCopiesRequest { namespace, claim } = DiscardCopiesRequest::decode(bytes)?;
                Ok(vec![of_kind("delete", Kind::PersistentVolumeClaim.name(), "", namespace, claim)])
            }),
            // A pod could read and write the same data. The service checks the permission for a host path.
            "Volumes/Transfer" => Permissions(|bytes| {
                let start = match VolumeTransferFrame::decode(bytes)?.frame {
                    Some(volume_transfer_frame::Frame::Start(start)) => start,
                    _ => VolumeTransferStart::default(),
                };
                let verb = if start.is_export { "get" } else { "update" };
                let pods = of_pod("create", "", start.namespace.clone(), String::new());
                Ok(vec![of_kind(verb, Kind::PersistentVolumeClaim.name(), "", start.namespace, start.claim), pods])
            }),
            "Backups/ListBackups" => Permissions(|bytes| of_backup(bytes, "list", "backups")),
            "Backups/ReadBackup" => Permissions(|bytes| of_backup(bytes, "get", "backups")),
            "Backups/DeleteBackup" => Permissions(|bytes| of_backup(bytes, "delete", "backups")),
            // The verb is not `get`, so that a role that may read everything does not allow this call.
            "Backups/Password" => Permissions(|bytes| of_backup(bytes, "export", "backuppasswords")),
            "Backups/Destinations" | "Backups/Usage" => {
                Permissions(|bytes| Ok(of_repository("list", BackupName::decode(bytes)?)))
            }
            // Verification removes damaged blocks from the repository.
            "Backups/Verify" => Permissions(|bytes| {
                Ok(of_repository("delete", VerifyBackupsRequest::decode(bytes)?.repository.unwrap_or_default()))
            }),
            "Backups/Prune" => Permissions(|bytes| Ok(of_repository("delete", BackupName::decode(bytes)?))),

            "Routing/AwaitLoaded" => Node(|bytes| Ok(AwaitRoutingRequest::decode(bytes)?.node)),
            "NodeImages/Named" => Node(|bytes| Ok(NamedImagesRequest::decode(bytes)?.node)),
            "ImageBlobs/Read" => Node(|bytes| Ok(ReadBlobRequest::decode(bytes)?.node)),
            "ImageBlobs/ReportLoss" => Node(|bytes| Ok(BlobLossReport::decode(bytes)?.node)),
            "NodeVolumes/Describe" => Node(|bytes| Ok(DescribeVolumeRequest::decode(bytes)?.node)),
            "NodeVolumes/Report" => Node(|bytes| Ok(NodeVolumesReport::decode(bytes)?.node)),
            "NodeVolumes/ReportExpansion" => Node(|bytes| Ok(ExpansionReport::decode(bytes)?.node)),

            "Volumes/ListDirectories" => Permissions(|bytes| {
                Ok(vec![of_volume_data("list", ListVolumeDirectoriesRequest::decode(bytes)?.namespace)])
            }),
            "Volumes/RemoveDirectory" => Permissions(|bytes| {
                Ok(vec![of_volume_data("delete", RemoveVolumeDirectoryRequest::decode(bytes)?.namespace)])
            }),
            // A pod could have read the data before its deletion.
            "Volumes/Recover" => Permissions(|bytes| {
                let RecoverVolumeRequest { namespace, .. } = RecoverVolumeRequest::decode(bytes)?;
                let pods = of_pod("create", "", namespace.clone(), String::new());
                Ok(vec![of_volume_data("update", namespace), pods])
            }),
            "StoreAdmin/AcceptNode" => Permissions(|bytes| {
                let AcceptNodeRequest { node } = AcceptNodeRequest::decode(bytes)?;
                Ok(vec![Permission { subresource: "accept", name: node, ..of_minipod_group("update", "nodes") }])
            }),
            "Images/LoadIntoCluster" => Permissions(of_image_load),
            "Images/Load" | "Images/Pull" => Permissions(|_| Ok(vec![of_minipod_group("create", "images")])),
            "Backups/RestoreImages" => Permissions(|_| {
                Ok(vec![of_minipod_group("get", "clusterbackups"), of_minipod_group("create", "images")])
            }),
            // A new pod makes its node send the same request to the registry, with the same credentials.
            "Images/ResolveTag" => Permissions(|bytes| {
                Ok(vec![of_pod("create", "", ResolveTagRequest::decode(bytes)?.namespace, String::new())])
            }),
            "Images/GetConfig" => Permissions(|bytes| {
                let request = ImageConfigRequest::decode(bytes)?;
                Ok(vec![of_pod("create", "", request.namespace, String::new())])
            }),
            "Images/List" | "Images/ListUsers" => Permissions(|_| Ok(vec![of_minipod_group("list", "images")])),
            "Images/Save" => Permissions(|_| Ok(vec![of_minipod_group("get", "images")])),
            "Images/Prune" | "Images/Remove" | "Images/RemoveUnusedTags" => {
                Permissions(|_| Ok(vec![of_minipod_group("delete", "images")]))
            }
            // The response contains whole pods and nodes, so the caller also needs the permission to list them.
            "Inspections/Store" => Permissions(|_| {
                Ok(vec![
                    of_minipod_group("get", "inspections"),
                    Permission::new("list", "", "pods"),
                    Permission::new("list", "", "nodes"),
                ])
            }),
            "Inspections/Members" | "Inspections/Node" => {
                Permissions(|_| Ok(vec![of_minipod_group("get", "inspections")]))
            }
            "Inspections/ListScrubServers" => Permissions(|_| Ok(vec![of_minipod_group("get", "scrubs")])),
            "Inspections/Scrub" => Permissions(|bytes| {
                let is_read = ScrubRequest::decode(bytes)?.action() == scrub_request::Action::Status;
                Ok(vec![of_minipod_group(if is_read { "get" } else { "update" }, "scrubs")])
            }),
            "Upgrades/ListServers" | "ClusterLevels/Get" => {
                Permissions(|_| Ok(vec![of_minipod_group("get", "upgrades")]))
            }
            "Upgrades/Call" => Permissions(|bytes| {
                let is_read = matches!(MachineRequest::decode(bytes)?.action, Some(machine_request::Action::Status(_)));
                Ok(vec![of_minipod_group(if is_read { "get" } else { "update" }, "upgrades")])
            }),
            "ClusterLevels/Raise" => Permissions(|_| Ok(vec![of_minipod_group("update", "upgrades")])),
            // The service omits the names of pods unless the caller may list them.
            "Network/ListOpenPorts" => {
                Permissions(|_| Ok(vec![Permission::new("list", "", "nodes"), Permission::new("list", "", "services")]))
            }
            "Network/GetEncryptionStage" => Permissions(|_| Ok(vec![of_minipod_group("get", "networks")])),
            "Network/SetEncryptionStage" => Permissions(|_| Ok(vec![of_minipod_group("update", "networks")])),
            "StoreAdmin/Reopen" => Permissions(|_| Ok(vec![of_minipod_group("update", "stores")])),
            "Stores/Status" => Permissions(|_| Ok(vec![of_minipod_group("get", "stores")])),
            // The verb is not `get`, because these responses include Secrets.
            "StoreAdmin/Snapshot" | "StoreAdmin/ListSetAside" => {
                Permissions(|_| Ok(vec![of_minipod_group("create", "stores")]))
            }
            "StoreAdmin/AddMember" | "StoreAdmin/RemoveMember" | "StoreAdmin/DiscardSetAside" => {
                Permissions(|_| Ok(vec![of_minipod_group("update", "stores")]))
            }

            "Identities/WhoAmI" | "Identities/CanI" => Authentication,
            "Identities/Renew" => AccessRequirement::Certificate,
            // The service checks the join token in the message.
            "Identities/Join" => AccessRequirement::Nothing,
            "Identities/CreateToken" => Permissions(|bytes| {
                let CreateTokenRequest { namespace, name, .. } = CreateTokenRequest::decode(bytes)?;
                Ok(vec![of_kind("create", Kind::ServiceAccount.name(), "token", namespace, name)])
            }),
            "Identities/PodToken" => Node(|bytes| Ok(PodTokenRequest::decode(bytes)?.node)),
            "Identities/ReviewToken" => Permissions(|_| Ok(vec![Review::Token.permission()])),
            "Identities/CreateJoinToken" => Permissions(join_token),
            "Identities/ListJoinTokens" => Permissions(|_| Ok(vec![of_minipod_group("list", "jointokens")])),
            "Identities/DeleteJoinToken" => Permissions(|_| Ok(vec![of_minipod_group("delete", "jointokens")])),

            "Nodes/Register" => Node(|bytes| {
                let node = RegisterRequest::decode(bytes)?.node.unwrap_or_default();
                Ok(node.metadata.map(|meta| meta.name).unwrap_or_default())
            }),
            "Nodes/Session" => Node(|bytes| {
                Ok(match AgentMessage::decode(bytes)?.message {
                    Some(agent_message::Message::Hello(hello)) => hello.node,
                    _ => String::new(),
                })
            }),
            "Nodes/Tunnel" => AnyNode,
            "NodePages/Review" => Node(|bytes| Ok(ReviewPageRequest::decode(bytes)?.node)),
            "ClusterKeys/Rotate" => Permissions(|_| Ok(vec![of_minipod_group("update", "clusterkeys")])),
            // These calls return the CA's private key. The verb is not `get`, so that a role that may read everything
            // does not allow them. API servers need the permission too: the secret in their requests is no proof,
            // because every datastore backup contains it.
            "ClusterKeys/Export" | "KeyPeers/SharedFiles" => {
                Permissions(|_| Ok(vec![of_minipod_group("export", "clusterkeys")]))
            }
            "Relays/Relay" | "RoutingPeers/Poll" | "KeyPeers/KeyState" | "StorePeers/Status" | "StorePeers/Hash"
            | "ScrubPeers/Scrub" | "UpgradePeers/Call" => ApiServer,
            _ => return None,
        });
    }

    if let Some(review) = Review::at(path) {
        return Some(AccessRequirement::Review(review));
    }

    // Any authenticated user may read the issuer and the keys of service account tokens, the health of this server, and
    // the definition of its API.
    if [public_endpoints::ISSUER, public_endpoints::KEYS].contains(&public_endpoints::without_final_slash(path)) {
        return Some(Authentication);
    }
    ["/grpc.health.v1.Health/", "/grpc.reflection."]
        .iter()
        .any(|prefix| path.starts_with(prefix))
        .then_some(Authentication)
}

/// The permission that a Kubernetes HTTP API call needs. It is the same as for the equivalent gRPC call.
#[must_use]
pub fn of_call(call: &ResourceRequest) -> Permission {
    let ResourceRequest { verb, subresource, .. } = *call;
    let namespace = call.namespace.clone();
    let name = call.name.clone();

    // The metrics for `kubectl top` need the same permissions as the pods or nodes that they describe.
    let measured =
        if call.group() == METRICS { Kind::ALL.into_iter().find(|kind| kind.plural() == call.resource) } else { None };
    match (call.kind(), measured) {
        (Some(kind), _) if matches!(verb, "list" | "watch") => {
            selected(verb, kind.name(), namespace, &call.field_selector())
        }
        (Some(kind), _) | (_, Some(kind)) => of_kind(verb, kind.name(), subresource, namespace, name),
        (None, None) => {
            let can_select = name.is_empty() && matches!(verb, "list" | "watch");
            let name = if can_select { selected_name(&call.field_selector()).unwrap_or_default() } else { name };
            Permission { subresource, namespace, name, ..Permission::new(verb, call.group(), &call.resource) }
        }
    }
}

/// The one name that a field selector allows, for a kind whose other selectable fields are not known here.
fn selected_name(fields: &str) -> Option<String> {
    let name_in = |text: &str| FieldSelector::parse(Kind::Custom, text).ok()?.exact("metadata.name").map(str::to_owned);
    // After a backslash, a comma is part of a value.
    if fields.contains('\\') { name_in(fields) } else { fields.split(',').find_map(name_in) }
}

/// The permissions to create a join token. A token lets its holder authenticate as a scheduler or an API server, so the
/// creator must already have that power. For an API server this means every permission, because it gets the CA's key.
fn join_token(bytes: &[u8]) -> Result<Vec<Permission>, DecodeError> {
    let of_daemon = match Daemon::parse(&CreateJoinTokenRequest::decode(bytes)?.daemon) {
        Some(Daemon::ApiServer | Daemon::Machine) => Some(Permission::new("*", "*", "*")),
        Some(Daemon::Scheduler) => {
            Some(Permission { name: SCHEDULER.to_owned(), ..Permission::new("impersonate", "", "users") })
        }
        Some(Daemon::Node) | None => None,
    };
    Ok([of_minipod_group("create", "jointokens")].into_iter().chain(of_daemon).collect())
}

/// The permission for a list or a watch. A field selector can narrow it to one name, or to the pods of one node.
fn selected(verb: &'static str, kind: &str, namespace: String, fields: &str) -> Permission {
    let selector = Kind::from_name(kind).and_then(|kind| FieldSelector::parse(kind, fields).ok());
    let exact = |field| selector.as_ref().and_then(|selector| selector.exact(field)).unwrap_or_default().to_owned();
    let pods_of_node = if kind == Kind::Pod.name() { exact("spec.nodeName") } else { String::new() };
    Permission { pods_of_node, ..of_kind(verb, kind, "", namespace, exact("metadata.name")) }
}

fn updated(bytes: &[u8], subresource: &'static str) -> Result<Vec<Permission>, DecodeError> {
    Ok(of_objects("update", subresource, UpdateRequest::decode(bytes)?.object.iter()))
}

/// The permissions for a request that contains objects: one for each kind, namespace and name. The permission to create
/// an object has no name, as in Kubernetes, where a role cannot limit creation to certain names.
fn of_objects<'a>(
    verb: &'static str,
    subresource: &'static str,
    objects: impl Iterator<Item = &'a Object>,
) -> Vec<Permission> {
    let mut permissions: Vec<Permission> = objects.map(|object| of_object(verb, subresource, object)).collect();
    permissions.sort();
    permissions.dedup();
    permissions
}

pub(super) fn of_object(verb: &'static str, subresource: &'static str, object: &Object) -> Permission {
    let name = if verb == "create" { String::new() } else { object.meta().name.clone() };
    of_kind(verb, object.kind_of().map_or("", Kind::name), subresource, or_default(&object.meta().namespace), name)
}

/// The namespace in which an object will be stored.
fn or_default(namespace: &str) -> String {
    if namespace.is_empty() { defaults::NAMESPACE } else { namespace }.to_owned()
}

fn of_kind(verb: &'static str, kind: &str, subresource: &'static str, namespace: String, name: String) -> Permission {
    let known = Kind::from_name(kind);
    let namespace = match known {
        // As in Kubernetes, a role in a namespace can grant the permission to read that Namespace object.
        Some(Kind::Namespace) if verb == "get" => name.clone(),
        Some(kind) if kind.namespaced() => namespace,
        // A role in a namespace grants nothing for cluster-scoped objects, even if the request specifies a namespace.
        _ => String::new(),
    };

    // The service refuses an unknown kind.
    let (group, resource) = known.map_or(("", kind), |kind| (kind.group(), kind.plural()));
    Permission { subresource, namespace, name, ..Permission::new(verb, group, resource) }
}

/// The permission to read an Ingress, or a Gateway API object of this kind.
fn of_route(kind: &str, namespace: String, name: String) -> Permission {
    match gateway_api::ApiKind::parse(kind) {
        Some(kind) => Permission { namespace, name, ..Permission::new("get", gateway_api::GROUP, kind.plural()) },
        // The service refuses an unknown kind.
        None => of_kind("get", Kind::Ingress.name(), "", namespace, name),
    }
}

fn of_pod(verb: &'static str, subresource: &'static str, namespace: String, name: String) -> Permission {
    of_kind(verb, Kind::Pod.name(), subresource, namespace, name)
}

/// A permission for a resource of minipod's own API group, in all namespaces.
fn of_minipod_group(verb: &'static str, resource: &str) -> Permission {
    Permission::new(verb, MINIPOD_GROUP, resource)
}

/// The deleted volumes of a namespace need the permission for its PVCs. Without a namespace, all volume data is meant.
fn of_volume_data(verb: &'static str, namespace: String) -> Permission {
    if namespace.is_empty() {
        return of_minipod_group(verb, "volumedirectories");
    }
    of_kind(verb, Kind::PersistentVolumeClaim.name(), "", namespace, String::new())
}

/// A load that is limited to some repositories needs only their permissions. The service enforces that limit.
fn of_image_load(bytes: &[u8]) -> Result<Vec<Permission>, DecodeError> {
    Ok(match ClusterImageLoadRequest::decode(bytes)?.message {
        Some(cluster_image_load_request::Message::Start(start)) if !start.repositories.is_empty() => {
            distinct(start.repositories.into_iter(), |name| Permission {
                name,
                ..of_minipod_group("create", "imagerepositories")
            })
        }
        _ => vec![of_minipod_group("create", "images")],
    })
}

/// The permission for a call about backups. The cluster's backup repository is a separate resource, because a role for
/// all namespaces must not give access to the datastore and the keys.
fn of_backup(bytes: &[u8], verb: &'static str, resource: &str) -> Result<Vec<Permission>, DecodeError> {
    let BackupName { namespace, name, .. } = BackupName::decode(bytes)?;
    let scope = if namespace.is_empty() { "cluster" } else { "" };
    Ok(vec![Permission { namespace, name, ..of_minipod_group(verb, &format!("{scope}{resource}")) }])
}

/// The permission for all backups of a repository. A role for one backup is not enough, whatever name the request has.
fn of_repository(verb: &'static str, repository: BackupName) -> Vec<Permission> {
    let resource = if repository.namespace.is_empty() { "clusterbackups" } else { "backups" };
    vec![Permission { namespace: repository.namespace, ..of_minipod_group(verb, resource) }]
}

/// One permission for each distinct namespace. If `namespaces` is empty, the result is the permission in all
/// namespaces.
fn distinct(namespaces: impl Iterator<Item = String>, permission: impl Fn(String) -> Permission) -> Vec<Permission> {
    let mut namespaces: Vec<String> = namespaces.collect();
    if namespaces.is_empty() {
        namespaces.push(String::new());
    }
    namespaces.sort();
    namespaces.dedup();
    namespaces.into_iter().map(permission).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost_types::FileDescriptorSet;

    #[test]
    fn every_call_of_the_api_is_in_the_table() {
        let files = FileDescriptorSet::decode(minipod_proto::FILE_DESCRIPTOR_SET).expect("the API's definition");
        let mut missing = Vec::new();
        let mut calls = 0;
        for file in files.file {
            for service in file.service {
                for method in &service.method {
                    calls += 1;
                    let path =
                        format!("/{}.{}/{}", file.package.as_deref().unwrap_or(""), service.name(), method.name());

                    // The tunnel and relay services check their callers themselves.
                    if (method.client_streaming() || method.server_streaming())
                        && matches!(requirement_of(&path), Some(AccessRequirement::Permissions(_)))
                    {
                        assert!(is_long_running(&path), "{path} must end when its caller loses the right");
                    }

                    if requirement_of(&path).is_none() {
                        missing.push(path);
                    }
                }
            }
        }

        assert!(calls > 30, "{calls}");
        assert!(missing.is_empty(), "say in table.rs which rights these calls need: {missing:#?}");
        assert!(requirement_of("/minipod.v1.Objects/Format").is_none() && requirement_of("/other").is_none());
    }

    #[test]
    fn permissions_are_read_from_the_first_message() {
        let read = |path: &str, message: Vec<u8>| match requirement_of(path) {
            Some(AccessRequirement::Permissions(read)) => {
                read(&message).expect("a message").iter().map(shown).collect::<Vec<_>>()
            }
            _ => panic!("{path} needs no permissions"),
        };

        let object = |kind, namespace: &str, name: &str| {
            let mut object = Object::empty(kind);
            let meta = object.meta_mut().expect("metadata");
            (meta.namespace, meta.name) = (namespace.to_owned(), name.to_owned());
            object
        };
        let many = CreateManyRequest {
            objects: vec![object(Kind::Pod, "b", "1"), object(Kind::Pod, "a", "2"), object(Kind::Pod, "b", "3")],
            dry_run: false,
        };
        assert_eq!(
            read("/minipod.v1.Objects/CreateMany", many.encode_to_vec()),
            ["create pods in a", "create pods in b"]
        );

        let list = ListRequest { kind: "PodDisruptionBudget".into(), ..ListRequest::default() };
        assert_eq!(read("/minipod.v1.Objects/List", list.encode_to_vec()), ["list policy/poddisruptionbudgets in "]);
        let update = UpdateRequest { object: Some(object(Kind::Node, "", "n")), dry_run: false };
        assert_eq!(read("/minipod.v1.Objects/UpdateStatus", update.encode_to_vec()), ["update nodes/status in  n"]);

        let logs = LogsRequest { namespace: "a".into(), pod: "p".into(), ..LogsRequest::default() };
        assert_eq!(read("/minipod.v1.PodAccess/Logs", logs.encode_to_vec()), ["get pods/log in a p"]);
        let backup = BackupName { namespace: "a".into(), name: "one".into(), ..BackupName::default() };
        assert_eq!(read("/minipod.v1.Backups/Prune", backup.encode_to_vec()), ["delete minipod.dev/backups in a"]);
        assert_eq!(read("/minipod.v1.Backups/Verify", Vec::new()), ["delete minipod.dev/clusterbackups in "]);
    }

    #[test]
    fn a_selector_for_one_name_needs_only_the_permission_for_that_name() {
        let things = "/apis/example.com/v1/namespaces/a/things?";
        let events = "/apis/events.k8s.io/v1/namespaces/a/events?";
        for (method, path, fields, wanted) in [
            ("GET", "/api/v1/namespaces/a/secrets?", "metadata.name=x", "list secrets in a x"),
            ("GET", things, "metadata.name%3Dx", "list example.com/things in a x"),
            ("GET", "/apis/example.com/v1/things?watch=1&", "metadata.name==x", "watch example.com/things in  x"),
            ("GET", things, "spec.color=red,metadata.name=x", "list example.com/things in a x"),
            ("GET", things, "metadata.name=x%5C,y", "list example.com/things in a x,y"),
            ("GET", events, "metadata.name=x", "list events.k8s.io/events in a x"),
            // These select more than the object x, or another one.
            ("GET", things, "metadata.name!=x", "list example.com/things in a"),
            ("GET", things, "spec.color=x", "list example.com/things in a"),
            ("GET", things, "spec.color!=r%5C,metadata.name=x", "list example.com/things in a"),
            ("GET", "/apis/example.com/v1/things/y?", "metadata.name=x", "get example.com/things in  y"),
            ("GET", "/apis/example.com/v1/watch/things/y?", "metadata.name=x", "watch example.com/things in  y"),
            ("DELETE", things, "metadata.name=x", "deletecollection example.com/things in a"),
        ] {
            let uri = format!("{path}fieldSelector={fields}");
            let call = ResourceRequest::parse(&method.parse().expect("a method"), &uri.parse().expect("a URI"))
                .expect("a call");
            assert_eq!(shown(&of_call(&call)), wanted, "{method} {uri}");
        }
    }

    fn shown(permission: &Permission) -> String {
        let slash = |before: &str, after: &str| match (before, after) {
            ("", only) | (only, "") => only.to_owned(),
            (before, after) => format!("{before}/{after}"),
        };
        let resource = slash(&permission.group, &slash(&permission.resource, permission.subresource));
        let name = if permission.name.is_empty() { String::new() } else { format!(" {}", permission.name) };
        format!("{} {resource} in {}{name}", permission.verb, permission.namespace)
    }
}
