//! Tests which PVC a volume gets after its `name` has changed.

use super::*;

const FILE: &str = "name: shop
services: {db: {image: db, scale: 0, volumes: ['data:/data']}}
volumes: {data: {name: 'rows-${STAGE}'}}
";
const ORIGIN: &str = "compose.minipod.dev/origin";

async fn in_stage(fake: &Fake, dir: &TempDir, stage: &str, words: &str) -> CommandOutput {
    file(dir.path(), ".env", &format!("STAGE={stage}\n"));
    compose(fake, dir, words).await
}

fn mounted_claim(fake: &Fake) -> String {
    let volume = deployment(fake, "db")["spec"]["template"]["spec"]["volumes"][0].take();
    volume["persistentVolumeClaim"]["claimName"].as_str().expect("a claim").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_name_has_its_own_data() {
    let fake = fake().await;
    let dir = project(FILE);
    ok(&in_stage(&fake, &dir, "live", "up").await);

    ok(&in_stage(&fake, &dir, "trial", "up").await);
    let trial = mounted_claim(&fake);
    assert_ne!(trial, "data");

    ok(&in_stage(&fake, &dir, "trial", "down --volumes").await);
    assert!(has(&fake, Kind::PersistentVolumeClaim, "data") && !has(&fake, Kind::PersistentVolumeClaim, &trial));

    ok(&in_stage(&fake, &dir, "live", "up").await);
    assert_eq!(mounted_claim(&fake), "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_has_not_changed_just_now_takes_no_data_away() {
    // What minictl 0.1.3 has recorded after the rename, and what a restore from another project leaves.
    for (kind, key, change) in [
        (Kind::Deployment, "shop/db", json!({"volumes": null})),
        (Kind::PersistentVolumeClaim, "shop/data", json!({"project": "original"})),
    ] {
        let fake = fake().await;
        let dir = project(FILE);
        ok(&in_stage(&fake, &dir, "live", "up").await);

        let mut object = fake.stored(kind, key).expect("an object");
        let text = object.meta_mut().and_then(|meta| meta.annotations.get_mut(ORIGIN)).expect("an origin");
        let mut origin: Value = serde_json::from_str(text).expect("JSON");
        json_patch::merge(&mut origin, &change);
        *text = origin.to_string();
        fake.put(object);

        let revision = fake.revision();
        fails_with(&in_stage(&fake, &dir, "trial", "up").await, "`{external: true, name: data}`");
        assert_eq!(fake.revision(), revision);

        file(dir.path(), "compose.yaml", &FILE.replace("name: 'rows-${STAGE}'", "external: true, name: data"));
        ok(&compose(&fake, &dir, "up").await);
        assert_eq!(mounted_claim(&fake), "data");
    }
}
