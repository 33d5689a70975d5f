//! Tests pulling images: from Debian's docker-registry, and from a `FakeRegistry`, which responds incorrectly, slowly
//! or not at all. It has a scripted `Reply` for each path.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use minipod_nodeagent::image::pull::{Address, Credentials, Progress, PullError, Puller, Registries};
use minipod_nodeagent::image::{ImageRecord, ImageStore, Keyring, LayerHealth, LoadOptions, StoreOptions};
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{ImagePruneRequest, ObjectMeta, PodStatus, Secret, server_message::Message as ToAgent};
use minipod_scrub::Pass;
use tokio::net::TcpSocket;

use crate::support;
use crate::support::WAIT_TIMEOUT;
use crate::support::certificates::{certificates, self_signed};
use crate::support::fake_registry::{
    FakeRegistry, INDEX, MANIFEST, Reply, config_of, digest, image, layer, manifest_of,
};
use crate::support::registry::Registry;
use crate::support::{Node, container, ended, on_a_node, pod, terminated};

pub fn store(dir: &Path) -> Arc<ImageStore> {
    let options = StoreOptions { durable: false, ..StoreOptions::default() };
    ImageStore::open(dir, options).expect("a store in an empty directory")
}

fn puller(dir: &Path, registry: &str) -> (Arc<ImageStore>, Puller) {
    puller_with_timeout(dir, registry, Duration::from_secs(20))
}

/// A puller with a short timeout, for registries that do not respond. For good registries, [`puller`] has a longer one,
/// because a busy machine can delay their responses.
fn short_timeout_puller(dir: &Path, registry: &str) -> (Arc<ImageStore>, Puller) {
    puller_with_timeout(dir, registry, Duration::from_secs(1))
}

/// An image store in `dir` with a puller that uses plain HTTP for `registry` and waits `time_limit` for a response.
fn puller_with_timeout(dir: &Path, registry: &str, time_limit: Duration) -> (Arc<ImageStore>, Puller) {
    let store = store(dir);
    let registries =
        Registries { plain_http: vec![registry.to_owned()], idle_timeout: time_limit, ..Registries::default() };
    (store.clone(), Puller::new(store, registries))
}

pub async fn pull(puller: &Puller, reference: &str) -> Result<ImageRecord, PullError> {
    puller.pull(reference, &Keyring::default(), &Progress::default()).await
}

/// An address on which nothing listens. No other process can use it as long as the socket exists.
fn unused_address() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let host = socket.local_addr().expect("bound").to_string();
    (socket, host)
}

/// Checks that an unfinished pull has left nothing behind: every directory in the image store must be a layer of a
/// known image.
fn assert_no_leftovers(dir: &Path, store: &ImageStore) {
    let layers: Vec<String> =
        store.list().iter().flat_map(|image| image.layers.clone()).map(|l| l.hex().to_owned()).collect();
    for entry in std::fs::read_dir(dir.join("layers")).expect("the datastore is there").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        assert!(layers.contains(&name), "{name} is left behind");
    }
}

// ----------------------------------------------------------------------------------------------- a real registry

fn archive(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/images");
    let dir = std::env::var_os("MINIPOD_IMAGES").map_or(root, PathBuf::from);
    let archive = dir.join(format!("{name}.oci.tar"));
    assert!(archive.is_file(), "{} is missing: run `cargo xtask images`", archive.display());
    archive
}

