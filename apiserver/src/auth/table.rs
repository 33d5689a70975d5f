//! The rights that each call of the gRPC API needs, in the terms of Kubernetes: a verb and a resource.
//!
//! A call that is missing here is refused, and a test compares this table with the API's definition.

use minipod_proto::{
    Kind,
    v1::{
        AcceptNodeRequest, AgentMessage, BindBatchRequest, CopyFrame, CreateManyRequest, CreateRequest,
        CreateTokenRequest, DeleteRequest, EvictRequest, ExecFrame, ExplainRequest, GetRequest, ListRequest,
        LogsRequest, Object, PatchRequest, PodTokenRequest, PortFrame, PreemptRequest, RegisterRequest,
        ReportUnschedulableRequest, ResizeRequest, UpdateRequest, WatchRequest, agent_message, copy_frame, exec_frame,
        port_frame,
    },
};
use prost::{DecodeError, Message};

use super::plain_http;

/// A right: a verb for a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Right {
    /// The verb, such as `get`.
    pub verb: &'static str,
    /// The API group; empty for Kubernetes' core.
    pub group: String,
    /// The plural name, such as `pods`.
    pub resource: String,
    /// The part of the object, such as `log`; empty for the whole object.
    pub subresource: &'static str,
    /// The namespace; empty for all namespaces, and for resources without one.
    pub namespace: String,
    /// The object's name; empty if the call is not about one object.
    pub name: String,
}

/// What a call needs.
#[derive(Clone, Copy)]
pub enum Needs {
    /// Nothing. The service checks the caller.
    Nothing,
    /// Any login.
    Login,
    /// All rights that the function reads from the call's first message.
    Rights(fn(&[u8]) -> Result<Vec<Right>, DecodeError>),
    /// The certificate of the node that the function reads from the call's first message.
    Node(fn(&[u8]) -> Result<String, DecodeError>),
    /// The certificate of any node. The service checks that the call belongs to the node.
    AnyNode,
    /// The key of another API server, which the service checks.
    ApiServer,
}

/// minipod's own API group, for resources that Kubernetes does not have.
const OWN: &str = "minipod.dev";

