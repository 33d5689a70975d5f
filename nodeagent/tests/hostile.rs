//! Tests pods and images that try to harm the node. The node agent and the other pods must keep working.

use std::collections::BTreeMap;

use minipod_proto::v1::PodStatus;
use prost::Message as _;

use crate::support::fake_registry::{FakeRegistry, MANIFEST, Reply, config_of, digest, layer, manifest_of};
use crate::support::{Node, container, ended, on_a_node, pod, scripts, terminated, waiting_reason};

/// Maximum size of a pod's status. The agent must truncate the strings in it that come from the image's config.
const MAX_STATUS_BYTES: usize = 32 << 10;

/// Adds an image to a registry's replies. `more` holds additional fields of the image's config.
fn add(replies: &mut BTreeMap<String, Reply>, name: &str, more: &str) {
    let layer = layer(b"nothing to run");
    let config = config_of(&[&layer], more);
    let manifest = manifest_of(&config, config.len() as u64, &[(digest(&layer), layer.len() as u64)]);
    for (path, blob) in [
        (format!("blobs/{}", digest(&layer)), layer),
        (format!("blobs/{}", digest(&config)), config),
        ("manifests/1".to_owned(), manifest),
    ] {
        replies.insert(format!("/v2/{name}/{path}"), Reply::Body(MANIFEST, blob));
    }
}

#[test]
fn an_oversized_image_config_affects_only_its_own_pod() {
    on_a_node(|| async {
        let text = |letter: &str| letter.repeat(3 << 20);
        let variables: Vec<String> = (0..200_000).map(|number| format!("\"A{number}=x\"")).collect();
        let images = [
            ("user", format!(r#","User":"{}""#, text("u"))),
            ("variable", format!(r#","Env":["A={}"]"#, text("v"))),
            ("environment", format!(r#","Env":[{}]"#, variables.join(","))),
            ("directory", format!(r#","WorkingDir":"/{}""#, text("d"))),
            ("program", format!(r#","Entrypoint":["/{}"]"#, text("e"))),
            ("signal", format!(r#","StopSignal":"{}""#, text("s"))),
            ("labels", format!(r#","Labels":{{"a":"{}"}}"#, text("l"))),
        ];

        let mut replies = BTreeMap::new();
        for (name, more) in &images {
            add(&mut replies, &format!("x/{name}"), more);
        }

        let registry = FakeRegistry::start(replies);
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-http={}", registry.host));
        node.start(&[]);
        for (name, _) in &images {
            let yaml = format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  \
                 terminationGracePeriodSeconds: 0\n  containers:\n    - {{name: app, image: '{}/x/{name}:1'}}\n",
                registry.host
            );

            let uid = format!("uid-{name}");
            node.api.put(pod(&yaml, &uid)).await;

            // None of these containers can run. The status must say why.
            let has_reason = |status: &PodStatus| {
                let app = container(status, "app");
                let waits =
                    waiting_reason(app).is_some_and(|reason| !matches!(reason, "ContainerCreating" | "Pulling"));
                terminated(app).is_some() || waits
            };
            let status = node.wait(&uid, "why it does not run", has_reason).await;
            assert!(status.encoded_len() < MAX_STATUS_BYTES, "{name}: {} bytes of status", status.encoded_len());
        }

        // The agent must still run, report and start other pods.
        node.api.put(scripts("uid-other", "Never", 0, &[("a:app", "echo fine")])).await;
        let status = node.wait("uid-other", "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));

        let uids = images.iter().map(|(name, _)| format!("uid-{name}")).chain(["uid-other".to_owned()]);
        for uid in uids {
            node.api.delete(&uid, 0).await;
            node.wait_finished(&uid).await;
            node.wait_gone(&uid).await;
        }
    });
}

#[test]
fn directories_deeper_than_path_max_are_removed_with_their_pod() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let uid = "uid-deep";

        // Creates directories three times as deep as the longest possible path, in a volume and in the container's
        // root. The script moves each tree to the bottom of the next one.
        let script = "long=$(printf 'd/%.0s' $(seq 1900)); for at in /v /deep; do mkdir -p $at; cd $at; mkdir -p a/$long; \
                      for i in 1 2; do mkdir -p b/$long && mv a b/${long}x && mv b a || exit 1; done; done; \
                      echo made; sleep 1000";
        node.api.put(scripts(uid, "Never", 0, &[("a:app", script)])).await;
        node.wait_log(uid, "app", "made").await;

        // The agent must survive measuring these directories.
        let agent = node.agent_pid();
        node.api.delete(uid, 0).await;

        // The removal can be slow: on a file system that reports every freed block to the disk (ext4 with `discard`),
        // removing a directory takes milliseconds.
        let began = std::time::Instant::now();
        while !node.api.is_finished(uid) {
            assert!(began.elapsed().as_secs() < 300, "the pod does not end\n{}", node.agent_log());
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }

        node.wait_gone(uid).await;
        node.api.put(scripts("uid-other", "Never", 0, &[("a:app", "echo fine")])).await;
        node.wait_log("uid-other", "app", "fine").await;
        assert_eq!(node.agent_pid(), agent);

        node.api.delete("uid-other", 0).await;
        node.wait_finished("uid-other").await;
        node.wait_gone("uid-other").await;
    });
}