#[tokio::test(flavor = "multi_thread")]
async fn images_come_from_a_real_registry_by_tag_and_digest_and_share_layers() {
    let registry = Registry::start();
    registry.push(&archive("busybox"), "minipod/busybox:1");
    registry.push(&archive("toolbox"), "minipod/toolbox:1");
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &registry.host);
    let names = ["busybox", "toolbox"].map(|image| format!("{}/minipod/{image}:1", registry.host));

    // Pull both images concurrently, each one twice. The layer that they share must be fetched only once.
    let (a, b, c, d) = tokio::join!(
        pull(&puller, &names[0]),
        pull(&puller, &names[1]),
        pull(&puller, &names[0]),
        pull(&puller, &names[1])
    );
    let busybox = a.expect("pulled");
    let toolbox = b.expect("pulled");
    assert_eq!(c.expect("pulled").id, busybox.id);
    assert_eq!(d.expect("pulled").id, toolbox.id);
    assert_eq!(toolbox.layers[0], busybox.layers[0], "the images share a layer");
    assert_eq!(registry.manifest_gets().len(), 2, "{:?}", registry.manifest_gets());
    // Every pull fetches the small config, but each layer is fetched only once.
    let layers: Vec<usize> = registry.fetches().into_values().collect();
    assert_eq!(layers.iter().filter(|count| **count == 1).count(), 2, "{:?}", registry.fetches());
    assert!(store.get(&names[0]).is_some() && store.get(&names[1]).is_some());

    let digest = puller.digest(&names[0], &Keyring::default()).await.expect("the registry tells it");
    assert_eq!(busybox.manifest_digest.as_ref(), Some(&digest));
    let pinned = format!("{}/minipod/busybox@{digest}", registry.host);
    assert_eq!(store.get(&pinned).map(|image| image.id), Some(busybox.id.clone()), "here already, under its digest");
    assert_eq!(busybox.pulled_as(&names[0]).as_ref(), Some(&pinned), "what skopeo and docker get it by");

    // Pull by digest alone into an empty store.
    let other = tempfile::tempdir().expect("a directory");
    let (other_store, other_puller) = self::puller(other.path(), &registry.host);
    assert_eq!(pull(&other_puller, &pinned).await.expect("pulled").id, busybox.id);
    assert_eq!(other_store.get(&pinned).map(|image| image.id), Some(busybox.id));

    let absent = format!("{}/minipod/nothing:1", registry.host);
    let error = pull(&puller, &absent).await.expect_err("not there");
    assert!(matches!(error, PullError::NotFound { .. }), "{error:?}");
    assert_no_leftovers(dir.path(), &store);
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_may_be_compressed_with_zstd() {
    let mut pulled = Vec::new();
    // Use a new registry for each compression: if a registry already has a layer, skopeo reuses it, however it is
    // compressed.
    for flags in [&[][..], &["--dest-compress-format=zstd"]] {
        let registry = Registry::start();
        registry.push_as(&archive("toolbox"), "minipod/toolbox:1", flags);
        let dir = tempfile::tempdir().expect("a directory");
        let (_, puller) = puller(dir.path(), &registry.host);
        pulled.push(pull(&puller, &format!("{}/minipod/toolbox:1", registry.host)).await.expect("pulled"));
    }

    assert_eq!(pulled[0].layers, pulled[1].layers);
    assert_ne!(pulled[0].manifest_digest, pulled[1].manifest_digest, "both are compressed alike");
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrors_are_tried_first_and_their_failures_appear_in_the_pull_error() {
    let registry = Registry::start();
    registry.push(&archive("busybox"), "cache/library/busybox:1");
    let dir = tempfile::tempdir().expect("a directory");
    let store = store(dir.path());
    let ((_own, own), (_dead, dead)) = (unused_address(), unused_address());
    let mirrors = [format!("http://{dead}"), format!("http://{}/cache", registry.host)];
    let mirrors = mirrors.iter().map(|text| Address::parse(text).expect(text)).collect();
    let registries = Registries {
        plain_http: vec![own.clone()],
        mirrors: BTreeMap::from([(own.clone(), mirrors)]),
        ..Registries::default()
    };
    let puller = Puller::new(store.clone(), registries);
    let name = format!("{own}/library/busybox:1");
    pull(&puller, &name).await.expect("the second mirror has it, below its path");
    assert!(store.get(&name).is_some(), "under its own name, not the mirror's");

    // No registry has this image. A node may reach registries only through a mirror, so the error must also contain the
    // mirrors' errors.
    let error = pull(&puller, &format!("{own}/library/other:1")).await.expect_err("it is nowhere");
    let text = minipod_nodeagent::report::chain(&error);
    let parts = [
        format!("registry {own}: get the manifest: "),
        "its mirrors have failed before: ".to_owned(),
        format!("registry {dead}: get the manifest: "),
        format!("registry {}/cache has no image {own}/library/other:1", registry.host),
    ];
    let places: Vec<_> = parts.iter().map(|part| text.find(part)).collect();
    assert!(places.is_sorted() && places[0] == Some(0), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_mirror_serves_several_registries() {
    let ((_one, one), (_other, other)) = (unused_address(), unused_address());
    let mut replies = BTreeMap::new();
    let mut layers = Vec::new();
    for registry in [&one, &other] {
        let (of_this, _, layer) = image(registry.as_bytes());
        layers.push(digest(&layer));
        let by_query = |(path, reply): (String, Reply)| (format!("{path}?ns={}", registry.replace(':', "%3A")), reply);
        replies.extend(of_this.into_iter().map(by_query));
    }

    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let mirror = Address::parse(&format!("http://{}", fake_registry.host)).expect("an address");
    let mirrors = [&one, &other].map(|registry| (registry.clone(), vec![mirror.clone()])).into();
    let puller = Puller::new(store(dir.path()), Registries { mirrors, ..Registries::default() });
    for (registry, layer) in [&one, &other].into_iter().zip(layers) {
        assert_eq!(pull(&puller, &format!("{registry}/a/b:1")).await.expect("pulled").layers, [layer], "{registry}");
    }
}

// --------------------------------------------------------------------------------------------- a registry over TLS

/// Copies files of `from` into the operator's certificate directory for a registry, under the given names.
fn trust(dir: &Path, host: &str, from: &Path, files: &[(&str, &str)]) {
    std::fs::create_dir_all(dir.join(host)).expect("made");
    for (file, name) in files {
        std::fs::copy(from.join(file), dir.join(host).join(name)).expect("copied");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_registry_needs_a_trusted_certificate() {
    let keys = certificates();
    let certs = tempfile::tempdir().expect("a directory");
    let registry = Registry::with_tls(keys.path(), None);
    registry.push(&archive("busybox"), "a/busybox:1");
    let dir = tempfile::tempdir().expect("a directory");
    let store = store(dir.path());
    let registries =
        Registries { certs_dir: certs.path().to_owned(), plain_http_on_loopback: false, ..Registries::default() };
    let puller = Puller::new(store.clone(), registries);
    let image_name = |host: &str| format!("{host}/a/busybox:1");
    let port = registry.host.rsplit(':').next().expect("a port");
    let by_name = format!("localhost:{port}");
    // `localhost` may first resolve to the IPv6 loopback address, so occupy the port there too.
    let ipv6_socket = TcpSocket::new_v6().expect("a socket");
    ipv6_socket.bind(format!("[::1]:{port}").parse().expect("an address")).expect("free");
    let refused = async |host: &str, parts: &[&str]| {
        let error = pull(&puller, &image_name(host)).await.expect_err(host);
        let text = minipod_nodeagent::report::chain(&error);
        assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
        assert_eq!(error.waiting_reason().as_str(), "ErrImagePull");
    };
    let location = certs.path().join(&registry.host).display().to_string();
    let untrusted =
        [&format!("registry {0}: get the manifest: {0} is not trusted", registry.host), "UnknownIssuer", &location];
    refused(&registry.host, &untrusted).await;
    // The registry must stay untrusted with another CA's certificate, and with a certificate in the directory of
    // another host.
    trust(certs.path(), &registry.host, keys.path(), &[("other.pem", "ca.crt")]);
    trust(certs.path(), "127.0.0.1", keys.path(), &[("ca.pem", "ca.crt")]);
    refused(&registry.host, &untrusted).await;
    // The CA is correct, but the registry's certificate is for a different name.
    trust(certs.path(), &by_name, keys.path(), &[("ca.pem", "ca.crt")]);
    refused(&by_name, &["is not trusted", "not valid for name \"localhost\""]).await;
    std::fs::write(certs.path().join(&registry.host).join("new.crt"), "nonsense").expect("written");
    refused(&registry.host, &["its certificates on this node", "new.crt: want certificates as PEM"]).await;
    assert!(store.list().is_empty());
    // The next pull uses certificates that were added in the meantime.
    trust(certs.path(), &registry.host, keys.path(), &[("ca.pem", "new.crt")]);
    pull(&puller, &image_name(&registry.host)).await.expect("pulled");

    // The error for a registry without TLS must differ from that for an unreachable one.
    let plain = Registry::start();
    refused(&plain.host, &[&format!("{} does not speak TLS", plain.host), "--registry-http"]).await;
    assert_no_leftovers(dir.path(), &store);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_can_use_a_self_signed_certificate() {
    let keys = self_signed();
    let certs = tempfile::tempdir().expect("a directory");
    let registry = Registry::with_tls(keys.path(), None);
    registry.push(&archive("busybox"), "a/busybox:1");
    let dir = tempfile::tempdir().expect("a directory");
    let registries = Registries { certs_dir: certs.path().to_owned(), ..Registries::default() };
    let puller = Puller::new(store(dir.path()), registries);
    let image = format!("{}/a/busybox:1", registry.host);

    // Another self-signed certificate for the same name must not be accepted.
    let location = certs.path().join(&registry.host);
    for other in [None, Some(self_signed())] {
        if let Some(other) = &other {
            trust(certs.path(), &registry.host, other.path(), &[("server.pem", "ca.crt")]);
        }
        let text = minipod_nodeagent::report::chain(&pull(&puller, &image).await.expect_err("unknown"));
        let advice = format!("into {}/ca.crt", location.display());
        assert!(text.contains("its certificate is self-signed") && text.contains(&advice), "{text}");
    }

    trust(certs.path(), &registry.host, keys.path(), &[("server.pem", "ca.crt")]);
    pull(&puller, &image).await.expect("pulled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_on_this_machine_needs_no_tls() {
    let (replies, _, _) = image(b"hello");
    let fake_registry = FakeRegistry::start(replies);
    let port = fake_registry.host.rsplit(':').next().expect("a port");
    let dir = tempfile::tempdir().expect("a directory");
    let puller = Puller::new(store(dir.path()), Registries::default());
    pull(&puller, &format!("127.0.0.1:{port}/a/b:1")).await.expect("pulled");
    // One attempt to use TLS, HEAD and GET for the manifest, and one request each for config and layer.
    assert_eq!(fake_registry.requests(), 5);
}

/// This test is single-threaded. With several threads, hyper can lose a request that is queued just as the connection's
/// task exits, and the pull then reports a timeout. The agent's next pull reports the correct error.
#[tokio::test]
async fn a_node_presents_the_client_certificate_that_a_registry_requires() {
    let keys = certificates();
    let certs = tempfile::tempdir().expect("a directory");
    let registry = Registry::with_tls(keys.path(), Some("ca.pem"));
    let dir = tempfile::tempdir().expect("a directory");
    let registries = Registries { certs_dir: certs.path().to_owned(), ..Registries::default() };
    let puller = Puller::new(store(dir.path()), registries);
    let image = format!("{}/a/busybox:1", registry.host);
    trust(certs.path(), &registry.host, keys.path(), &[("ca.pem", "ca.crt")]);

    // Sometimes the client reads the registry's refusal, and sometimes the connection closes first. The error must be
    // the same.
    let location = certs.path().join(&registry.host).display().to_string();
    for _ in 0..20 {
        let error = pull(&puller, &image).await.expect_err("it wants to know who asks");
        let text = minipod_nodeagent::report::chain(&error);
        assert!(text.contains(&format!("{location} wants a certificate that it accepts")), "{text}");
    }

    trust(certs.path(), &registry.host, keys.path(), &[("client.pem", "node.cert"), ("client-key.pem", "node.key")]);
    // skopeo, podman and docker use the same layout for this directory.
    let flag = format!("--dest-cert-dir={}", certs.path().join(&registry.host).display());
    registry.push_as(&archive("busybox"), "a/busybox:1", &[&flag]);
    pull(&puller, &image).await.expect("pulled");
}

#[test]
fn a_pod_waits_until_its_registry_is_trusted() {
    on_a_node(|| async {
        let keys = certificates();
        let certs = tempfile::tempdir().expect("a directory");
        let registry = Registry::with_tls(keys.path(), None);
        registry.push(&archive("busybox"), "a/busybox:1");
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-certs={}", certs.path().display()));
        node.start(&[]);

        let uid = "uid-tls";
        let manifest = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: tls}}\nspec:\n  restartPolicy: Never\n  \
             terminationGracePeriodSeconds: 0\n  containers:\n    \
             - {{name: app, image: '{}/a/busybox:1', command: ['true']}}\n",
            registry.host
        );
        node.api.put(pod(&manifest, uid)).await;

        let status = node
            .wait(uid, "the refusal", |status| {
                support::waiting_reason(container(status, "app")).is_some_and(|reason| reason.contains("Pull"))
            })
            .await;
        let state_text = format!("{:?}", container(&status, "app").state);
        assert!(state_text.contains(&format!("{} is not trusted", registry.host)), "{state_text}");

        trust(certs.path(), &registry.host, keys.path(), &[("ca.pem", "ca.crt")]);
        let status = node.wait(uid, "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

// ---------------------------------------------------------------------------------- invalid registry responses

async fn pull_from(replies: BTreeMap<String, Reply>, reference: &str) -> (Result<ImageRecord, PullError>, usize) {
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = short_timeout_puller(dir.path(), &fake_registry.host);
    let outcome = pull(&puller, &reference.replace("HOST", &fake_registry.host)).await;
    // The puller keeps partly fetched blobs for the next attempt. Dropping the puller removes them.
    drop(puller);
    assert_no_leftovers(dir.path(), &store);
    (outcome, fake_registry.requests())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_registry_responses_are_reported_and_leave_no_data() {
    let (good, manifest, layer_bytes) = image(b"hello");
    let (outcome, _) = pull_from(good.clone(), "HOST/a/b:1").await;
    outcome.expect("the honest registry works");

    let blob = format!("/v2/a/b/blobs/{}", digest(&layer_bytes));
    let other = layer(b"other");
    let longer = [layer_bytes.clone(), vec![0; 512]].concat();
    let lies = [
        ("other content", Reply::Body("x/y", other), "but the content is"),
        ("more than promised", Reply::Body("x/y", longer), "longer"),
        ("cut short", Reply::WrongLength(layer_bytes[..100].to_vec(), layer_bytes.len()), "fetch sha256"),
        ("hangs", Reply::Hangs(layer_bytes.clone()), "fetch sha256"),
        (
            "a page of a proxy",
            Reply::Status("500 Internal Server Error", b"<html>\r\n<h1>500</h1>".to_vec()),
            "it answers 500 Internal Server Error",
        ),
    ];
    for (what, lie, expected) in lies {
        let replies = good.clone().into_iter().chain([(blob.clone(), lie)]).collect();
        let (outcome, _) = pull_from(replies, "HOST/a/b:1").await;
        let error = outcome.expect_err(what);
        let text = minipod_nodeagent::report::chain(&error);
        assert!(text.contains(expected) && !text.contains("html"), "{what}: {text}");
        assert_eq!(error.waiting_reason().as_str(), "ErrImagePull");
    }

    let of_types = |config: &str, layer: &str| {
        let text = String::from_utf8(manifest.clone()).expect("JSON");
        let text = text.replace("application/vnd.oci.image.config.v1+json", config);
        text.replace("application/vnd.oci.image.layer.v1.tar", layer).into_bytes()
    };
    let config_at = format!("/v2/a/b/blobs/{}", digest(&config_of(&[&layer_bytes], "")));
    let helm = "application/vnd.cncf.helm.config.v1+json";
    let chart = manifest_of(b"{}", 2, &[(digest(&layer_bytes), layer_bytes.len() as u64)]);
    let chart = String::from_utf8(chart).expect("JSON").replace("application/vnd.oci.image.config.v1+json", helm);
    for (manifest, expected) in [
        (
            of_types("application/vnd.oci.empty.v1+json", "x/y"),
            "is an artifact of type application/vnd.oci.empty.v1+json",
        ),
        (chart.into_bytes(), "is an artifact of type application/vnd.cncf.helm.config.v1+json, not an image"),
        (of_types("x/image", "application/vnd.oci.image.layer.v1.tar+gzip+encrypted"), " is encrypted"),
    ] {
        let mut replies = good.clone();
        replies.insert(format!("/v2/a/b/blobs/{}", digest(b"{}")), Reply::Body("x/y", b"{}".to_vec()));
        replies.insert("/v2/a/b/manifests/1".to_owned(), Reply::Body(MANIFEST, manifest));
        assert!(replies.contains_key(&config_at));
        let (outcome, _) = pull_from(replies, "HOST/a/b:1").await;
        let text = minipod_nodeagent::report::chain(&outcome.expect_err(expected));
        assert!(text.contains(expected), "{text}");
    }

    let pinned = format!("HOST/a/b@{}", digest(&manifest));
    let (_, other_manifest, _) = image(b"something else");
    let mut replies = good.clone();
    replies.insert(format!("/v2/a/b/manifests/{}", digest(&manifest)), Reply::Body(MANIFEST, other_manifest));
    let (outcome, _) = pull_from(replies, &pinned).await;
    let text = minipod_nodeagent::report::chain(&outcome.expect_err("not what was pinned"));
    assert!(text.contains("but the content is"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_resolves_to_the_host_platform_image_and_keeps_its_own_digest() {
    let (mut replies, manifest, _) = image(b"ours");
    let arch = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let index = |arch: &str| {
        format!(
            r#"{{"schemaVersion":2,"mediaType":"{INDEX}","manifests":[{{"mediaType":"{MANIFEST}","digest":"{}","size":1,"platform":{{"architecture":"s390x","os":"linux"}}}},{{"mediaType":"{MANIFEST}","digest":"{}","size":{},"platform":{{"architecture":"{arch}","os":"linux"}}}}]}}"#,
            digest(b"theirs"),
            digest(&manifest),
            manifest.len()
        )
        .into_bytes()
    };
    let ours = index(arch);
    replies.insert("/v2/a/b/manifests/1".to_owned(), Reply::Body(INDEX, ours.clone()));
    let (outcome, _) = pull_from(replies.clone(), "HOST/a/b:1").await;
    assert_eq!(outcome.expect("pulled").manifest_digest, Some(digest(&ours)));

    replies.insert("/v2/a/b/manifests/1".to_owned(), Reply::Body(INDEX, index("riscv64")));
    let (outcome, _) = pull_from(replies, "HOST/a/b:1").await;
    let text = minipod_nodeagent::report::chain(&outcome.expect_err("not for this machine"));
    assert!(text.contains("no image for linux/"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_is_found_by_every_digest_that_it_was_pulled_by() {
    let (mut replies, manifest, _) = image(b"ours");
    let arch = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let of_platform = digest(&manifest);
    let index = format!(
        r#"{{"schemaVersion":2,"mediaType":"{INDEX}","manifests":[{{"mediaType":"{MANIFEST}","digest":"{of_platform}","size":{},"platform":{{"architecture":"{arch}","os":"linux"}}}}]}}"#,
        manifest.len()
    );

    // The same image with a different manifest under another tag.
    let other = [manifest.as_slice(), b"\n"].concat();
    replies.insert("/v2/a/b/manifests/1".to_owned(), Reply::Body(INDEX, index.clone().into_bytes()));
    replies.insert("/v2/a/b/manifests/2".to_owned(), Reply::Body(MANIFEST, other.clone()));
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let image_name = |name: &str| format!("{}/a/b{name}", fake_registry.host);
    let by_digest =
        [digest(index.as_bytes()), of_platform, digest(&other)].map(|digest| image_name(&format!("@{digest}")));
    let mut pulled = Vec::new();
    for name in [image_name(":1"), by_digest[1].clone(), image_name(":2")] {
        pulled.push(pull(&puller, &name).await.expect(&name));
    }
    for digest in &by_digest {
        assert_eq!(store.get(digest).map(|image| image.id).as_ref(), Some(&pulled[0].id), "{digest}");
    }

    let local_image = store.get(&image_name(":1")).expect("here");
    for name in [image_name(":1"), image_name(":2"), by_digest[0].clone()] {
        assert!(puller.confirm(&name, &Keyring::default(), &local_image, false).await.expect("asked"), "{name}");
    }

    assert_eq!(store.get(&by_digest[0].replace("/a/b", "/a/c")), None, "of another repository");
    // A node's status lists the digests of the registry's tags first, then all other names.
    let mut digests = [by_digest[0].clone(), by_digest[2].clone()];
    digests.sort();
    assert_eq!(
        local_image.references(),
        [&digests[..], &[image_name(":1"), image_name(":2"), by_digest[1].clone()]].concat()
    );

    // A pod's status contains the digest that the registry has for the tag, or the digest that the pod specifies.
    let local_image = store.get(&image_name(":1")).expect("here");
    for (name, want) in [
        (image_name(":1"), Some(&by_digest[0])),
        (image_name(":2"), Some(&by_digest[2])),
        (by_digest[1].clone(), Some(&by_digest[1])),
        (image_name("/c:1"), None),
    ] {
        assert_eq!(local_image.pulled_as(&name).as_ref(), want, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_platform_image_may_target_another_architecture() {
    let (mut replies, _, layer) = image(b"foreign");
    let ours = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let config = String::from_utf8(config_of(&[&layer], "")).expect("text").replace(ours, "s390x").into_bytes();
    let manifest = manifest_of(&config, config.len() as u64, &[(digest(&layer), layer.len() as u64)]);
    let index = |platform: &str| {
        let entry = format!(r#"{{"mediaType":"{MANIFEST}","digest":"{}","size":1{platform}}}"#, digest(&manifest));
        Reply::Body(INDEX, format!(r#"{{"mediaType":"{INDEX}","manifests":[{entry}]}}"#).into_bytes())
    };

    replies.insert(format!("/v2/a/b/manifests/{}", digest(&manifest)), Reply::Body(MANIFEST, manifest.clone()));
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&config)), Reply::Body("x/y", config));
    let index_for_this_platform = index(&format!(r#","platform":{{"os":"linux","architecture":"{ours}"}}"#));
    for (reply, is_accepted) in [
        (Reply::Body(MANIFEST, manifest.clone()), true),
        (index_for_this_platform, true),
        (index(r#","platform":null"#), false),
    ] {
        replies.insert("/v2/a/b/manifests/1".to_owned(), reply);
        let (outcome, _) = pull_from(replies.clone(), "HOST/a/b:1").await;
        if is_accepted {
            let warning = outcome.expect("pulled").platform_warning().expect("it is for another one");
            assert!(warning.contains("for linux/s390x") && warning.ends_with(ours), "{warning}");
        } else {
            let text = minipod_nodeagent::report::chain(&outcome.expect_err("one of several, for others"));
            assert!(text.contains("an image for linux/s390x"), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_pulled_with_credentials_is_not_reused_without_them() {
    let (mut replies, manifest, private) = image(b"secret");
    let closed = |manifest| Reply::Secret("Basic dXNlcjp3b3Jk".into(), "Basic realm=\"x\"".into(), manifest);
    replies.insert("/v2/a/b/manifests/1".to_owned(), closed(manifest));

    // Adds an image whose config lists the private layer, but whose manifest gives `blob` as the layer.
    let mut add = |repository: &str, blob: &[u8], has_blob: bool| {
        let config = config_of(&[&private], &format!(r#","User":"{}""#, blob.len()));
        let manifest = manifest_of(&config, config.len() as u64, &[(digest(blob), blob.len() as u64)]);
        replies.insert(format!("/v2/{repository}/manifests/1"), Reply::Body(MANIFEST, manifest));
        replies.insert(format!("/v2/{repository}/blobs/{}", digest(&config)), Reply::Body("x/y", config));
        if has_blob {
            replies.insert(format!("/v2/{repository}/blobs/{}", digest(blob)), Reply::Body("x/y", blob.to_vec()));
        }
    };
    add("forged/c", &layer(b"anything"), true);
    add("lacks/c", &private, false);
    add("has/c", &private, true);

    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let image_name = |repository: &str| format!("{}/{repository}:1", fake_registry.host);
    let text = format!(r#"{{"auths": {{"{}": {{"auth": "dXNlcjp3b3Jk"}}}}}}"#, fake_registry.host);
    let keys = Registries::docker_config(text.as_bytes()).expect("as docker writes it");
    let progress = Progress::default();
    puller.pull(&image_name("a/b"), &keys, &progress).await.expect("open");
    for repository in ["forged/c", "lacks/c"] {
        pull(&puller, &image_name(repository)).await.expect_err("it does not have the layer");
    }

    // A pod with the credentials may use the layer and need not fetch it again. Other pods may not, although this
    // repository claims to have the layer.
    let lacking = puller.pull(&image_name("lacks/c"), &keys, &progress).await.expect("the layer is here");
    assert!(puller.confirm(&image_name("lacks/c"), &keys, &lacking, true).await.expect("asked"));
    assert!(!puller.confirm(&image_name("lacks/c"), &Keyring::default(), &lacking, true).await.expect("asked"));

    pull(&puller, &image_name("lacks/c")).await.expect_err("it does not have the layer");
    // A repository that really has the layer sends it to anybody. After that, every pod may use it.
    pull(&puller, &image_name("has/c")).await.expect("it has the layer");
    pull(&puller, &image_name("lacks/c")).await.expect("everybody has it");
    assert_no_leftovers(dir.path(), &store);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_that_a_pull_reuses_is_pinned_until_the_pull_finishes() {
    let (mut replies, _, shared) = image(b"shared");
    let own = layer(&vec![7; 1 << 20]);
    let config = config_of(&[&shared, &own], "");
    let layers = [&shared, &own].map(|layer| (digest(layer), layer.len() as u64));
    let manifest = manifest_of(&config, config.len() as u64, &layers);
    replies.insert("/v2/a/b/manifests/2".to_owned(), Reply::Body(MANIFEST, manifest));
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&config)), Reply::Body("x/y", config));

    let own_at = format!("/v2/a/b/blobs/{}", digest(&own));
    let slow = Reply::Slowly(own.clone(), 4, Duration::from_millis(200));
    for (reply, is_pulled) in [(slow, true), (Reply::Hangs(own), false)] {
        let fake_registry = FakeRegistry::start(replies.clone().into_iter().chain([(own_at.clone(), reply)]).collect());
        let dir = tempfile::tempdir().expect("a directory");
        let new_puller = if is_pulled { puller } else { short_timeout_puller };
        let (store, puller) = new_puller(dir.path(), &fake_registry.host);
        let [first, second] = ["1", "2"].map(|tag| format!("{}/a/b:{tag}", fake_registry.host));
        pull(&puller, &first).await.expect("pulled");

        let progress = Progress::default();
        let no_credentials = Keyring::default();
        let (outcome, ()) = tokio::join!(puller.pull(&second, &no_credentials, &progress), async {
            let began = Instant::now();
            // When the first bytes arrive, the pull has already decided which layers to fetch.
            while progress.now().bytes == 0 {
                assert!(began.elapsed() < WAIT_TIMEOUT, "it does not begin");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            store.remove(&first, &Default::default()).expect("nobody uses it");
        });
        assert_eq!(outcome.is_ok(), is_pulled, "{outcome:?}");
        assert_eq!(store.list().len(), usize::from(is_pulled));
        assert_eq!(puller.drop_retained_blobs(), !is_pulled, "half of a layer waits for the next attempt");

        // If the failed pull was the last user of a layer, the store removes the layer in the background.
        let began = Instant::now();
        while std::fs::read_dir(dir.path().join("layers")).expect("readable").count() > 2 * usize::from(is_pulled) {
            assert!(began.elapsed() < WAIT_TIMEOUT, "a layer stays that nobody needs");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_no_leftovers(dir.path(), &store);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_layer_is_repaired_by_digest_or_by_the_next_pull() {
    let (replies, manifest, _) = image(b"good");
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let tag = format!("{}/a/b:1", fake_registry.host);
    let image = pull(&puller, &tag).await.expect("pulled");

    let layer = &image.layers[0];
    let file = store.lower_dirs(&image)[0].join("file");
    let health = || store.check_layer(layer, &Pass::unlimited()).expect("checked");
    let by_digest = format!("{}/a/b@{}", fake_registry.host, digest(&manifest));
    assert_eq!(Vec::from_iter(image.registry_references()), std::slice::from_ref(&by_digest));

    std::fs::write(&file, "goad").expect("written");
    assert_eq!(health(), LayerHealth::Damaged);
    puller.repair_layer(layer, &by_digest, &Keyring::default(), u64::MAX).await.expect("repaired");
    assert_eq!((health(), store.list()), (LayerHealth::Intact, vec![image.clone()]));

    std::fs::remove_file(&file).expect("removed");
    assert_eq!(health(), LayerHealth::Damaged);
    let refusal = store.refuse_if_damaged(&image).expect_err("damaged").to_string();
    assert!(refusal.contains(&format!("`minictl image pull {tag} ")), "{refusal}");

    pull(&puller, &tag).await.expect("pulled again");
    assert_eq!((health(), std::fs::read(&file).expect("read")), (LayerHealth::Intact, b"good".to_vec()));
    assert_no_leftovers(dir.path(), &store);
}

/// The registry replies for the image in an archive, as the repository `a/b`, and the image's manifest.
fn replies_for(archive: &Path) -> (BTreeMap<String, Reply>, Vec<u8>) {
    let mut files = BTreeMap::new();
    let mut packed = tar::Archive::new(std::fs::File::open(archive).expect("open"));
    for entry in packed.entries().expect("a tar") {
        let mut entry = entry.expect("an entry");
        let name = entry.path().expect("a name").to_string_lossy().trim_start_matches("./").to_owned();
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut entry, &mut bytes).expect("read");
        files.insert(name, bytes);
    }

    let index: serde_json::Value = serde_json::from_slice(&files["index.json"]).expect("JSON");
    let digest = index["manifests"][0]["digest"].as_str().expect("a digest");
    let manifest = files[&format!("blobs/{}", digest.replace(':', "/"))].clone();
    let blobs = files.into_iter().filter_map(|(name, bytes)| {
        let hex = name.strip_prefix("blobs/sha256/")?;
        Some((format!("/v2/a/b/blobs/sha256:{hex}"), Reply::Body("x/y", bytes)))
    });
    (blobs.collect(), manifest)
}

#[test]
fn an_image_removed_during_a_registry_request_is_pulled_again() {
    on_a_node(|| async {
        let (mut replies, manifest) = replies_for(&archive("busybox"));
        // The slow response gives the test time to remove the image before the registry confirms it.
        let slow = Reply::Slowly(manifest, 8, Duration::from_secs(1));
        replies.insert("/v2/a/b/manifests/1".to_owned(), slow);
        let fake_registry = FakeRegistry::start(replies);
        let uid = "uid-again";
        let image = format!("{}/a/b:1", fake_registry.host);
        let mut node = Node::new().await;
        let named = LoadOptions { name: Some(image.clone()), ..LoadOptions::default() };
        store(&node.data_dir()).load(&archive("busybox"), &named).expect("load");
        node.flags.push(format!("--registry-http={}", fake_registry.host));
        node.start(&[]);

        let mut pod = support::scripts(uid, "Never", 0, &[("a:app", "true")]);
        let app = &mut pod.spec_mut().containers[0];
        (app.image, app.image_pull_policy) = (image.clone(), "Always".to_owned());
        node.api.put(pod).await;
        let requests = || (fake_registry.requests() > 0).then_some(());
        node.api.wait_for("a question to the registry", requests, || node.agent_log()).await;

        let prune = Request::ImagePrune(ImagePruneRequest { nodes: Vec::new(), all: true, force: false });
        let mut tunnel = node.api.open("", prune).await;
        let gone = loop {
            match tunnel.next().await {
                Some(Frame::Images(list)) => break list.images,
                Some(_) => {}
                None => panic!("no response\n{}", node.agent_log()),
            }
        };
        assert!(gone.iter().any(|gone| gone.names.contains(&image)), "{gone:?}");

        let status = node.wait(uid, "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_give_access_to_private_images() {
    let (mut replies, manifest, _) = image(b"secret");
    // `dXNlcjp3b3Jk` is the Base64 form of `user:word`.
    replies.insert(
        "/v2/a/b/manifests/1".to_owned(),
        Reply::Secret("Basic dXNlcjp3b3Jk".into(), "Basic realm=\"x\"".into(), manifest),
    );
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let reference = format!("{}/a/b:1", fake_registry.host);
    let error = pull(&puller, &reference).await.expect_err("closed");
    assert!(matches!(error, PullError::Unauthorized { .. }), "{error:?}");

    let text = format!(r#"{{"auths": {{"http://{}/v1/": {{"auth": "dXNlcjp3b3Jk"}}}}}}"#, fake_registry.host);
    let credentials = Registries::docker_config(text.as_bytes()).expect("as docker writes it");
    let repository = format!("{}/a/b", fake_registry.host);
    let own = Credentials { user: "user".into(), password: "word".into() };
    assert_eq!(credentials.for_repository(&repository), [&own]);
    assert!(!format!("{credentials:?}").contains("word"), "passwords are not for logs");
    let progress = Progress::default();
    let record = puller.pull(&reference, &credentials, &progress).await.expect("open");
    let progress = progress.now();
    assert!(progress.bytes > 0 && progress.bytes == progress.of_bytes, "{progress:?}");

    // Pods may use the local image if they have the credentials, or if the registry gives them the image without
    // credentials. A digest cannot change, so for a digest the agent contacts the registry only to check this access.
    let no_credentials = Keyring::default();
    let now = || store.get(record.id.as_str()).expect("it is here").access;
    let allows =
        |has: &Keyring| now().allows(&record.id, &repository, |repository| puller.credentials_for(repository, has));
    assert!(allows(&credentials) && !allows(&no_credentials));
    let error = puller.confirm(&reference, &no_credentials, &record, true).await.expect_err("closed");
    assert!(matches!(error, PullError::Unauthorized { .. }), "{error:?}");
    let pinned = format!("{repository}@{}", record.manifest_digest.clone().expect("of a registry"));
    let requests = fake_registry.requests();
    assert!(puller.confirm(&pinned, &no_credentials, &record, false).await.expect("it cannot change"));
    assert!(fake_registry.requests() == requests && !allows(&no_credentials));
    assert!(puller.confirm(&pinned, &no_credentials, &record, true).await.expect("by its digest it is open"));
    assert!(fake_registry.requests() > requests && allows(&no_credentials));
    for bad in ["", "7", r#"{"auths": {"x": {"username": "u"}}}"#, r#"{"auths": {"x": {"auth": "%%"}}}"#] {
        assert!(Registries::docker_config(bad.as_bytes()).is_err(), "{bad}");
    }
    // docker writes this if it uses a credential helper.
    let text = r#"{"auths": {"https://index.docker.io/v1/": {}, "x": {"auth": "dXNlcjp3b3Jk"}}, "credsStore": "pass"}"#;
    let read = Registries::docker_config(text.as_bytes()).expect("as docker writes it");
    assert!(read.for_repository("docker.io/a").is_empty() && read.for_repository("x/a") == [&own]);
    // In that case, the error must mention the credential helper.
    let text = format!(r#"{{"auths": {{"{}": {{}}}}, "credsStore": "pass"}}"#, fake_registry.host);
    let helper_config = Registries::docker_config(text.as_bytes()).expect("as docker writes it");
    let error = puller.pull(&reference, &helper_config, &Progress::default()).await.expect_err("closed").to_string();
    assert!(error.contains("leaves its credentials to docker-credential-pass"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_token_is_exchanged_for_an_access_token() {
    let (mut replies, manifest, _) = image(b"secret");
    let challenge = "Bearer realm=\"http://HOST/token\",service=\"its & name\"";
    replies.insert(
        "/v2/a/b/manifests/1".to_owned(),
        Reply::Secret("Bearer short".to_owned(), challenge.to_owned(), manifest),
    );

    let parts = &[
        "grant_type=refresh_token",
        "refresh_token=long%2Bone",
        "service=its+%26+name",
        "scope=repository%3Aa%2Fb%3Apull",
        "client_id=",
    ];
    replies.insert("/token".to_owned(), Reply::Form(parts, br#"{"access_token": "short"}"#.to_vec()));

    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (_, puller) = puller(dir.path(), &fake_registry.host);

    // `az acr login` writes this format.
    let auth = "MDAwMDAwMDAtMDAwMC0wMDAwLTAwMDAtMDAwMDAwMDAwMDAwOg==";
    let text =
        format!(r#"{{"auths": {{"{}": {{"auth": "{auth}", "identitytoken": "long+one"}}}}}}"#, fake_registry.host);
    let keys = Registries::docker_config(text.as_bytes()).expect("readable");
    puller.pull(&format!("{}/a/b:1", fake_registry.host), &keys, &Progress::default()).await.expect("the token opens");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_working_registry_credential_among_several_is_found_and_remembered() {
    let (mut replies, manifest, _) = image(b"secret");
    let closed = Reply::Secret("Basic dXNlcjp3b3Jk".into(), "Basic realm=\"x\"".into(), manifest);
    replies.insert("/v2/a/b/manifests/1".to_owned(), closed);
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let host = &fake_registry.host;
    let reference = format!("{}/a/b:1", fake_registry.host);
    let keys = |entries: &[(&str, &str)]| {
        let entries: Vec<String> = entries
            .iter()
            .map(|(location, word)| format!(r#""{host}{location}": {{"username": "user", "password": "{word}"}}"#))
            .collect();
        Registries::docker_config(format!(r#"{{"auths": {{{}}}}}"#, entries.join(",")).as_bytes()).expect("readable")
    };
    // The right password is `word`. The keyring `wrong` has it only for another repository, so the client must not send
    // it. The keyring `right` has it for the whole registry.
    let wrong = keys(&[("/a", "a"), ("/other", "word")]);
    let mut right = keys(&[("/a/b", "b"), ("", "word")]);
    right.append(wrong.clone());
    let progress = Progress::default();
    let error = puller.pull(&reference, &wrong, &progress).await.expect_err("closed");
    assert!(matches!(error, PullError::Unauthorized { .. }), "{error:?}");
    let record = puller.pull(&reference, &right, &progress).await.expect("the third one opens");
    let allows = |keys: &Keyring| {
        let access = store.get(record.id.as_str()).expect("it is here").access;
        access.allows(&record.id, &format!("{host}/a/b"), |repository| puller.credentials_for(repository, keys))
    };
    assert!(allows(&right) && allows(&keys(&[("", "word")])) && !allows(&wrong));
    assert!(puller.confirm(&reference, &right, &record, true).await.expect("open"));
    assert!(puller.confirm(&reference, &wrong, &record, true).await.is_err() && !allows(&wrong));

    // The puller tries the node's own credentials after the pod's.
    let registries =
        Registries { plain_http: vec![host.clone()], credentials: keys(&[("", "word")]), ..Registries::default() };
    let puller = Puller::new(store.clone(), registries);
    puller.pull(&reference, &wrong, &progress).await.expect("the node's opens");
    assert!(allows(&wrong), "what the node gets is everybody's");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_of_the_node_may_change() {
    let (mut replies, manifest, _) = image(b"secret");
    let closed = Reply::Secret("Basic dXNlcjp3b3Jk".into(), "Basic realm=\"x\"".into(), manifest);
    replies.insert("/v2/a/b/manifests/1".to_owned(), closed);
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("config.json");
    let write = |word: &str| {
        let text =
            format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "{word}"}}}}}}"#, fake_registry.host);
        std::fs::write(&file, text).expect("written");
    };
    write("old");

    let registries = Registries {
        plain_http: vec![fake_registry.host.clone()],
        credentials: Registries::read_credentials(&file).expect("readable"),
        credentials_file: Some(file.clone()),
        ..Registries::default()
    };
    let puller = Puller::new(store(dir.path()), registries);
    let reference = format!("{}/a/b:1", fake_registry.host);
    let error = pull(&puller, &reference).await.expect_err("that one is over");
    assert!(matches!(error, PullError::Unauthorized { .. }), "{error:?}");

    write("word");
    pull(&puller, &reference).await.expect("the new one opens");
}

#[test]
fn a_pod_uses_its_own_pull_secrets() {
    on_a_node(|| async {
        let registry = Registry::closed();
        registry.push_as(&archive("busybox"), "team/busybox:1", &["--dest-creds=user:word"]);
        let host = registry.host.clone();
        let mut node = Node::new().await;
        node.flags.push(format!("--registry-http={host}"));
        node.start(&[]);
        let manifest = |name: &str, secret: &str| {
            pod(
                &format!(
                    "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  \
                     terminationGracePeriodSeconds: 0\n  imagePullSecrets: [{{name: {secret}}}]\n  containers:\n    \
                     - {{name: app, image: '{}/team/busybox:1', imagePullPolicy: Always, command: ['true']}}\n",
                    host
                ),
                name,
            )
        };
        // Without the Secret, the registry refuses the pull. The agent must report both problems.
        node.api.put(manifest("uid-closed", "none")).await;
        for reason in ["FailedToRetrieveImagePullSecret", "Failed"] {
            let has_event = || node.api.events("uid-closed").iter().any(|event| event == reason).then_some(());
            node.api.wait_for(reason, has_event, || node.agent_log()).await;
        }
        let config = format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "word"}}}}}}"#, host);
        let secret = Secret {
            metadata: Some(ObjectMeta {
                name: "registry".into(),
                namespace: "default".into(),
                ..ObjectMeta::default()
            }),
            data: [(".dockerconfigjson".to_owned(), config.into_bytes().into())].into(),
            ..Secret::default()
        };
        node.api.put_source("registry", ToAgent::Secret(secret)).await;
        node.api.put(manifest("uid-open", "registry")).await;
        let status = node.wait("uid-open", "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));
        let id = &container(&status, "app").image_id;
        assert!(id.starts_with(&format!("{host}/team/busybox@sha256:")), "{id}: a registry's digest");

        // The node has the image now. Pods with the credentials may use it, even if the registry is unreachable, and
        // other pods may not (KEP-2535).
        let with_policy = |name: &str, secret: &str, policy: &str| {
            let mut pod = manifest(name, secret);
            pod.spec_mut().containers[0].image_pull_policy = policy.to_owned();
            pod
        };
        for (uid, policy, reason, part) in [
            ("uid-thief", "IfNotPresent", "ErrImagePull", "wants credentials"),
            ("uid-denied", "Never", "ErrImageNeverPull", "for pods with credentials that this one does not have"),
        ] {
            node.api.put(with_policy(uid, "none", policy)).await;
            let waits = |status: &PodStatus| support::waiting_reason(container(status, "app")) == Some(reason);
            let status = node.wait(uid, reason, waits).await;
            let state_text = format!("{:?}", container(&status, "app").state);
            assert!(state_text.contains(part), "{state_text}");
        }
        drop(registry);
        for (uid, policy) in [("uid-twice", "IfNotPresent"), ("uid-never-twice", "Never")] {
            node.api.put(with_policy(uid, "registry", policy)).await;
            let status = node.wait(uid, "its end", ended("app")).await;
            assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));
        }
        node.api.put(with_policy("uid-asks", "registry", "Always")).await;
        let waits = |status: &PodStatus| support::waiting_reason(container(status, "app")) == Some("ErrImagePull");
        let status = node.wait("uid-asks", "that its image is not confirmed", waits).await;
        let state_text = format!("{:?}", container(&status, "app").state);
        assert!(state_text.contains("IfNotPresent takes it unasked"), "{state_text}");
        // The same image was also loaded from a file, under another name. Every pod may use it by that name.
        node.api.put(support::scripts("uid-loaded", "Never", 0, &[("a:app", "true")])).await;
        let status = node.wait("uid-loaded", "its end", ended("app")).await;
        let id = &container(&status, "app").image_id;
        assert!(id.starts_with("sha256:"), "{id}: no registry gave it");
        for uid in [
            "uid-closed",
            "uid-open",
            "uid-thief",
            "uid-denied",
            "uid-twice",
            "uid-never-twice",
            "uid-asks",
            "uid-loaded",
        ] {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
    });
}

// -------------------------------------------------------------------------------------------- hostile registries

/// This process's peak memory usage, in bytes.
fn peak_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("readable");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the kernel says it");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
}

#[tokio::test(flavor = "multi_thread")]
async fn every_registry_operation_is_bounded() {
    let (good, manifest, layer_bytes) = image(b"hello");
    let config = config_of(&[&layer_bytes], "");
    let url_path = |kind: &str, digest: &dyn std::fmt::Display| format!("/v2/a/b/{kind}/{digest}");
    let tag = "/v2/a/b/manifests/1".to_owned();
    let layer_at = url_path("blobs", &digest(&layer_bytes));
    let bearer = || Reply::Unauthorized("Bearer realm=\"http://HOST/token\",service=\"x\"".to_owned());
    let manifest_with = |sizes: (u64, u64), count: usize| {
        Reply::Body(MANIFEST, manifest_of(&config, sizes.0, &vec![(digest(&layer_bytes), sizes.1); count]))
    };

    let small = (config.len() as u64, layer_bytes.len() as u64);
    let token = ("/token".to_owned(), Reply::Body("application/json", br#"{"token": "x"}"#.to_vec()));

    // For each case: a description, the changed replies, the expected error and the maximum number of requests.
    type Overrides = Vec<(String, Reply)>;
    let cases: Vec<(&str, Overrides, &str, usize)> = vec![
        ("endless manifest", vec![(tag.clone(), Reply::Endless("200 OK"))], "more than 4194304 bytes", 2),
        ("dripping manifest", vec![(tag.clone(), Reply::Drips(manifest.clone()))], "not complete after 4 s", 2),
        ("endless error", vec![(tag.clone(), Reply::Endless("500 Oops"))], "answers 500", 7),
        ("endless config", vec![(url_path("blobs", &digest(&config)), Reply::Endless("200 OK"))], "longer", 3),
        ("endless layer", vec![(layer_at.clone(), Reply::Endless("200 OK"))], "longer", 4),
        ("dripping layer", vec![(layer_at.clone(), Reply::Drips(layer_bytes.clone()))], "not complete after 4 s", 4),
        ("a config of any size", vec![(tag.clone(), manifest_with((u64::MAX, small.1), 1))], "limit of 4194304", 2),
        (
            "a layer of any size",
            vec![(tag.clone(), manifest_with((small.0, u64::MAX), 2))],
            "layers of 1844674407370955",
            3,
        ),
        ("any number of layers", vec![(tag.clone(), manifest_with(small, 5000))], "limit of 128 layers", 3),
        ("never enough tokens", vec![(tag.clone(), bearer()), token], "credentials", 3),
        (
            "an endless token",
            vec![(tag.clone(), bearer()), ("/token".to_owned(), Reply::Endless("200 OK"))],
            "more than 1048576 bytes",
            2,
        ),
        ("no token", vec![(tag.clone(), bearer())], "has no such image, or wants credentials", 2),
        (
            "no tokens today",
            vec![(tag.clone(), bearer()), ("/token".to_owned(), Reply::Endless("503 Oops"))],
            "answers 503",
            12,
        ),
        ("a ring", vec![(tag.clone(), Reply::Redirect("http://HOST/v2/a/b/manifests/1".into()))], "too often", 11),
        ("nowhere", vec![(tag.clone(), Reply::Redirect("http://[".into()))], "no URL", 1),
    ];

    let before = peak_bytes();
    for (what, lies, expected, max_requests) in cases {
        let began = Instant::now();
        let (outcome, requests) = pull_from(good.clone().into_iter().chain(lies).collect(), "HOST/a/b:1").await;
        let text = minipod_nodeagent::report::chain(&outcome.expect_err(what));
        // A busy machine can cause a timeout instead of the expected error.
        assert!(text.contains(expected) || text.contains("operation timed out"), "{what}: {text}");
        assert!(requests <= max_requests, "{what}: {requests} requests");
        assert!(began.elapsed() < Duration::from_secs(15), "{what}: {:?}", began.elapsed());
    }

    let grown = peak_bytes().saturating_sub(before);
    assert!(grown < 256 << 20, "{grown} bytes for answers of which none may take more than 4 MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_cannot_redirect_to_host_local_addresses() {
    let (good, _, layer_bytes) = image(b"hello");
    let layer_at = format!("/v2/a/b/blobs/{}", digest(&layer_bytes));
    let victim = FakeRegistry::start([("/secret".to_owned(), Reply::Body("x/y", layer_bytes.clone()))].into());
    let port = victim.host.split_once(':').expect("with a port").1.to_owned();
    // Listen on the same port of the IPv6 loopback address too.
    let ipv6_socket = std::net::TcpListener::bind(format!("[::1]:{port}")).expect("free");
    ipv6_socket.set_nonblocking(true).expect("set");
    for location in ["http://127.0.0.1", "https://127.0.0.1", "http://localhost", "https://localhost", "https://[::1]"]
    {
        let location = format!("{location}:{port}/secret");
        let wants = Reply::Unauthorized(format!("Bearer realm=\"{location}\""));
        for (url_path, lie) in
            [(layer_at.clone(), Reply::Redirect(location.clone())), ("/v2/a/b/manifests/1".to_owned(), wants)]
        {
            let (outcome, _) =
                pull_from(good.clone().into_iter().chain([(url_path, lie)]).collect(), "HOST/a/b:1").await;
            let text = minipod_nodeagent::report::chain(&outcome.expect_err(&location));
            assert!(text.contains("sends us on to") || text.contains("this machine itself"), "{location}: {text}");
        }
    }
    assert_eq!(victim.requests(), 0, "somebody was there");
    assert!(ipv6_socket.accept().is_err(), "somebody was there");

    // If the operator has listed the address as a registry, the client must follow the redirect.
    let fake_registry = FakeRegistry::start(
        good.into_iter().chain([(layer_at, Reply::Redirect(format!("http://{}/secret", victim.host)))]).collect(),
    );
    let dir = tempfile::tempdir().expect("a directory");
    let plain_http = vec![fake_registry.host.clone(), victim.host.clone()];
    let puller = Puller::new(store(dir.path()), Registries { plain_http, ..Registries::default() });
    pull(&puller, &format!("{}/a/b:1", fake_registry.host)).await.expect("it is where it was sent to");
    assert_eq!(victim.requests(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_target_gets_no_credentials() {
    let stranger = FakeRegistry::start([("/x".to_owned(), Reply::Unauthorized("Basic realm=\"x\"".to_owned()))].into());
    let sends = Reply::Redirect(format!("http://{}/x", stranger.host));
    let fake_registry = FakeRegistry::start([("/v2/a/b/manifests/1".to_owned(), sends)].into());
    let dir = tempfile::tempdir().expect("a directory");
    let plain_http = vec![fake_registry.host.clone(), stranger.host.clone()];
    let puller = Puller::new(store(dir.path()), Registries { plain_http, ..Registries::default() });
    let text = format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "word"}}}}}}"#, fake_registry.host);
    let keys = Registries::docker_config(text.as_bytes()).expect("readable");
    let refused = puller.pull(&format!("{}/a/b:1", fake_registry.host), &keys, &Progress::default()).await;
    assert!(matches!(refused, Err(PullError::Unauthorized { .. })), "{refused:?}");

    // The client must stop after the other server's first response, which demands the password.
    assert_eq!((fake_registry.requests(), stranger.requests()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn digest_lookup_falls_back_to_get_if_head_is_unsupported() {
    for status in ["404 Not Found", "405 Method Not Allowed"] {
        let (mut replies, manifest, _) = image(b"ours");
        replies.insert("/v2/a/b/manifests/1".to_owned(), Reply::GetOnly(manifest.clone(), status));
        let fake_registry = FakeRegistry::start(replies);
        let dir = tempfile::tempdir().expect("a directory");
        let (_, puller) = puller(dir.path(), &fake_registry.host);
        let found =
            puller.digest(&format!("{}/a/b:1", fake_registry.host), &Keyring::default()).await.expect("it has it");
        assert_eq!(found, digest(&manifest), "{status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_do_not_reveal_blob_access_secrets() {
    let (mut replies, _, layer) = image(b"hello");
    let (_dead, dead) = unused_address();
    let signed = Reply::Redirect(format!("http://{dead}/blob?signature=secret"));
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&layer)), signed);
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let plain_http = vec![fake_registry.host.clone(), dead.clone()];
    let puller = Puller::new(store(dir.path()), Registries { plain_http, ..Registries::default() });
    let error = pull(&puller, &format!("{}/a/b:1", fake_registry.host)).await.expect_err("nobody is there");
    let text = minipod_nodeagent::report::chain(&error);
    assert!(text.contains(&format!("{dead}/blob")) && !text.contains("secret"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_includes_a_layer_that_another_pull_fetches() {
    let (mut replies, _, layer) = image(&vec![7; 1 << 20]);
    let size = layer.len() as u64;
    let slow = Reply::Slowly(layer.clone(), 4, Duration::from_millis(200));
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&layer)), slow);
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (_, puller) = puller(dir.path(), &fake_registry.host);
    let reference = format!("{}/a/b:1", fake_registry.host);
    let one = Progress::default();
    let two = Progress::default();
    let none = Keyring::default();
    let ((first, second), between) = tokio::join!(
        async { tokio::join!(puller.pull(&reference, &none, &one), puller.pull(&reference, &none, &two)) },
        async {
            let began = Instant::now();
            loop {
                let now = [one.now(), two.now()];
                if now.iter().all(|now| now.of_bytes > 0 && now.bytes > 0) {
                    return now;
                }
                assert!(began.elapsed() < WAIT_TIMEOUT, "{now:?}");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    );

    assert_eq!(first.expect("pulled").id, second.expect("pulled").id);
    assert!(between.iter().all(|now| now.of_bytes == size && now.bytes < size), "{between:?}");
    assert_eq!([one.now().bytes, two.now().bytes], [size, size]);

    // Each pull asks twice for the manifest, because HEAD tells no digest, and once for the config. The layer
    // is shared.
    assert_eq!(fake_registry.requests(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_layer_download_resumes() {
    let (mut replies, _, layer) = image(&vec![7; 1 << 20]);
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&layer)), Reply::BreaksOff(layer.clone(), 300_000));
    let fake_registry = FakeRegistry::start(replies);
    let dir = tempfile::tempdir().expect("a directory");
    let (_, puller) = puller(dir.path(), &fake_registry.host);
    let progress = Progress::default();
    puller.pull(&format!("{}/a/b:1", fake_registry.host), &Keyring::default(), &progress).await.expect("pulled");
    assert_eq!(progress.now().bytes, layer.len() as u64, "nothing counts twice");

    // Two requests for the manifest, one for the config, and four for parts of the layer.
    assert_eq!(fake_registry.requests(), 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_is_complete_despite_an_unclean_close_after_its_last_byte() {
    let (mut replies, _, layer) = image(b"hello");
    replies.insert(format!("/v2/a/b/blobs/{}", digest(&layer)), Reply::NoFinalChunk(layer));
    let (outcome, requests) = pull_from(replies, "HOST/a/b:1").await;
    outcome.expect("all of it is here");
    assert_eq!(requests, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn transient_registry_failures_are_retried() {
    let (good, _, _) = image(b"hello");
    let busy = || Reply::Status("429 Too Many Requests\r\nRetry-After: 0", b"slow down".to_vec());
    let down = || Reply::Status("503 Service Unavailable", b"<html>".to_vec());
    let in_turn = |reply: Reply| Reply::Sequence(Arc::default(), vec![busy(), down(), Reply::HangsUp, reply]);
    let replies = good.clone().into_iter().map(|(path, reply)| (path, in_turn(reply))).collect();
    let (outcome, requests) = pull_from(replies, "HOST/a/b:1").await;
    outcome.expect("it has it in the end");
    assert_eq!(requests, 13);

    // If a registry requests a long delay, the pull fails at once. The pod's next attempt comes later.
    let away = Reply::Status("503 Service Unavailable\r\nRetry-After: 3600", Vec::new());
    let replies = good.into_keys().map(|path| (path, away.clone())).collect();
    let (outcome, requests) = pull_from(replies, "HOST/a/b:1").await;
    let text = minipod_nodeagent::report::chain(&outcome.expect_err("away"));
    assert!(text.ends_with("503 Service Unavailable (it wants to be asked again in 3600 s)"), "{text}");
    assert_eq!(requests, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_resumes_from_the_previous_failed_pull() {
    const CUT: usize = 600_000;
    let small = layer(b"small");
    let large = layer(&vec![7; 1 << 20]);
    let config = config_of(&[&small, &large], "");
    let layers = [&small, &large].map(|layer| (digest(layer), layer.len() as u64));
    let manifest = manifest_of(&config, config.len() as u64, &layers);
    let blob = |bytes: &[u8]| format!("/v2/a/b/blobs/{}", digest(bytes));
    let (may_answer, of_small, of_large): (Arc<AtomicBool>, Arc<AtomicUsize>, Arc<AtomicUsize>) = Default::default();
    let broken = Reply::Status("400 Bad Request", Vec::new());

    // The last response is cut off after 600,000 bytes, so the pull succeeds only if it requests the rest of the layer
    // rather than all of it.
    let parts = vec![
        Reply::BreaksOff(large.clone(), CUT),
        Reply::When(may_answer.clone(), Box::new(broken)),
        Reply::BreaksOff(large.clone(), CUT),
    ];
    let fake_registry = FakeRegistry::start(BTreeMap::from([
        ("/v2/a/b/manifests/1".to_owned(), Reply::Body(MANIFEST, manifest)),
        (blob(&small), Reply::Sequence(of_small.clone(), vec![Reply::Body("x/y", small.clone())])),
        (blob(&large), Reply::Sequence(of_large.clone(), parts)),
        (blob(&config), Reply::Body("x/y", config)),
    ]));

    let dir = tempfile::tempdir().expect("a directory");
    let (store, puller) = puller(dir.path(), &fake_registry.host);
    let reference = format!("{}/a/b:1", fake_registry.host);
    let progress = Progress::default();
    let no_credentials = Keyring::default();
    let all = (small.len() + large.len()) as u64;
    let (first, ()) = tokio::join!(puller.pull(&reference, &no_credentials, &progress), async {
        let began = Instant::now();
        while progress.now().bytes < (small.len() + CUT) as u64 {
            assert!(began.elapsed() < WAIT_TIMEOUT, "{:?}", progress.now());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        may_answer.store(true, Ordering::Relaxed);
    });
    let text = minipod_nodeagent::report::chain(&first.expect_err("it is broken"));
    assert!(text.contains("it answers 400"), "{text}");

    puller.pull(&reference, &no_credentials, &progress).await.expect("pulled");
    assert_eq!((of_small.load(Ordering::Relaxed), of_large.load(Ordering::Relaxed)), (1, 3));
    assert_eq!(progress.now().bytes, all);
    assert_no_leftovers(dir.path(), &store);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_registry_blocks_no_other() {
    let (good, _, layer_bytes) = image(b"hello");
    let mut slow = good.clone();
    slow.insert(format!("/v2/a/b/blobs/{}", digest(&layer_bytes)), Reply::Hangs(layer_bytes));
    let slow = FakeRegistry::start(slow);
    let honest = FakeRegistry::start(good);
    let dir = tempfile::tempdir().expect("a directory");
    let plain_http = vec![slow.host.clone(), honest.host.clone()];
    let idle_timeout = Duration::from_secs(60);
    let puller =
        Arc::new(Puller::new(store(dir.path()), Registries { plain_http, idle_timeout, ..Registries::default() }));
    let stuck = tokio::spawn({
        let puller = puller.clone();
        let reference = format!("{}/a/b:1", slow.host);
        async move { pull(&puller, &reference).await.map(drop) }
    });

    // Wait for the requests for the manifest, the config and the layer, which never arrives completely.
    let began = Instant::now();
    while slow.requests() < 4 {
        assert!(began.elapsed() < WAIT_TIMEOUT && !stuck.is_finished(), "it does not get to the layer");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let reference = format!("{}/a/b:1", honest.host);
    let pulled = tokio::time::timeout(Duration::from_secs(20), pull(&puller, &reference)).await;
    pulled.expect("it does not wait for the other").expect("the layer is here, from whom it was asked of");
    assert!(!stuck.is_finished());
    stuck.abort();
}
