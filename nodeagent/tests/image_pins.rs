//! Tests the queries that resolve and pull an image before a rollout, and pods whose images are pinned to exact
//! content.

use std::collections::BTreeMap;

use minipod_cluster_images::{ImageFailureKind, ImageQuery, ImageWork, ImageWorkResponse};
use minipod_nodeagent::image::{ImageStore, LoadOptions, StoreOptions};
use minipod_proto::image_pins::{ImagePin, ImagePins};
use minipod_proto::v1::{Pod, PodStatus};
use minipod_proto::volume_work::{Password, WantedImage};

use crate::support::fake_registry::{self, FakeRegistry, Reply, digest};
use crate::support::registry::Registry;
use crate::support::*;

fn wanted(reference: &str, policy: &str) -> WantedImage {
    WantedImage { reference: reference.into(), policy: policy.into(), secrets: Vec::new() }
}

async fn ask(node: &Node, query: ImageQuery) -> Result<ImagePin, ImageFailureKind> {
    let mut tunnel = node.api.open("", ImageWork::Query(query).to_request()).await;
    loop {
        let frame = tunnel.next().await.expect("a response");
        if let Some(ImageWorkResponse::Queried(result)) = ImageWorkResponse::in_frame(frame) {
            return result.map_err(|failure| failure.kind);
        }
    }
}

fn pinned_pod(uid: &str, image: &str, policy: &str, pin: Option<&ImagePin>) -> Pod {
    let mut pod = scripts(uid, "Always", 0, &[("a:app", "sleep 1000")]);
    let app = &mut pod.spec_mut().containers[0];
    app.image = image.into();
    app.image_pull_policy = policy.into();

    let pins = ImagePins(pin.map(|pin| (image.to_owned(), pin.clone())).into_iter().collect());
    pins.annotate(pod.metadata.get_or_insert_default());
    pod
}

async fn image_id(node: &Node, uid: &str) -> String {
    container(&node.wait_running(uid).await, "app").image_id.clone()
}

async fn assert_waits_with(node: &Node, uid: &str, text: &str) {
    let has_message = |status: &PodStatus| {
        let waiting = status.container_statuses.first().and_then(|app| app.state.clone()?.waiting);
        waiting.is_some_and(|waiting| waiting.message.contains(text))
    };
    node.wait(uid, text, has_message).await;
}

async fn remove_pods(node: &Node, uids: &[&str]) {
    for uid in uids {
        node.api.delete(uid, 0).await;
    }
    for uid in uids {
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    }
}

#[test]
fn queries_report_typed_causes_and_obey_rate_limits() {
    on_a_node(|| async {
        let (mut replies, manifest, _) = fake_registry::image(b"hello");
        for (tag, reply) in [
            ("1", Reply::GetOnly(manifest.clone(), "405 Method Not Allowed")),
            ("private", Reply::Unauthorized("Basic realm=\"test\"".into())),
            ("broken", Reply::Status("400 Bad Request", Vec::new())),
            ("busy", Reply::Status("429 Too Many Requests\r\nRetry-After: 900", Vec::new())),
        ] {
            replies.insert(format!("/v2/a/b/manifests/{tag}"), reply);
        }
        let registry = FakeRegistry::start(replies);
        let tagged = |tag: &str| wanted(&format!("{}/a/b:{tag}", registry.host), "Always");
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-http={}", registry.host));
        node.start(&[]);

        let pin = ask(&node, ImageQuery::Resolve(tagged("1"))).await.expect("a digest");
        assert_eq!(pin, ImagePin::of_digest(digest(&manifest).as_str()));
        assert_eq!(registry.requests(), 2, "HEAD, then GET, and no blob");
        let provided = ask(&node, ImageQuery::Provide(tagged("1"), None)).await.expect("pulled");
        assert!(provided.is_same_content(&pin) && provided.ids.len() == 1, "{provided:?}");

        for (tag, kind) in [
            ("typo", ImageFailureKind::NotFound),
            ("no tag", ImageFailureKind::Invalid),
            ("private", ImageFailureKind::AccessDenied),
            ("broken", ImageFailureKind::Unavailable),
            ("busy", ImageFailureKind::RateLimited { retry_after_s: 900 }),
        ] {
            assert_eq!(ask(&node, ImageQuery::Resolve(tagged(tag))).await, Err(kind), "{tag}");
        }

        // The limit covers the whole registry, but not what the node already has.
        let requests = registry.requests();
        let absent = ImagePin::of_digest(digest(b"absent").as_str());
        for query in [ImageQuery::Resolve(tagged("1")), ImageQuery::Provide(tagged("1"), Some(absent))] {
            let result = ask(&node, query).await;
            assert!(matches!(result, Err(ImageFailureKind::RateLimited { retry_after_s: 1..=900 })), "{result:?}");
        }
        assert_eq!(ask(&node, ImageQuery::Provide(tagged("1"), Some(pin))).await, Ok(provided));
        assert_eq!(registry.requests(), requests);
    });
}

