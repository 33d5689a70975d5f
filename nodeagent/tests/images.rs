//! Tests the node's image management: pulling on request, image volumes, and removing unused images when the disk is
//! full or a user requests it.
//!
//! A supervisor (shim) is the process that runs one pod's containers. A tunnel is the stream that the agent opens to
//! the API server for one request.

use std::path::PathBuf;

use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    ConfigMap, ConfigMapVolumeSource, ImageListRequest, ImagePruneRequest, ImagePullRequest, ImageRemoveRequest,
    ImageVolumeSource, ObjectMeta, PodStatus, Volume, VolumeMount, server_message::Message as ToAgent,
};
use minipod_proto::volume_work::{self, Password, WantedImage, Work};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::fake_registry::{FakeRegistry, Reply};
use crate::support::port::free_port;
use crate::support::registry::Registry;
use crate::support::*;

const BUSYBOX: &str = "minipod.local/busybox:latest";
const TOOLBOX: &str = "minipod.local/toolbox:latest";

async fn image_names_in_answer(node: &Node, request: Request) -> Vec<String> {
    let mut tunnel = node.api.open("", request).await;
    loop {
        match tunnel.next().await {
            Some(Frame::Images(list)) => {
                let mut names: Vec<String> = list.images.into_iter().flat_map(|image| image.names).collect();
                names.sort();
                return names;
            }
            Some(_) => {}
            None => panic!("no response\n{}", node.agent_log()),
        }
    }
}

async fn names(node: &Node) -> Vec<String> {
    image_names_in_answer(node, Request::ImageList(ImageListRequest::default())).await
}

async fn wait_images(node: &Node, want: &[&str]) {
    let began = std::time::Instant::now();
    loop {
        let present = names(node).await;
        if present == want {
            return;
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "{present:?} are there, want {want:?}\n{}", node.agent_log());
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

fn layers(node: &Node) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(node.data_dir().join("layers")).expect("layers").flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Waits until at most this many layers remain. The agent removes an image from its list before it removes the last
/// layers.
async fn wait_layers(node: &Node, at_most: usize) {
    let began = std::time::Instant::now();
    while layers(node).len() > at_most {
        assert!(began.elapsed() < WAIT_TIMEOUT, "want {at_most} layers: {:?}\n{}", layers(node), node.agent_log());
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

#[test]
fn a_full_disk_triggers_removal_of_unused_images() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.retain(|flag| !flag.starts_with("--image-gc"));

        // With these thresholds, the disk always counts as full.
        let flags = ["--image-gc-high-threshold=1", "--image-gc-low-threshold=0", "--image-minimum-gc-age=3s"];
        node.flags.extend(flags.map(str::to_owned));
        node.flags.push("--housekeeping-interval-ms=300".to_owned());
        node.api.put(scripts("uid-user", "Always", 1, &[("a:app", "sleep 1000")])).await;

        let before = layers(&node).len();
        node.start(&[]);
        node.wait_running("uid-user").await;
        wait_images(&node, &[BUSYBOX]).await;
        wait_layers(&node, before - 1).await;

        let running = node.wait_running("uid-user").await;
        assert_eq!(container(&running, "app").restart_count, 0);
        node.api.delete("uid-user", 1).await;
        node.wait_finished("uid-user").await;

        // No pod uses the image any more, and it is older than the minimum age.
        wait_images(&node, &[]).await;
        wait_layers(&node, 0).await;
        node.wait_gone("uid-user").await;
    });
}

#[test]
fn a_loaded_image_is_kept_while_a_workload_may_reference_it() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.retain(|flag| !flag.starts_with("--image-gc"));
        let flags = ["--image-gc-high-threshold=1", "--image-gc-low-threshold=0", "--image-minimum-gc-age=0s"];
        node.flags.extend(flags.map(str::to_owned));
        node.flags.push("--housekeeping-interval-ms=100".to_owned());
        node.api.name_images(None);
        node.start(&[]);
        let has_asked_twice = || node.agent_log().matches("the server does not tell").nth(1).map(drop);
        node.api.wait_for("two rounds without a response", has_asked_twice, || node.agent_log()).await;
        assert_eq!(names(&node).await, [BUSYBOX, TOOLBOX]);

        node.api.name_images(Some(&[TOOLBOX]));
        let event = node
            .api
            .wait_for("an event", || node.api.event_messages("", "ImageRemoved").pop(), || node.agent_log())
            .await;
        assert!(event.contains(BUSYBOX) && event.contains("image load"), "{event}");
        assert_eq!(names(&node).await, [TOOLBOX]);

        node.api.name_images(Some(&[]));
        wait_images(&node, &[]).await;
    });
}