/// What the call at this path needs; `None` if there is no such call.
#[must_use]
pub fn needs(path: &str) -> Option<Needs> {
    use Needs::{AnyNode, ApiServer, Login, Node, Rights};
    if let Some(call) = path.strip_prefix("/minipod.v1.") {
        return Some(match call {
            "Objects/Create" => Rights(|bytes| {
                let request = CreateRequest::decode(bytes)?;
                Ok(of_objects("create", "", request.object.iter()))
            }),
            "Objects/CreateMany" => Rights(|bytes| {
                let request = CreateManyRequest::decode(bytes)?;
                Ok(of_objects("create", "", request.objects.iter()))
            }),
            "Objects/Get" => Rights(|bytes| {
                let GetRequest { kind, namespace, name } = GetRequest::decode(bytes)?;
                Ok(vec![of_kind("get", &kind, "", namespace, name)])
            }),
            "Objects/List" => Rights(|bytes| {
                let request = ListRequest::decode(bytes)?;
                Ok(vec![of_kind("list", &request.kind, "", request.namespace, String::new())])
            }),
            "Objects/Watch" => Rights(|bytes| {
                let request = WatchRequest::decode(bytes)?;
                Ok(vec![of_kind("watch", &request.kind, "", request.namespace, String::new())])
            }),
            "Objects/Update" => Rights(|bytes| updated(bytes, "")),
            "Objects/UpdateStatus" => Rights(|bytes| updated(bytes, "status")),
            "Objects/UpdateEphemeralContainers" => Rights(|bytes| updated(bytes, "ephemeralcontainers")),
            "Objects/Patch" => Rights(|bytes| {
                let request = PatchRequest::decode(bytes)?;
                let part = if request.status { "status" } else { "" };
                Ok(vec![of_kind("patch", &request.kind, part, request.namespace, request.name)])
            }),
            "Objects/Resize" => Rights(|bytes| {
                let request = ResizeRequest::decode(bytes)?;
                Ok(vec![of_pod("patch", "resize", request.namespace, request.name)])
            }),
            "Objects/Delete" => Rights(|bytes| {
                let request = DeleteRequest::decode(bytes)?;
                Ok(vec![of_kind("delete", &request.kind, "", request.namespace, request.name)])
            }),
            "Objects/Evict" => Rights(|bytes| {
                let request = EvictRequest::decode(bytes)?;
                Ok(vec![of_pod("create", "eviction", request.namespace, request.pod)])
            }),

            "PodAccess/Logs" => Rights(|bytes| {
                let request = LogsRequest::decode(bytes)?;
                Ok(vec![of_pod("get", "log", request.namespace, request.pod)])
            }),
            "PodAccess/Exec" | "PodAccess/Attach" => Rights(|bytes| {
                Ok(vec![match ExecFrame::decode(bytes)?.frame {
                    Some(exec_frame::Frame::Start(start)) => of_pod("create", "exec", start.namespace, start.pod),
                    Some(exec_frame::Frame::Attach(start)) => of_pod("create", "attach", start.namespace, start.pod),
                    // The service refuses a stream that begins with another frame.
                    _ => of_pod("create", "exec", String::new(), String::new()),
                }])
            }),
            "PodAccess/PortForward" => Rights(|bytes| {
                let (namespace, pod) = match PortFrame::decode(bytes)?.frame {
                    Some(port_frame::Frame::Start(start)) => (start.namespace, start.pod),
                    _ => Default::default(),
                };
                Ok(vec![of_pod("create", "portforward", namespace, pod)])
            }),
            "PodAccess/Copy" => Rights(|bytes| {
                let (namespace, pod) = match CopyFrame::decode(bytes)?.frame {
                    Some(copy_frame::Frame::Start(start)) => (start.namespace, start.pod),
                    _ => Default::default(),
                };
                Ok(vec![of_pod("create", "copy", namespace, pod)])
            }),

            "Scheduling/BindBatch" => Rights(|bytes| {
                let request = BindBatchRequest::decode(bytes)?;
                Ok(distinct(request.items.into_iter().map(|item| item.namespace), |namespace| {
                    of_pod("create", "binding", namespace, String::new())
                }))
            }),
            "Scheduling/ReportUnschedulable" => Rights(|bytes| {
                let request = ReportUnschedulableRequest::decode(bytes)?;
                Ok(distinct(request.items.into_iter().map(|item| item.namespace), |namespace| {
                    of_pod("update", "status", namespace, String::new())
                }))
            }),
            "Scheduling/Preempt" => Rights(|bytes| {
                let request = PreemptRequest::decode(bytes)?;
                let mut rights = distinct(request.victims.into_iter().map(|victim| victim.namespace), |namespace| {
                    of_pod("delete", "", namespace, String::new())
                });
                rights.extend(distinct(request.nominees.into_iter().map(|nominee| nominee.namespace), |namespace| {
                    of_pod("update", "status", namespace, String::new())
                }));
                Ok(rights)
            }),
            "Explaining/Explain" => Rights(|bytes| {
                let ExplainRequest { namespace, pod } = ExplainRequest::decode(bytes)?;
                Ok(vec![Right { namespace, name: pod, ..own("get", "schedulings") }])
            }),
            "Explaining/Fit" => Rights(|_| Ok(vec![own("fit", "schedulings")])),
            "Explaining/Answer" => Rights(|_| Ok(vec![own("update", "schedulings")])),

            "NodeAccess/Accept" => Rights(|bytes| {
                let AcceptNodeRequest { node } = AcceptNodeRequest::decode(bytes)?;
                Ok(vec![Right { subresource: "accept", name: node, ..own("update", "nodes") }])
            }),
            "Images/Load" | "Images/Pull" => Rights(|_| Ok(vec![own("create", "images")])),
            "Images/List" => Rights(|_| Ok(vec![own("list", "images")])),
            "Images/Save" => Rights(|_| Ok(vec![own("get", "images")])),
            "Images/Prune" | "Images/Remove" => Rights(|_| Ok(vec![own("delete", "images")])),
            "Stores/Status" => Rights(|_| Ok(vec![own("get", "stores")])),
            // A snapshot has everything, Secrets too.
            "Stores/Snapshot" => Rights(|_| Ok(vec![own("create", "stores")])),
            "Stores/AddMember" | "Stores/RemoveMember" => Rights(|_| Ok(vec![own("update", "stores")])),

            "Identities/WhoAmI" | "Identities/CanI" | "Identities/Renew" => Login,
            // The token in the message is the login.
            "Identities/Join" => Needs::Nothing,
            "Identities/CreateToken" => Rights(|bytes| {
                let CreateTokenRequest { namespace, name, .. } = CreateTokenRequest::decode(bytes)?;
                Ok(vec![of_kind("create", Kind::ServiceAccount.name(), "token", namespace, name)])
            }),
            "Identities/PodToken" => Node(|bytes| Ok(PodTokenRequest::decode(bytes)?.node)),
            "Identities/ReviewToken" => Rights(|_| {
                let (group, resource) = ("authentication.k8s.io".to_owned(), "tokenreviews".to_owned());
                Ok(vec![Right { group, resource, ..own("create", "") }])
            }),
            "Identities/CreateJoinToken" => Rights(|_| Ok(vec![own("create", "jointokens")])),
            "Identities/ListJoinTokens" => Rights(|_| Ok(vec![own("list", "jointokens")])),
            "Identities/DeleteJoinToken" => Rights(|_| Ok(vec![own("delete", "jointokens")])),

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
            "ClusterKeys/Rotate" => Rights(|_| Ok(vec![own("update", "clusterkeys")])),
            // The verb is not `get`, so that a role that reads everything does not get the key of the CA. The key in
            // the request of an API server is not enough, because every snapshot of the store has it.
            "ClusterKeys/Export" | "Relays/SharedFiles" => Rights(|_| Ok(vec![own("export", "clusterkeys")])),
            "Relays/Relay" | "Relays/KeyState" | "StorePeers/Status" => ApiServer,
            _ => return None,
        });
    }
    // The health of this server, the definition of its API, and the key that checks the tokens of service accounts.
    if [plain_http::ISSUER, plain_http::KEYS].contains(&path) {
        return Some(Login);
    }
    ["/grpc.health.v1.Health/", "/grpc.reflection."].iter().any(|prefix| path.starts_with(prefix)).then_some(Login)
}