#[test]
fn a_running_pod_keeps_its_pinned_image_when_the_tag_moves_and_the_registry_is_down() {
    on_a_node(|| async {
        let registry = Registry::start();
        let image = format!("{}/app:1", registry.host);
        registry.push(&images()[0], "app:1");
        let node = Node::with_agent().await;
        node.api.put(pinned_pod("uid-old", &image, "Always", None)).await;
        let old = image_id(&node, "uid-old").await;
        let pid = node.pid("uid-old", "app");
        let pin = ImagePin::of_image_id(&old, "").expect("a pin");
        node.api.put(pinned_pod("uid-old", &image, "Always", Some(&pin))).await;

        // A pull ahead leaves the node's tag as it is. A pod without a pin moves it.
        registry.push(&images()[1], "app:1");
        let new = ask(&node, ImageQuery::Provide(wanted(&image, "Always"), None)).await.expect("pulled");
        let tagged = ask(&node, ImageQuery::Resolve(wanted(&image, "IfNotPresent"))).await.expect("present");
        assert!(tagged.is_same_content(&pin) && new.contradicts(&pin), "{tagged:?} {new:?}");
        node.api.put(pinned_pod("uid-new", &image, "Always", None)).await;
        assert!(image_id(&node, "uid-new").await.ends_with(&new.digest));

        drop(registry);
        assert_eq!(node.pid("uid-old", "app"), pid, "the pin has restarted nothing");
        kill_9(pid);
        let has_restarted = |status: &PodStatus| container(status, "app").restart_count == 1;
        node.wait("uid-old", "a restart", has_restarted).await;
        assert_eq!(image_id(&node, "uid-old").await, old);
        remove_pods(&node, &["uid-old", "uid-new"]).await;
    });
}

#[test]
fn a_pin_selects_only_what_was_loaded_under_the_pods_image_name() {
    on_a_node(|| async {
        let registry = FakeRegistry::start(BTreeMap::new());
        let tags = ["1", "2"].map(|tag| format!("{}/app:{tag}", registry.host));
        let mut node = Node::new().await;
        let options = StoreOptions { durable: false, ..StoreOptions::default() };
        let store = ImageStore::open(&node.data_dir(), options).expect("an image store");
        let mut ids = Vec::new();
        for (archive, tag) in [(0, 0), (1, 0), (1, 1)] {
            let options = LoadOptions { name: Some(tags[tag].clone()), ..LoadOptions::default() };
            ids.push(store.load(&images()[archive], &options).expect("loaded")[0].id.to_string());
        }
        drop(store);
        node.start(&[]);

        let newest = ask(&node, ImageQuery::Provide(wanted(&tags[0], "IfNotPresent"), None)).await.expect("present");
        assert_eq!(Vec::from_iter(newest.keys()), [ids[1].as_str()]);

        let pin = ImagePin::of_id("", &ids[0]);
        node.api.put(pinned_pod("uid-earlier", &tags[0], "IfNotPresent", Some(&pin))).await;
        node.api.put(pinned_pod("uid-other", &tags[1], "IfNotPresent", Some(&pin))).await;
        assert_eq!(image_id(&node, "uid-earlier").await, ids[0]);
        assert_waits_with(&node, "uid-other", "but the pod's revision has").await;
        assert_eq!(registry.requests(), 0);
        remove_pods(&node, &["uid-earlier", "uid-other"]).await;
    });
}

#[test]
fn a_pin_gives_no_access_to_a_private_image() {
    on_a_node(|| async {
        let registry = Registry::closed();
        let image = format!("{}/app:1", registry.host);
        registry.push_as(&images()[0], "app:1", &["--dest-creds=user:word"]);
        let node = Node::with_agent().await;

        let login = format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "word"}}}}}}"#, registry.host);
        let secrets = vec![BTreeMap::from([(".dockerconfigjson".to_owned(), Password(login))])];
        let anonymous = wanted(&image, "IfNotPresent");
        let authorized = WantedImage { secrets, ..anonymous.clone() };
        let pin = ask(&node, ImageQuery::Provide(authorized, None)).await.expect("pulled");
        let refused = ask(&node, ImageQuery::Provide(anonymous, Some(pin.clone()))).await;
        assert_eq!(refused, Err(ImageFailureKind::AccessDenied));

        for (uid, reference) in [("uid-tag", image.clone()), ("uid-digest", format!("{image}@{}", pin.digest))] {
            node.api.put(pinned_pod(uid, &reference, "IfNotPresent", Some(&pin))).await;
            assert_waits_with(&node, uid, "wants credentials").await;
        }
        remove_pods(&node, &["uid-tag", "uid-digest"]).await;
    });
}

#[test]
fn garbage_collection_spares_an_image_that_waits_for_its_pod() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.retain(|flag| !flag.starts_with("--image-gc"));
        let flags = ["--image-gc-high-threshold=1", "--image-gc-low-threshold=0", "--image-minimum-gc-age=0s"];
        node.flags.extend(flags.map(str::to_owned));
        node.flags.push("--housekeeping-interval-ms=100".to_owned());
        // Nothing is removed until the API server lists the images of workloads.
        node.api.name_images(None);
        node.start(&[]);

        let busybox = wanted("minipod.local/busybox", "Never");
        let pin = ask(&node, ImageQuery::Provide(busybox.clone(), None)).await.expect("present");
        let rounds = || node.agent_log().matches("the server does not tell").count();
        let before = rounds();
        node.api.wait_for("the next round", || (rounds() > before).then_some(()), || node.agent_log()).await;

        node.api.name_images(Some(&[]));
        let has_collected = || node.agent_log().contains("unused images are removed").then_some(());
        node.api.wait_for("a collection", has_collected, || node.agent_log()).await;
        assert_eq!(ask(&node, ImageQuery::Resolve(busybox)).await, Ok(pin));
    });
}