#[test]
fn prune_removes_unused_images_as_requested() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        node.api.put(scripts("uid-user", "Always", 1, &[("a:app", "sleep 1000")])).await;
        node.wait_running("uid-user").await;
        let prune = |all| Request::ImagePrune(ImagePruneRequest { nodes: Vec::new(), all, force: false });
        assert_eq!(image_names_in_answer(&node, prune(false)).await, Vec::<String>::new(), "all of them have names");
        assert_eq!(names(&node).await, [BUSYBOX, TOOLBOX]);

        // A workload without a pod here names the image, which no registry has.
        node.api.name_images(Some(&[TOOLBOX]));
        let mut pruned = node.api.open("", prune(true)).await;
        let Some(Frame::Images(list)) = pruned.next().await else { panic!("no response") };
        assert!(list.images.is_empty() && list.kept.len() == 1 && list.kept[0].names == [TOOLBOX], "{list:?}");

        node.api.name_images(Some(&[]));
        assert_eq!(image_names_in_answer(&node, prune(true)).await, [TOOLBOX]);
        assert_eq!(names(&node).await, [BUSYBOX]);

        node.api.delete("uid-user", 1).await;
        node.wait_finished("uid-user").await;
        node.wait_gone("uid-user").await;
    });
}

#[test]
fn a_restarted_agent_removes_no_image_until_it_knows_which_are_in_use() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-silent";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running(uid).await;
        // Stop the supervisor, so that the next agent cannot learn for a while whether the pod runs.
        let shim = Pid::from_raw(node.shim_pid(uid).cast_signed());
        kill(shim, Signal::SIGSTOP).expect("stop its supervisor");
        node.end(Signal::SIGKILL);
        node.flags.retain(|flag| !flag.starts_with("--image-gc"));
        // With these thresholds, the disk always counts as full.
        let flags = ["--image-gc-high-threshold=1", "--image-gc-low-threshold=0", "--image-minimum-gc-age=0s"];
        node.flags.extend(flags.map(str::to_owned));
        node.flags.push("--housekeeping-interval-ms=100".to_owned());
        node.start(&[]);
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;
        let prune = Request::ImagePrune(ImagePruneRequest { nodes: Vec::new(), all: true, force: false });
        let mut pruned = node.api.open("", prune).await;
        // The agent checks the disk several times in this second.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(names(&node).await, [BUSYBOX, TOOLBOX]);

        kill(shim, Signal::SIGCONT).expect("let it go on");
        match pruned.next().await {
            // Garbage collection may already have removed the image.
            Some(Frame::Images(list)) => {
                assert!(list.images.iter().all(|image| image.names == [TOOLBOX]), "{list:?}");
            }
            other => panic!("{other:?}"),
        }
        wait_images(&node, &[BUSYBOX]).await;
        let running = node.wait_running(uid).await;
        assert_eq!(container(&running, "app").restart_count, 0);
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[test]
fn an_image_is_removed_by_name_but_never_while_a_pod_uses_it() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        node.api.put(scripts("uid-user", "Always", 1, &[("a:app", "sleep 1000")])).await;
        node.wait_running("uid-user").await;
        let remove = |image: &str| {
            Request::ImageRemove(ImageRemoveRequest { nodes: Vec::new(), images: vec![image.to_owned()], force: false })
        };
        assert_eq!(image_names_in_answer(&node, remove("minipod.local/none")).await, Vec::<String>::new());

        let mut tunnel = node.api.open("", remove("minipod.local/busybox")).await;
        match tunnel.next().await {
            Some(Frame::End(end)) => {
                assert_eq!(end.code, tonic::Code::FailedPrecondition as i32, "{end:?}");
                assert!(end.message.contains("minipod.local/busybox"), "{end:?}");
            }
            other => panic!("{other:?}"),
        }

        assert_eq!(image_names_in_answer(&node, remove("minipod.local/toolbox")).await, [TOOLBOX]);
        assert_eq!(names(&node).await, [BUSYBOX]);
        wait_layers(&node, 1).await;
        node.api.delete("uid-user", 1).await;
        node.wait_finished("uid-user").await;
        node.wait_gone("uid-user").await;
        assert_eq!(image_names_in_answer(&node, remove(BUSYBOX)).await, [BUSYBOX]);
        wait_layers(&node, 0).await;
    });
}

