//! Tests that emptying a namespace or CRD leaves alone those with similar names, and a recreated one with the same
//! name.

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::{KeyWrite, keys};
use minipod_apiserver_write::chain::WriteChain;
use minipod_proto::{
    Kind,
    v1::{ConfigMap, Document, Object, ObjectMeta},
};
use serde_json::json;

use super::delete_contents;
use minipod_apiserver_test_chain::TestChain;

/// Writes directly to the datastore, as another API server would.
async fn store(chain: &WriteChain, kind: Kind, key: &str, object: Object) -> Arc<CachedObject> {
    let write = KeyWrite::Put(keys::object(kind, key), object.encode_inner());
    chain.registry.storage.txn(Vec::new(), vec![write]).await.expect("the datastore answers");

    chain.registry.catch_up().await.expect("the datastore answers");
    chain.registry.cache.get(kind, key).expect("the cache has the object")
}

async fn store_parent(chain: &WriteChain, kind: Kind, name: &str, uid: &str) -> Arc<CachedObject> {
    let json = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": {"name": name, "uid": uid}});
    store(chain, kind, name, Object::from_json(kind, json).expect("an object")).await
}

/// The ConfigMap or the custom resource with this key.
fn child(kind: Kind, key: &str) -> Object {
    let mut parts = key.rsplit('/');
    let metadata = Some(ObjectMeta {
        name: parts.next().expect("a name").to_owned(),
        namespace: parts.next().expect("a namespace").to_owned(),
        uid: key.to_owned(),
        ..ObjectMeta::default()
    });

    if kind == Kind::ConfigMap {
        return ConfigMap { metadata, ..ConfigMap::default() }.into();
    }

    let api_version = format!("{}/v1", parts.next_back().expect("a group"));
    let mut document = Document { api_version, kind: "Db".to_owned(), metadata, ..Document::default() };
    document.set_content(json!({}));
    document.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn similar_names_and_successors_keep_their_objects() {
    let test = TestChain::start().await;
    let chain = &*test.chain;
    let cache = &chain.registry.cache;

    for (kind, name, child_kind, children) in [
        (Kind::Namespace, "shop", Kind::ConfigMap, ["shop/db", "shop-2/db", "other/shop"]),
        (Kind::CustomResourceDefinition, "dbs.a.io", Kind::Custom, ["a.io/dbs/n/x", "a.io/dbs2/n/x", "b.a.io/dbs/n/x"]),
    ] {
        let predecessor = store_parent(chain, kind, name, "first").await;
        let successor = store_parent(chain, kind, name, "second").await;
        for key in children {
            store(chain, child_kind, key, child(child_kind, key)).await;
        }

        delete_contents(chain, kind, &predecessor).await.expect("nothing to delete");
        assert_eq!(children.map(|key| cache.has(child_kind, key)), [true, true, true], "{kind}");

        delete_contents(chain, kind, &successor).await.expect("deleted");
        assert_eq!(children.map(|key| cache.has(child_kind, key)), [false, true, true], "{kind}");
    }
}