fn updated(bytes: &[u8], subresource: &'static str) -> Result<Vec<Right>, DecodeError> {
    Ok(of_objects("update", subresource, UpdateRequest::decode(bytes)?.object.iter()))
}

/// The rights for whole objects: one for each kind, namespace and name. New objects have no name here, as in Kubernetes,
/// where a role cannot allow the creation of a certain name.
fn of_objects<'a>(
    verb: &'static str,
    subresource: &'static str,
    objects: impl Iterator<Item = &'a Object>,
) -> Vec<Right> {
    let rights = objects.map(|object| {
        let kind = object.kind_of().map_or("", Kind::name);
        let name = if verb == "create" { String::new() } else { object.meta().name.clone() };
        // The registry writes an object without a namespace into this one.
        let is_default = object.meta().namespace.is_empty() && object.kind_of().is_some_and(Kind::namespaced);
        let namespace = if is_default { "default" } else { &object.meta().namespace };
        of_kind(verb, kind, subresource, namespace.to_owned(), name)
    });
    let mut rights: Vec<Right> = rights.collect();
    rights.sort();
    rights.dedup();
    rights
}

fn of_kind(verb: &'static str, kind: &str, subresource: &'static str, namespace: String, name: String) -> Right {
    // Of an unknown kind nobody but an administrator has a right. The service then refuses the kind.
    let (group, resource) = Kind::from_name(kind).map_or(("", kind), |kind| (kind.group(), kind.plural()));
    Right { verb, group: group.to_owned(), resource: resource.to_owned(), subresource, namespace, name }
}

fn of_pod(verb: &'static str, subresource: &'static str, namespace: String, name: String) -> Right {
    of_kind(verb, Kind::Pod.name(), subresource, namespace, name)
}

/// A right for a resource of minipod, in all namespaces.
fn own(verb: &'static str, resource: &str) -> Right {
    let (namespace, name) = Default::default();
    Right { verb, group: OWN.to_owned(), resource: resource.to_owned(), subresource: "", namespace, name }
}

/// One right for each different namespace.
fn distinct(namespaces: impl Iterator<Item = String>, right: impl Fn(String) -> Right) -> Vec<Right> {
    let mut namespaces: Vec<String> = namespaces.collect();
    namespaces.sort();
    namespaces.dedup();
    namespaces.into_iter().map(right).collect()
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
                    if needs(&path).is_none() {
                        missing.push(path);
                    }
                }
            }
        }
        assert!(calls > 30, "{calls}");
        assert!(missing.is_empty(), "say in table.rs which rights these calls need: {missing:#?}");
        assert!(needs("/minipod.v1.Objects/Format").is_none() && needs("/other").is_none());
    }

    #[test]
    fn rights_are_read_from_the_first_message() {
        let read = |path: &str, message: Vec<u8>| match needs(path) {
            Some(Needs::Rights(read)) => read(&message).expect("a message").iter().map(shown).collect::<Vec<_>>(),
            _ => panic!("{path} needs no rights"),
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
    }

    fn shown(right: &Right) -> String {
        let slash = |before: &str, after: &str| match (before, after) {
            ("", only) | (only, "") => only.to_owned(),
            (before, after) => format!("{before}/{after}"),
        };
        let resource = slash(&right.group, &slash(&right.resource, right.subresource));
        let name = if right.name.is_empty() { String::new() } else { format!(" {}", right.name) };
        format!("{} {resource} in {}{name}", right.verb, right.namespace)
    }
}
