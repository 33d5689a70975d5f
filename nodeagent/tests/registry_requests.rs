//! Tests which requests a node sends to a registry that behaves like Docker Hub: it counts each GET of a manifest,
//! fails now and then, and may be behind a project's own domain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use minipod_nodeagent::image::Keyring;
use minipod_nodeagent::image::pull::{Progress, PullError, Puller, Registries};
use minipod_nodeagent::report::chain;
use tempfile::TempDir;

use crate::pull::{pull, store};
use crate::support::fake_registry::{FakeRegistry, INDEX, MANIFEST, Reply, digest, image};

type Replies = BTreeMap<String, Reply>;

const TAG: &str = "/v2/a/b/manifests/1";
/// `user:word`.
const PASSWORD: &str = "Basic dXNlcjp3b3Jk";

/// The paths and replies of an image with an index.
struct IndexedImage {
    replies: Replies,
    index: String,
    manifest: String,
    layer: String,
}

fn indexed_image(content: &[u8]) -> IndexedImage {
    let (mut replies, manifest, layer) = image(content);
    let entry = serde_json::json!({"mediaType": MANIFEST, "digest": digest(&manifest), "size": manifest.len()});
    let index = serde_json::json!({"mediaType": INDEX, "manifests": [entry]}).to_string().into_bytes();

    let [index_path, manifest_path] = [&index, &manifest].map(|bytes| format!("/v2/a/b/manifests/{}", digest(bytes)));
    replies.insert(TAG.to_owned(), Reply::Manifest(INDEX, index.clone()));
    replies.insert(index_path.clone(), Reply::Manifest(INDEX, index));
    replies.insert(manifest_path.clone(), Reply::Manifest(MANIFEST, manifest));

    let layer = format!("/v2/a/b/blobs/{}", digest(&layer));
    IndexedImage { replies, index: index_path, manifest: manifest_path, layer }
}

fn map_replies(replies: Replies, change: impl Fn(&str, Reply) -> Reply) -> Replies {
    replies.into_iter().map(|(path, reply)| (path.clone(), change(&path, reply))).collect()
}

/// Makes all replies require the token, which `/token` gives to anybody.
fn with_token(replies: Replies, token: &str, parameters: &str) -> Replies {
    let challenge = format!("Bearer realm=\"http://HOST/token\"{parameters}");
    let protect = |_: &str, reply| Reply::Protected(format!("Bearer {token}"), challenge.clone(), Box::new(reply));

    let mut replies = map_replies(replies, protect);
    let body = serde_json::json!({"token": token}).to_string().into_bytes();
    replies.insert("/token".to_owned(), Reply::Body("application/json", body));
    replies
}

fn in_turn(replies: Vec<Reply>) -> Reply {
    Reply::Sequence(Arc::default(), replies)
}

fn status(status: &'static str) -> Reply {
    Reply::Status(status, Vec::new())
}

fn puller_for(registries: &[&FakeRegistry]) -> (TempDir, Puller) {
    let dir = tempfile::tempdir().expect("a directory");
    let plain_http = registries.iter().map(|registry| registry.host.clone()).collect();
    let settings = Registries { plain_http, idle_timeout: Duration::from_secs(10), ..Registries::default() };

    let puller = Puller::new(store(dir.path()), settings);
    (dir, puller)
}

fn tag_at(registry: &FakeRegistry) -> String {
    format!("{}/a/b:1", registry.host)
}

fn login(registry: &FakeRegistry, password: &str) -> Keyring {
    let config = serde_json::json!({"auths": {&registry.host: {"username": "user", "password": password}}});
    Registries::docker_config(config.to_string().as_bytes()).expect("readable")
}

