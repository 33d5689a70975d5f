//! Tests the first `up` of a project that has neither markers nor records.

use minictl_core::commands::apply::LAST_APPLIED;
use minipod_proto::container_exits;

use super::*;

const FILE: &str = "name: shop\nservices: {db: {image: db, scale: 0, ports: ['81:80'], volumes: ['./rows:/rows']}}";

/// Stores the objects of `compose config`, without the pods' only annotation: their restart policies.
async fn started_earlier() -> (Fake, TempDir) {
    let fake = fake().await;
    let dir = project(FILE);

    for object in manifest::parse(ok(&compose(&fake, &dir, "config").await)).expect("objects") {
        let kind = object.kind_of().expect("a kind");
        let mut json = object.to_json();
        if let Some(Value::Object(metadata)) = json.pointer_mut("/spec/template/metadata") {
            metadata.remove("annotations");
        }

        json["metadata"]["annotations"][LAST_APPLIED] = json.to_string().into();
        fake.put(Object::from_json(kind, json).expect("an object"));
    }

    (fake, dir)
}

fn template(fake: &Fake) -> Value {
    deployment(fake, "db")["spec"]["template"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_service_keeps_its_pods_and_a_changed_one_its_directory() {
    let (fake, dir) = started_earlier().await;
    let before = template(&fake);
    assert_eq!(before["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], "dir-rows");

    for _run in 0..2 {
        ok(&compose(&fake, &dir, "up").await);
        assert_eq!(template(&fake), before);
    }

    file(dir.path(), "compose.yaml", &FILE.replace("scale: 0", "scale: 0, ulimits: {nofile: 99}"));
    for is_first in [true, false] {
        let ran = compose(&fake, &dir, "up").await;
        ok(&ran);
        assert_eq!(ran.stderr.contains("service db needs new pods once"), is_first, "{}", ran.stderr);
    }

    let after = template(&fake);
    assert!(after["metadata"]["annotations"][container_exits::ANNOTATION].is_string());
    assert_eq!(after["spec"]["volumes"], before["spec"]["volumes"]);
}
