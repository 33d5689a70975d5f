//! Tests that an API server migrates its datastore before its controllers see it. The steps have tests of their own in
//! apiserver/migrate.

use minipod_apiserver_storage::{KeyWrite, Storage, keys};
use minipod_proto::{
    Kind, Resource,
    v1::{
        DiscardSetAsideRequest, ListSetAsideRequest, Object, OwnerReference, Pod, store_admin_client::StoreAdminClient,
    },
};

use crate::support::*;

/// A pod as `kubectl get -o yaml` exports it from another cluster: its owner does not exist here.
fn exported(name: &str) -> Pod {
    let mut pod = pod(name, "1", "1Gi");
    pod.meta_mut().owner_references.push(OwnerReference {
        api_version: "apps/v1".into(),
        kind: "ReplicaSet".into(),
        name: "elsewhere".into(),
        uid: "u".into(),
        controller: Some(true),
        ..OwnerReference::default()
    });
    pod
}

/// Version 0.1.0 stored `ownerReferences` without effect.
#[tokio::test(flavor = "multi_thread")]
async fn the_garbage_collector_starts_after_the_migration() {
    let etcd = Etcd::start();
    let mut old = exported("old");
    old.meta_mut().uid = "old".into();
    let write = KeyWrite::Put(keys::object(Kind::Pod, "default/old"), Object::from(old).encode_inner());
    let storage = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore");
    storage.put(vec![write]).await.expect("written");

    // The first start migrates, and the second finds the format recorded.
    for name in ["new", "newer"] {
        let server = Server::start(config(&etcd)).await;
        server.until_default_namespace().await;
        create_pod(&server, exported(name)).await;
        until_deleted(&server, "Pod", "default", name).await;
        server.objects().await.get(get("Pod", "default", "old")).await.expect("the old pod stays");
        server.stop().await;
    }

    let server = Server::start(config(&etcd)).await;
    let mut admin = StoreAdminClient::new(server.channel().await);
    let entries = admin.list_set_aside(ListSetAsideRequest {}).await.expect("the list").into_inner().entries;
    let [entry] = &entries[..] else { panic!("{entries:?}") };
    assert_eq!((entry.kind.as_str(), entry.name.as_str()), ("Pod", "old"));

    admin.discard_set_aside(DiscardSetAsideRequest { id: entry.id.clone() }).await.expect("discarded");
    assert_eq!(admin.list_set_aside(ListSetAsideRequest {}).await.expect("the list").into_inner().entries, []);
}