#[tokio::test(flavor = "multi_thread")]
async fn one_500_fails_no_token_manifest_or_blob() {
    let replies = with_token(indexed_image(b"hello").replies, "t", "");
    let fail_once = |_: &str, reply| in_turn(vec![status("500 Internal Server Error"), reply]);

    let registry = FakeRegistry::start(map_replies(replies.clone(), fail_once));
    let (_dir, puller) = puller_for(&[&registry]);
    puller.inspect(&tag_at(&registry), &Keyring::default()).await.expect("inspected");

    let registry = FakeRegistry::start(map_replies(replies, fail_once));
    let (_dir, puller) = puller_for(&[&registry]);
    pull(&puller, &tag_at(&registry)).await.expect("pulled");
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_inspections_and_update_checks_share_one_get_of_each_manifest() {
    let IndexedImage { replies, index, manifest, .. } = indexed_image(b"hello");
    let registry = FakeRegistry::start(with_token(replies, "t", ""));
    let (_dir, puller) = puller_for(&[&registry]);
    let tag = tag_at(&registry);
    let anonymous = Keyring::default();

    let replicas = join_all((0..6).map(|_| pull(&puller, &tag)));
    let (pulled, inspected) = tokio::join!(replicas, puller.inspect(&tag, &anonymous));
    assert!(pulled.iter().all(Result::is_ok) && inspected.is_ok(), "{pulled:?} {inspected:?}");

    let newest = puller.digest(&tag, &anonymous).await.expect("resolved");
    let pinned = format!("{}/a/b@{newest}", registry.host);
    puller.inspect(&pinned, &anonymous).await.expect("inspected");
    puller.pull_ahead(&pinned, &anonymous, &Progress::default()).await.expect("pulled");

    assert_eq!(registry.manifest_gets(), [index, manifest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_that_keeps_failing_at_a_layer_gets_its_manifests_once() {
    let IndexedImage { mut replies, index, manifest, layer } = indexed_image(b"hello");
    replies.insert(layer, status("400 Bad Request"));
    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry]);

    for _ in 0..3 {
        let error = chain(&pull(&puller, &tag_at(&registry)).await.expect_err("a broken layer"));
        assert!(error.contains("it answers 400"), "{error}");
    }
    assert_eq!(registry.manifest_gets(), [index, manifest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_manifest_hides_no_moved_tag() {
    let [old, new] = [b"old", b"new"].map(|content| indexed_image(content));
    let moving = in_turn([&old, &new, &old].map(|image| image.replies[TAG].clone()).into());
    let mut replies: Replies = old.replies.into_iter().chain(new.replies).collect();
    replies.insert(TAG.to_owned(), moving);
    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry]);

    for expected in [&old.index, &new.index, &old.index] {
        let pulled = pull(&puller, &tag_at(&registry)).await.expect("pulled");
        let tagged = pulled.pulled_as(&tag_at(&registry)).expect("a digest");
        assert_eq!(tagged.rsplit('@').next(), expected.rsplit('/').next());
    }
    assert_eq!(registry.manifest_gets(), [old.index, old.manifest, new.index, new.manifest]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_manifest_gives_no_access() {
    // The blobs are open, so only the manifests protect the image.
    let IndexedImage { replies, index, manifest, .. } = indexed_image(b"private");
    let stolen_index = replies[TAG].clone();
    let mut replies = map_replies(replies, |path, reply| {
        let is_manifest = path.contains("/manifests/");
        if is_manifest { Reply::Protected(PASSWORD.into(), "Basic".into(), Box::new(reply)) } else { reply }
    });
    for (path, reply) in replies.clone().into_iter().filter(|(path, _)| path.contains("/blobs/")) {
        replies.insert(path.replace("/a/b/", "/thief/"), reply);
    }
    replies.insert("/v2/thief/manifests/1".to_owned(), stolen_index);

    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry]);
    let tag = tag_at(&registry);
    puller.pull(&tag, &login(&registry, "word"), &Progress::default()).await.expect("pulled");

    let pinned = [&index, &manifest].map(|path| path.replace("/v2", &registry.host).replace("/manifests/", "@"));
    for reference in pinned.iter().chain([&tag]) {
        for keys in [Keyring::default(), login(&registry, "wrong")] {
            let pulled = puller.pull(reference, &keys, &Progress::default()).await;
            assert!(matches!(pulled, Err(PullError::Unauthorized { .. })), "{reference}: {pulled:?}");
            let inspected = puller.inspect(reference, &keys).await;
            assert!(matches!(inspected, Err(PullError::Unauthorized { .. })), "{reference}: {inspected:?}");
        }
    }

    let stolen = pull(&puller, &format!("{}/thief:1", registry.host)).await;
    assert!(matches!(stolen, Err(PullError::NotFound { .. })), "its index names a private manifest: {stolen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_differs_from_its_digest_is_not_kept() {
    let IndexedImage { mut replies, index, .. } = indexed_image(b"hello");
    let forged = indexed_image(b"forged").replies[TAG].clone();
    replies.insert(index.clone(), in_turn(vec![forged, replies[&index].clone()]));
    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry]);

    let error = chain(&pull(&puller, &tag_at(&registry)).await.expect_err("other content"));
    assert!(error.contains("but the content is"), "{error}");
    pull(&puller, &tag_at(&registry)).await.expect("pulled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_may_refuse_head_or_tell_no_usable_digest() {
    let (good, manifest, _) = image(b"hello");
    let refusals = ["403 Forbidden", "404 Not Found", "405 Method Not Allowed", "500 Oops", "501 Not Implemented"];
    let answers = ["200 OK", "200 OK\r\nDocker-Content-Digest: sha512:1"];

    for head in refusals.into_iter().chain(answers) {
        let mut replies = good.clone();
        replies.insert(TAG.to_owned(), Reply::GetOnly(manifest.clone(), head));
        let registry = FakeRegistry::start(replies);
        let (_dir, puller) = puller_for(&[&registry]);

        let pulled = pull(&puller, &tag_at(&registry)).await.expect(head);
        assert_eq!(pulled.manifest_digest, Some(digest(&manifest)), "{head}");
        pull(&puller, &format!("{}/a/b@{}", registry.host, digest(&manifest))).await.expect(head);
        assert_eq!(registry.manifest_gets(), [TAG], "{head}");
    }

    let IndexedImage { mut replies, index, .. } = indexed_image(b"only by tag");
    replies.remove(&index);
    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry]);
    pull(&puller, &tag_at(&registry)).await.expect("pulled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redirect_target_gets_only_its_own_anonymous_token() {
    for (has_login, parameters) in [(false, ""), (true, ""), (true, ",scope=\"repository:a/b:pull\"")] {
        // The project's domain calls the image `app`, and the public registry has its layer on a third server.
        let IndexedImage { mut replies, layer, .. } = indexed_image(b"hello");
        let storage = FakeRegistry::start([("/layer".to_owned(), replies[&layer].clone())].into());
        replies.insert(layer, Reply::Redirect(format!("http://{}/layer", storage.host)));
        let public = FakeRegistry::start(with_token(replies.clone(), "public", parameters));

        let redirect = |path: &str| Reply::Redirect(format!("http://{}{path}", public.host));
        let mut redirects: Replies = replies.keys().map(|path| (path.replace("a/b", "app"), redirect(path))).collect();
        if has_login {
            redirects = with_token(redirects, "private", "");
        }
        let domain = FakeRegistry::start(redirects);

        let (_dir, puller) = puller_for(&[&domain, &public, &storage]);
        let keys = if has_login { login(&domain, "word") } else { Keyring::default() };
        puller.pull(&format!("{}/app:1", domain.host), &keys, &Progress::default()).await.expect("pulled");

        let tokens = Vec::from_iter(public.log().into_iter().filter(|request| request.path.starts_with("/token")));
        assert!(tokens.len() == 1 && tokens[0].path.ends_with("scope=repository%3Aa%2Fb%3Apull"), "{tokens:?}");
        assert_eq!(tokens[0].authorization, None);
        assert_eq!(public.authorizations(), ["Bearer public"]);
        assert_eq!(storage.authorizations(), [""; 0]);
        assert_eq!(domain.authorizations(), if has_login { &[PASSWORD, "Bearer private"][..] } else { &[] });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_anonymous_token_request_follows_a_redirect() {
    let mut replies = with_token(image(b"hello").0, "t", "");
    let tokens = FakeRegistry::start(replies.clone());
    replies.insert("/token".to_owned(), Reply::Redirect(format!("http://{}/token", tokens.host)));
    let registry = FakeRegistry::start(replies);
    let (_dir, puller) = puller_for(&[&registry, &tokens]);

    let refused = puller.pull(&tag_at(&registry), &login(&registry, "word"), &Progress::default()).await;
    assert!(matches!(refused, Err(PullError::Unauthorized { .. })), "{refused:?}");
    assert_eq!(tokens.requests(), 0);

    pull(&puller, &tag_at(&registry)).await.expect("pulled");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_server_of_a_redirect_target_must_pass_the_address_checks() {
    let unlisted = FakeRegistry::start(Replies::new());
    let challenge = Reply::Unauthorized(format!("Bearer realm=\"http://{}/token\"", unlisted.host));
    let target = FakeRegistry::start([(TAG.to_owned(), challenge)].into());
    let redirect = Reply::Redirect(format!("http://{}{TAG}", target.host));
    let domain = FakeRegistry::start([(TAG.to_owned(), redirect)].into());
    let (_dir, puller) = puller_for(&[&domain, &target]);

    let error = chain(&pull(&puller, &tag_at(&domain)).await.expect_err("a forbidden address"));
    assert!(error.contains("sends us on to"), "{error}");
    assert_eq!(unlisted.requests(), 0);
}
