//! Tests that a node's resource ledger (the record of its capacity and usage) stays correct when an API server has
//! missed a change.

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::{Storage, keys, ledger::Ledger};
use minipod_apiserver_write::registry::{Registry, UpdateDecision, decode_ledger};
use minipod_component_base::metrics;
use minipod_proto::{
    Kind,
    v1::{Node, NodeCondition, Object},
};

use crate::support::{Cluster, config, node, register};

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_an_outdated_ledger_takes_back_the_change_of_another() {
    let Cluster { etcd, server } = Cluster::start().await;
    let well = node("n", "2", "1Gi", "10");
    register(&server, well.clone()).await;
    server.stop().await;
    let storage = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("connected");
    // Nothing feeds these caches, so each server knows only its own writes of the ledger.
    let [behind, other] = [(); 2].map(|()| {
        let metrics = metrics::Registry::default();
        Registry::new(storage.clone(), Cache::new(config(&etcd).limits, &metrics), &metrics)
    });
    let write = async |registry: &Registry, node: &Node| {
        let put = |_: &Object| Ok(UpdateDecision::Put(Box::new(node.clone().into())));
        registry.modify_without_admission(Kind::Node, "n", put).await.expect("written");
        let stored = storage.get(keys::ledger("n")).await.expect("read").0.expect("a ledger");
        assert_eq!(decode_ledger("n", &stored).expect("decoded"), Ledger::of_node(node).expect("valid"));
    };

    let mut silent = well.clone();
    let mut cordoned = well.clone();
    let unknown = NodeCondition { r#type: "Ready".into(), status: "Unknown".into(), ..NodeCondition::default() };
    silent.status.get_or_insert_default().conditions = vec![unknown];
    cordoned.spec.get_or_insert_default().unschedulable = true;
    for changed in [silent, cordoned, node("n", "1", "1Gi", "10")] {
        for (registry, node) in [(&behind, &changed), (&behind, &well), (&other, &changed), (&behind, &well)] {
            write(registry, node).await;
        }
    }
}
