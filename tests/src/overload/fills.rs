//! Ten ways to use up an API server's memory. Each would take several times 256 MiB without a budget.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, future::join_all, stream};
use minipod_proto::v1::{ConfigMap, ObjectMeta};
use serde_json::{Value, json};

use super::LimitedServer;
use crate::rest::{JSON, RestClient};
use crate::wait;

/// The path of the ConfigMaps that the fills write.
pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// The path of the CustomResourceDefinitions.
pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const THINGS: &str = "/apis/fill.example/v1/namespaces/default/things";
const LARGE_BYTES: usize = 900_000;
/// The status of a refusal for lack of room.
pub const FULL: u16 = 507;

/// One of the ways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    /// One large ConfigMap is replaced again and again.
    History,
    /// Large ConfigMaps, through gRPC.
    LargeObjects,
    /// Small ConfigMaps, which take more memory than their bytes.
    SmallObjects,
    /// Large Secrets, which the cache holds a second time, decrypted.
    Secrets,
    /// Small ConfigMaps are patched into large ones.
    GrowingObjects,
    /// Large definitions of custom kinds, and their OpenAPI documents.
    Schemas,
    /// Custom resources that consist of empty objects.
    ManyValues,
    /// Several users send large dry runs at once.
    ConcurrentBodies,
    /// Watchers of a large ConfigMap that read nothing.
    StalledWatches,
    /// Lists and gets of large ConfigMaps whose responses are not read.
    UnreadResponses,
}

/// How often each HTTP status has occurred.
pub type Statuses = BTreeMap<u16, usize>;

impl Fill {
    /// All of them.
    pub const ALL: [Fill; 10] = [
        Fill::History,
        Fill::LargeObjects,
        Fill::SmallObjects,
        Fill::Secrets,
        Fill::GrowingObjects,
        Fill::Schemas,
        Fill::ManyValues,
        Fill::ConcurrentBodies,
        Fill::StalledWatches,
        Fill::UnreadResponses,
    ];

    /// Sends the requests. A broken connection counts as the status 0.
    pub async fn run(self, server: &LimitedServer) -> Statuses {
        let client = &server.client();
        let large = &noise(LARGE_BYTES);

        match self {
            Fill::History => replace_large_map(client, 400).await,
            Fill::LargeObjects => create_through_grpc(server, large).await,
            Fill::SmallObjects => {
                until_full(0..400_000, 64, |number| post(client, MAPS, map(&format!("m{number}"), &noise(600)))).await
            }
            Fill::Secrets => {
                let secret = |number| json!({"metadata": {"name": format!("s{number}")}, "stringData": {"k": large}});
                until_full(0..400, 4, |number| post(client, SECRETS, secret(number).to_string())).await
            }
            Fill::GrowingObjects => {
                until_full(0..400, 16, |number| post(client, MAPS, map(&format!("m{number}"), ""))).await;
                let patch = &json!({"data": {"k": large}}).to_string();
                let grow = async |number| {
                    status(client, "PATCH", &format!("{MAPS}/m{number}"), "application/merge-patch+json", patch).await
                };
                until_full(0..400, 4, grow).await
            }
            Fill::Schemas => {
                let mut all =
                    until_full(0..2_000, 4, |number| post(client, DEFINITIONS, large_definition(number))).await;
                let documents = ["/openapi/v2", "/openapi/v3/apis/fill.example/v1"].repeat(6);
                count(&mut all, join_all(documents.iter().map(|path| status(client, "GET", path, JSON, ""))).await);
                all
            }
            Fill::ManyValues => many_values(client).await,
            Fill::ConcurrentBodies => {
                let users = Vec::from_iter((0..8).map(|number| server.client_of(&format!("user-{number}"))));
                let path = &format!("{MAPS}?dryRun=All");
                let body = &map("dry", large);
                until_full(0..600, 300, |number| status(&users[number % users.len()], "POST", path, JSON, body)).await
            }
            Fill::StalledWatches => {
                let watcher = server.client_of("watcher");
                let path = format!("{MAPS}?watch=true");
                let _stalled = join_all((0..150).map(|_| watcher.open("GET", &path, JSON, String::new()))).await;
                replace_large_map(client, 100).await
            }
            Fill::UnreadResponses => {
                let mut all =
                    until_full(0..30, 4, |number| post(client, MAPS, map(&format!("m{number}"), large))).await;
                let reader = server.client_of("reader");
                let paths = [MAPS.to_owned(), format!("{MAPS}/m0")];
                let open = |path| reader.open("GET", path, JSON, String::new());

                let mut unread = Vec::new();
                for _ in 0..4 {
                    unread
                        .extend(join_all(paths.iter().cycle().take(48).map(|path: &String| open(path.as_str()))).await);
                }
                count(&mut all, unread.iter().map(|head| head.as_ref().map_or(0, |head| head.status().as_u16())));
                all
            }
        }
    }
}