#[test]
fn an_image_volume_mounts_and_pins_its_image() {
    on_a_node(|| async {
        let mut node = Node::with_agent().await;
        let uid = "uid-show";
        let script = "ls /image /part | head -c 2000; [ -x /image/bin/sh ] || echo no shell; \
                    touch /image/x 2>&1; /image/bin/busybox true 2>&1 || echo not run; echo looked; sleep 1000";
        let mut pod = scripts(uid, "Always", 1, &[("a:app", script)]);
        let source = |reference: &str, policy: &str| ImageVolumeSource {
            reference: reference.into(),
            pull_policy: policy.into(),
        };
        let volume = |name: &str, source| Volume { name: name.into(), image: Some(source), ..Volume::default() };
        let spec = pod.spec_mut();
        spec.volumes.push(volume("image", source(TOOLBOX, "IfNotPresent")));
        let mount = |path: &str, part: &str| VolumeMount {
            name: "image".into(),
            mount_path: path.into(),
            sub_path: part.into(),
            ..VolumeMount::default()
        };
        spec.containers[0].volume_mounts.extend([mount("/image", ""), mount("/part", "bin")]);
        node.api.put(pod).await;
        let log = node.wait_log(uid, "app", "looked").await;
        assert!(log.contains("/image:\n") && log.contains("Read-only file system") && log.contains("not run"), "{log}");
        let prune_all = Request::ImagePrune(ImagePruneRequest { nodes: Vec::new(), all: true, force: false });
        assert_eq!(image_names_in_answer(&node, prune_all.clone()).await, Vec::<String>::new(), "both are in use");
        // A restarted agent must also know that the images are in use.
        node.end(nix::sys::signal::Signal::SIGKILL);
        node.start(&[]);
        let sessions = || (node.api.sessions() >= 2).then_some(());
        node.api.wait_for("a second session", sessions, || node.agent_log()).await;
        node.wait_running(uid).await;
        assert_eq!(image_names_in_answer(&node, prune_all).await, Vec::<String>::new());

        node.api.put(example("image-volume")).await;
        node.wait("uid-image-volume", "Succeeded", |status| status.phase == "Succeeded").await;
        let log = node.log("uid-image-volume", "reader", 0);
        assert!(log.contains("bin ") && log.contains("nobody can write to it"), "{log}");

        let mut missing = scripts("uid-missing", "Always", 1, &[("a:app", "sleep 1000")]);
        missing.spec_mut().volumes.push(volume("gone", source("minipod.local/nothing:1", "Never")));
        node.api.put(missing).await;
        node.wait_event("uid-missing", "FailedMount").await;
        let has_reason = |status: &PodStatus| waiting_reason(container(status, "app")) == Some("ErrImageNeverPull");
        node.wait("uid-missing", "the reason", has_reason).await;
        assert_ne!(node.api.status("uid-missing").map(|status| status.phase), Some("Running".to_owned()));
        for uid in [uid, "uid-image-volume", "uid-missing"] {
            node.api.delete(uid, 1).await;
            node.wait_finished(uid).await;
        }
        for uid in [uid, "uid-image-volume", "uid-missing"] {
            node.wait_gone(uid).await;
        }
    });
}

/// A registry with an image of 4 MiB. It sends half a MiB per second.
fn slow_image() -> FakeRegistry {
    let (mut replies, _, layer) = fake_registry::image(&vec![7; 4 << 20]);
    let slow = Reply::Slowly(layer.clone(), 8, std::time::Duration::from_secs(1));
    replies.insert(format!("/v2/a/b/blobs/{}", fake_registry::digest(&layer)), slow);
    FakeRegistry::start(replies)
}

fn pull_request(image: String, secret: &[(&str, &str)]) -> Request {
    let secret = secret.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec().into())).collect();
    Request::ImagePull(ImagePullRequest { nodes: Vec::new(), image, secret })
}

