//! Tests of the log tail that is stored for the pod that made a Deployment rollout fail, with a real etcd.

use minipod_apiserver_pki::keyring::{Key, SharedKeyring};
use minipod_apiserver_storage::{Encryption, KeyWrite, Storage};

use crate::support::{Etcd, Server, config, eventually};

const KEY: &str = "/minipod/lastlines/default/gone";
const LINES: &[u8] = b"the password hunter2 is wrong";

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_deleted_with_their_rollout_failure_and_encrypted_like_secrets() {
    let etcd = Etcd::start();
    let store = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore");
    // The rollout failure was cleared while no API server was running.
    store.put(vec![KeyWrite::Put(KEY.into(), LINES.to_vec())]).await.expect("written");
    assert_eq!(store.get_confidential(KEY).await.expect("read").as_deref(), Some(LINES));
    let server = Server::start(config(&etcd)).await;
    eventually("the end of the lines", || async {
        store.get(KEY).await.expect("read").0.map_or(Ok(()), |_| Err("they are there".to_owned()))
    })
    .await;
    server.stop().await;

    let key = Key::generate().expect("a key");
    store.put(vec![Encryption { key: Some(key.id), ..Encryption::default() }.write()]).await.expect("written");
    let keyed = store.clone().with_keys(SharedKeyring::new(key.into()));
    keyed.put_confidential(KEY, LINES.to_vec()).await.expect("written");
    assert_eq!(keyed.get_confidential(KEY).await.expect("read").as_deref(), Some(LINES));
    let raw = store.get(KEY).await.expect("read").0.expect("a value").value;
    assert!(!String::from_utf8_lossy(&raw).contains("hunter2"));
    assert_eq!(store.get_confidential(KEY).await.expect("read"), Some(Vec::new()));
}