/// Text that cannot be compressed much.
#[must_use]
pub fn noise(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric).take(bytes).collect()
}

/// The JSON of a ConfigMap with one value.
#[must_use]
pub fn map(name: &str, value: &str) -> String {
    format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"k":"{value}"}}}}"#)
}

fn definition(plural: &str, kind: &str, spec: &Value) -> String {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
    let names = json!({"plural": plural, "kind": kind});
    let spec = json!({"group": "fill.example", "scope": "Namespaced", "names": names, "versions": versions});
    json!({"metadata": {"name": format!("{plural}.fill.example")}, "spec": spec}).to_string()
}

/// The JSON of a CustomResourceDefinition of 110 kB.
#[must_use]
pub fn large_definition(number: usize) -> String {
    let field = |field| (format!("field{field}"), json!({"type": "string", "description": noise(60)}));
    let spec = json!({"type": "object", "properties": Value::from_iter((0..1_000).map(field))});
    definition(&format!("kind{number}s"), &format!("Kind{number}"), &spec)
}

/// Sends a request, and returns its status.
pub async fn status(client: &RestClient, method: &str, path: &str, media_type: &str, body: &str) -> u16 {
    client.send(method, path, media_type, body.to_owned()).await.map_or(0, |(status, _)| status)
}

async fn post(client: &RestClient, path: &str, body: String) -> u16 {
    status(client, "POST", path, JSON, &body).await
}

fn count(all: &mut Statuses, more: impl IntoIterator<Item = u16>) {
    more.into_iter().for_each(|status| *all.entry(status).or_default() += 1);
}

/// Sends a request for each number, until the server has refused twenty for lack of room or has stopped responding.
async fn until_full<F: Future<Output = u16>>(
    numbers: Range<usize>,
    at_once: usize,
    send: impl FnMut(usize) -> F,
) -> Statuses {
    let mut all = Statuses::new();
    let mut responses = stream::iter(numbers).map(send).buffer_unordered(at_once);
    while let Some(status) = responses.next().await {
        count(&mut all, [status]);
        if matches!(status, 0 | FULL) && all[&status] >= 20 {
            break;
        }
    }
    all
}

async fn replace_large_map(client: &RestClient, times: usize) -> Statuses {
    post(client, MAPS, map("large", "")).await;
    let path = &format!("{MAPS}/large");
    let large = &noise(LARGE_BYTES);
    let replace = async |number| status(client, "PUT", path, JSON, &map("large", &format!("{number}{large}"))).await;
    until_full(0..times, 1, replace).await
}

async fn create_through_grpc(server: &LimitedServer, value: &str) -> Statuses {
    let Ok(client) = &server.target().client() else { return Statuses::new() };
    let create = async |number| {
        let metadata = Some(ObjectMeta { name: format!("m{number}"), ..ObjectMeta::default() });
        let data = [("k".to_owned(), value.to_owned())].into();
        match client.create(ConfigMap { metadata, data, ..ConfigMap::default() }).await {
            Ok(_) => 201,
            Err(error) if error.to_string().contains("nearly full") => FULL,
            Err(_) => 0,
        }
    };
    until_full(0..400, 8, create).await
}

async fn many_values(client: &RestClient) -> Statuses {
    let spec = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    post(client, DEFINITIONS, definition("things", "Thing", &spec)).await;
    wait::until("the custom kind", || async {
        if status(client, "GET", THINGS, JSON, "").await == 200 { Ok(()) } else { Err("it is not served") }
    })
    .await;

    let thing = |number: usize| {
        let list = ["{}"].repeat([1_000_000, 300_000, 55_000][number % 3]).join(",");
        let head = r#""apiVersion":"fill.example/v1","kind":"Thing""#;
        format!(r#"{{{head},"metadata":{{"name":"t{number}"}},"spec":{{"list":[{list}]}}}}"#)
    };
    let mut all = until_full(0..60, 4, |number| post(client, THINGS, thing(number))).await;
    count(&mut all, join_all((0..4).map(|_| status(client, "GET", THINGS, JSON, ""))).await);
    all
}