#[test]
fn a_slow_pull_reports_progress() {
    on_a_node(|| async {
        let fake_registry = slow_image();
        let image = format!("{}/a/b:1", fake_registry.host);
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-http={}", fake_registry.host));
        node.start(&[]);
        let mut slow = scripts("uid-slow", "Never", 0, &[("a:app", "true")]);
        let app = &mut slow.spec_mut().containers[0];
        (app.image, app.image_pull_policy) = (image.clone(), "IfNotPresent".to_owned());
        node.api.put(slow).await;

        // A second pull of the same image must show the progress of the first one.
        node.wait_event("uid-slow", "Pulling").await;
        let mut tunnel = node.api.open("", pull_request(image.clone(), &[])).await;
        // During a pull, the agent must still start a spare (pre-started) supervisor for the next pod.
        let spares = || node.agent_log().matches("a spare supervisor waits").count();
        let before = spares();
        node.api.put(scripts("uid-beside", "Always", 0, &[("a:app", "sleep 1000")])).await;
        node.wait_running("uid-beside").await;
        node.api.wait_for("the next spare", || (spares() > before).then_some(()), || node.agent_log()).await;
        assert!(node.api.event_messages("uid-slow", "Pulled").is_empty(), "the pull is under way");

        let mut progress_reports = Vec::new();
        let mut present = Vec::new();
        loop {
            match tunnel.next().await {
                Some(Frame::Pulling(progress)) => progress_reports.push((progress.bytes, progress.of_bytes)),
                Some(Frame::Images(list)) => present = list.images,
                Some(Frame::End(end)) => break assert_eq!(end.code, 0, "{end:?}"),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(present.len(), 1, "{present:?}");
        assert_eq!(present[0].names, [image.as_str()]);
        let size = progress_reports.last().expect("some").1;
        assert!(
            size > 4 << 20 && progress_reports.iter().any(|(bytes, of_bytes)| *of_bytes == size && *bytes < size),
            "{progress_reports:?}"
        );
        assert!(progress_reports.is_sorted(), "{progress_reports:?}");

        node.wait_event("uid-slow", "Pulled").await;
        let reported = node.api.event_messages("uid-slow", "Pulling");
        assert_eq!(reported[0], format!("Pulling image \"{image}\""));
        let percent =
            reported[1].split_once(" of 4.0 MiB are here (").and_then(|(_, rest)| rest.split('%').next()?.parse().ok());
        assert!(percent.is_some_and(|percent: u32| (1..100).contains(&percent)), "{reported:?}");
        // The agent reports progress 2, 4, 8 and 16 s after the start of the pull.
        assert!((2..=5).contains(&reported.len()), "not one for every second: {reported:?}");
        for uid in ["uid-slow", "uid-beside"] {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
    });
}

#[test]
fn an_on_demand_pull_reports_errors_and_is_cancelled_when_the_client_leaves() {
    on_a_node(|| async {
        let fake_registry = slow_image();
        let registry = Registry::closed();
        registry.push_as(&images()[0], "team/busybox:1", &["--dest-creds=user:word"]);
        let mut node = Node::new().await;
        node.flags.extend([&fake_registry.host, &registry.host].map(|host| format!("--registry-http={host}")));
        node.start(&[]);
        node.api.wait_for("a session", || (node.api.sessions() > 0).then_some(()), || node.agent_log()).await;
        let private_image = format!("{}/team/busybox:1", registry.host);
        let config = |word: &str| {
            format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "{word}"}}}}}}"#, registry.host)
        };
        for (image, secret, code, part) in [
            ("Upper/Case".to_owned(), vec![], tonic::Code::InvalidArgument, "Upper/Case"),
            (format!("{}/a/none:1", fake_registry.host), vec![], tonic::Code::NotFound, "has no image"),
            (private_image.clone(), vec![], tonic::Code::PermissionDenied, "wants credentials"),
            (
                private_image.clone(),
                vec![(".dockerconfigjson", config("wrong"))],
                tonic::Code::PermissionDenied,
                "wants credentials",
            ),
            (
                private_image.clone(),
                vec![("password", "word".to_owned())],
                tonic::Code::InvalidArgument,
                "neither the key .dockerconfigjson",
            ),
        ] {
            let secret: Vec<(&str, &str)> = secret.iter().map(|(key, value)| (*key, value.as_str())).collect();
            let mut tunnel = node.api.open("", pull_request(image.clone(), &secret)).await;
            let end = loop {
                match tunnel.next().await {
                    Some(Frame::End(end)) => break end,
                    Some(Frame::Pulling(_)) => {}
                    other => panic!("{image}: {other:?}"),
                }
            };
            assert!(end.code == code as i32 && end.message.contains(part), "{image}: {end:?}");
            assert!(!end.message.contains("word"), "{end:?}");
        }
        let right = config("word");
        let pulled =
            image_names_in_answer(&node, pull_request(private_image.clone(), &[(".dockerconfigjson", &right)])).await;
        // The node already has this image and its layer under another name.
        assert_eq!(pulled, [private_image.as_str(), BUSYBOX]);

        // Before a pod's volume moves here, the node checks the image as it would for that pod.
        registry.push_as(&images()[0], "team/moving:1", &["--dest-creds=user:word"]);
        for (policy, words, refusal) in [
            ("Never", "word", "is not on this node"),
            ("IfNotPresent", "wrong", "wants credentials"),
            ("IfNotPresent", "wrong word", ""),
            ("Never", "word", ""),
            ("Never", "wrong", "credentials that this one does not have"),
        ] {
            let secrets = words.split(' ').map(|word| [(".dockerconfigjson".into(), Password(config(word)))].into());
            let reference = format!("{}/team/moving:1", registry.host);
            let work = Work::ProvideImage(WantedImage { reference, policy: policy.into(), secrets: secrets.collect() });
            let mut tunnel = node.api.open("", Request::VolumeWork(volume_work::encode(&work))).await;
            let Some(Frame::End(end)) = tunnel.next().await else { panic!("{}", node.agent_log()) };
            assert!(
                (end.code == 0) == refusal.is_empty() && end.message.contains(refusal),
                "{policy} {words}: {end:?}"
            );
        }

        let before = layers(&node).len();
        let mut tunnel = node.api.open("", pull_request(format!("{}/a/b:1", fake_registry.host), &[])).await;
        loop {
            match tunnel.next().await {
                Some(Frame::Pulling(progress)) if progress.bytes > 0 => break,
                Some(Frame::Pulling(_)) => {}
                other => panic!("{other:?}"),
            }
        }
        assert!(layers(&node).len() > before, "it is at work");
        drop(tunnel);
        wait_layers(&node, before).await;
        assert!(!names(&node).await.iter().any(|name| name.starts_with(&fake_registry.host)));
    });
}

