//! Tests `down SERVICE` for services that share a pod.

use super::*;

const FILE: &str = "name: shop
services:
  db: {image: vpn}
  client: {image: client, network_mode: 'service:db', environment: {PASSWORD: '${PASSWORD}'}}
";

#[tokio::test(flavor = "multi_thread")]
async fn down_succeeds_only_if_the_named_service_is_gone() {
    let fake = fake().await;
    let dir = project(FILE);

    for words in ["down db", "down client db"] {
        start_db(&fake, &dir).await;
        assert!(has(&fake, Kind::Secret, "client-env"));

        let revision = fake.revision();
        fails_with(&compose(&fake, &dir, "down client").await, "shares the network of db");
        fails_with(&compose(&fake, &dir, "down clint").await, "there is no service");
        assert_eq!(fake.revision(), revision);

        ok(&compose(&fake, &dir, words).await);
        assert!(!has(&fake, Kind::Deployment, "db") && !has(&fake, Kind::Secret, "client-env"), "{words}");
    }
}
