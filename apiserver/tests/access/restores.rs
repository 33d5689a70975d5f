//! Tests which credentials still work after a restore of the datastore.

use minipod_apiserver_storage::{KeyWrite, Storage};
use minipod_client::{Client, daemon};
use minipod_identity::user::{NODES, SCHEDULER};
use minipod_proto::v1::{CreateTokenRequest, RegisterRequest, Secret};
use minipod_store::admin::RESTORED_KEY;

use super::{credentials::token_secret, refused};
use crate::{
    identity::SecureCluster,
    support::{eventually, node},
};

/// Leaves the marker of a restore. The API server notices it when a node registers.
async fn restore(secure: &SecureCluster) {
    let storage = Storage::connect(&[secure.cluster.etcd.address()], &Default::default(), 128).expect("the datastore");
    storage.put(vec![KeyWrite::Put(RESTORED_KEY.into(), b"true".into())]).await.expect("written");

    let request = RegisterRequest { node: Some(node("a", "1", "1Gi", "10")), ..RegisterRequest::default() };
    secure.cluster.server.nodes().await.register(request).await.expect("registered");
}

/// Waits until the Secret `lasting` has another token than `former`.
async fn token_in_secret(admin: &Client, former: &str) -> String {
    eventually("a token in the Secret", || async {
        let secret: Secret = admin.get("default", "lasting").await.map_err(|error| error.to_string())?;
        let token = String::from_utf8_lossy(secret.data.get("token").ok_or("no token")?).into_owned();
        if token == former { Err("the former token".to_owned()) } else { Ok(token) }
    })
    .await
}

#[tokio::test]
async fn a_restore_ends_tokens_and_refuses_users_until_the_cluster_is_reopened() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    secure.cluster.server.until_default_namespace().await;
    let mut expiring = secure.account("anna").await;
    secure.add(token_secret("lasting", "anna", "")).await;
    let mut lasting = token_in_secret(&admin, "").await;

    for _ in 0..2 {
        let join_token = secure.join_token("node", 1).await;
        restore(&secure).await;
        let reissued = token_in_secret(&admin, &lasting).await;

        refused(secure.client("bob", "").who_am_i().await, "minictl store reopen");
        for (name, group) in [("system:node:a", NODES), (SCHEDULER, "")] {
            secure.client(name, group).who_am_i().await.expect(name);
        }
        assert!(admin.reopen_cluster().await.expect("reopened"));
        assert!(!admin.reopen_cluster().await.expect("open already"));
        secure.client("bob", "").who_am_i().await.expect("a user of the reopened cluster");

        for token in [&expiring, &lasting] {
            refused(secure.bearer(token).who_am_i().await, "was restored");
        }
        assert!(daemon::examine(&join_token).await.is_err(), "the join token has survived");

        let request = CreateTokenRequest { namespace: "default".into(), name: "anna".into(), ..Default::default() };
        expiring = admin.create_token(&request).await.expect("a token").token;
        lasting = reissued;
        for token in [&expiring, &lasting] {
            secure.bearer(token).who_am_i().await.expect("a token from after the restore");
        }
    }
}