#[test]
fn an_image_volume_reports_waiting_only_until_its_image_arrives() {
    on_a_node(|| async {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-http={address}"));
        node.start(&[]);
        let uid = "uid-late";
        let mut pod = scripts(uid, "Always", 0, &[("a:app", "ls /image/bin/sh /map/key && echo all here; sleep 1000")]);
        let image = ImageVolumeSource { reference: format!("{address}/busybox:1"), pull_policy: "IfNotPresent".into() };
        let map = ConfigMapVolumeSource { name: "late".into(), ..ConfigMapVolumeSource::default() };
        let spec = pod.spec_mut();
        spec.volumes.push(Volume { name: "image".into(), image: Some(image), ..Volume::default() });
        spec.volumes.push(Volume { name: "map".into(), config_map: Some(map), ..Volume::default() });
        for name in ["image", "map"] {
            let path = format!("/{name}");
            let mount = VolumeMount { name: name.into(), mount_path: path, ..VolumeMount::default() };
            spec.containers[0].volume_mounts.push(mount);
        }

        node.api.put(pod).await;
        let waits =
            |reason: &'static str| move |status: &PodStatus| waiting_reason(container(status, "app")) == Some(reason);
        node.wait(uid, "the failure", waits("ErrImagePull")).await;

        // Any update makes the agent check the pod again.
        let config_map = |name: &str| {
            let metadata = ObjectMeta { name: name.into(), namespace: "default".into(), ..ObjectMeta::default() };
            let data = [("key".to_owned(), "value".to_owned())].into();
            ToAgent::ConfigMap(ConfigMap { metadata: Some(metadata), data, ..ConfigMap::default() })
        };
        node.api.put_source("other", config_map("other")).await;

        let status = node.wait(uid, "the back-off", waits("ImagePullBackOff")).await;
        let reported = format!("{:?}", container(&status, "app").state);
        assert!(reported.contains(&address.to_string()), "{reported}");

        let registry = Registry::at(address);
        registry.push(&images()[0], "busybox:1");
        node.api.put_source("other", config_map("another")).await;

        // The image is there now. The pod still waits, but only for the ConfigMap, so the reason must change.
        node.wait(uid, "the map is missing", waits("ContainerCreating")).await;
        let missing = || {
            node.api.event_messages(uid, "FailedMount").iter().any(|reported| reported.contains("late")).then_some(())
        };
        node.api.wait_for("the missing map as an event", missing, || node.agent_log()).await;
        assert!(node.api.event_messages(uid, "Pulled").iter().any(|reported| reported.contains(&address.to_string())));

        node.api.put_source("late", config_map("late")).await;
        node.wait_log(uid, "app", "all here").await;
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}
