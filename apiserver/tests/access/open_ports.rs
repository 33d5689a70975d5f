//! Tests who learns what about the cluster's open ports: users with different roles, and holders of a join token.

use minipod_client::daemon;
use minipod_identity::user::MASTERS;
use minipod_proto::{
    Kind, manifest,
    v1::{
        DeleteJoinTokenRequest, JoiningMachine, ListOpenPortsRequest, NodeAddress, Object, OpenPort,
        identities_client::IdentitiesClient, network_client::NetworkClient,
    },
};
use tonic::Code;

use crate::{
    identity::SecureCluster,
    support::{create, eventually, node, register},
};

const OBJECTS: [(Kind, &str); 3] = [
    (
        Kind::Service,
        "{apiVersion: v1, kind: Service, metadata: {namespace: default, name: db}, \
          spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{port: 5432}]}}",
    ),
    (
        Kind::Pod,
        "{apiVersion: v1, kind: Pod, metadata: {namespace: default, name: game}, \
          spec: {nodeName: cloud, containers: [{name: c, image: i, ports: [{containerPort: 1, hostPort: 2000}]}]}}",
    ),
    (
        Kind::ClusterRoleBinding,
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: proxy}, \
          roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: 'system:node-proxier'}, \
          subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: proxy}]}",
    ),
];

/// The ports of Services and pods, as in `5432 default/db`.
fn of_objects(ports: &[OpenPort]) -> String {
    let ports = ports.iter().filter(|port| !port.owner_kind.is_empty());
    ports.map(|port| format!("{} {}", port.port, port.owner)).collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn open_ports_are_shown_to_readers_and_to_joining_nodes() {
    let secure = SecureCluster::start().await;
    let server = &secure.cluster.server;
    server.until_default_namespace().await;

    let mut cloud = node("cloud", "1", "1Gi", "10");
    cloud.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: "203.0.113.5".into() }];
    register(server, cloud).await;
    for (kind, yaml) in OBJECTS {
        let object = Object::from_json(kind, manifest::parse_value(yaml).expect(yaml)).expect(yaml);
        server.objects().await.create(create(object)).await.expect(yaml);
    }

    // The user `proxy` may not list pods.
    for (user, group, want) in
        [("admin", MASTERS, "2000 default/game, 5432 default/db"), ("proxy", "proxies", "2000 , 5432 default/db")]
    {
        let api = NetworkClient::new(secure.user(user, group));
        let has_ports = || async {
            let request = ListOpenPortsRequest { node: "cloud".into(), only_public: true };
            let list = api.clone().list_open_ports(request).await.map_err(|status| status.to_string())?;
            let found = of_objects(&list.into_inner().ports);
            if found == want { Ok(()) } else { Err(found) }
        };
        eventually(want, has_ports).await;
    }

    let unknown = ListOpenPortsRequest { node: "clod".into(), only_public: false };
    let refused =
        NetworkClient::new(secure.user("admin", MASTERS)).list_open_ports(unknown).await.expect_err("no such node");
    assert_eq!(refused.code(), Code::NotFound, "{refused}");

    for (role, want) in [
        ("node", Some("5432 default/db")),
        ("machine", Some("5432 default/db")),
        ("scheduler", None),
        ("apiserver", None),
    ] {
        let token = secure.join_token(role, 1).await;
        let preview = daemon::preview(&token, JoiningMachine::default()).await.expect(role);
        assert_eq!(preview.map(|preview| of_objects(&preview.ports)).as_deref(), want, "{role}");
    }

    let deleted = secure.join_token("node", 1).await;
    let request = DeleteJoinTokenRequest { id: deleted.bootstrap.id.clone() };
    IdentitiesClient::new(secure.user("admin", MASTERS)).delete_join_token(request).await.expect("deleted");
    daemon::preview(&deleted, JoiningMachine::default()).await.expect_err("an invalid token");
}
