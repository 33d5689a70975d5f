//! The resources of Kubernetes' HTTP API: finds them by name, and sends requests for their objects. Commands need this
//! for custom resources and for server-side apply.

use minipod_client::{ClientError, HttpRequest, Operation};
use minipod_kube_schema::openapi::prefix;
use minipod_kube_schema::{elements, text};
use minipod_proto::Kind;
use minipod_proto::v1::{Document, Object};
use serde_json::Value as Json;

use crate::connection::Connection;
use crate::error::CliError;
use crate::objects;
use crate::targets::SelectArgs;

/// The media type of aggregated discovery, with which one response lists the resources of all API groups.
const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// One version of a resource, such as `deployments` in `apps/v1`.
#[derive(Debug, Clone, Default)]
pub struct HttpResource {
    /// The group and the version, such as `apps/v1`.
    pub api_version: String,
    /// The name in paths, such as `deployments`.
    pub plural: String,
    /// The kind of its objects, such as `Deployment`.
    pub kind: String,
    /// Its abbreviations, such as `deploy`.
    pub short_names: Vec<String>,
    /// Whether its objects are in namespaces.
    pub is_namespaced: bool,
    /// What clients can do with it, such as `list` and `patch`.
    pub verbs: Vec<String>,
    /// Whether this is the preferred version of the resource: the first version in the server's list for the API group
    /// that has this resource.
    pub is_preferred: bool,
}

/// Lists all resources that the server supports.
pub(crate) async fn discover(connection: &Connection) -> Result<Vec<HttpResource>, CliError> {
    let mut all: Vec<HttpResource> = Vec::new();
    for path in ["/api", "/apis"] {
        let request = HttpRequest { media_type: AGGREGATED_DISCOVERY, ..HttpRequest::get(path) };
        let groups = connection.client.http(Operation::new("list", "the kinds"), &request).await?;
        for group in elements(&groups["items"]) {
            let first = all.len();
            for version in elements(&group["versions"]) {
                let api_version = format!("{}/{}", text(&group["metadata"]["name"]), text(&version["version"]));
                for resource in elements(&version["resources"]) {
                    let list =
                        |name: &str| elements(&resource[name]).iter().map(|word| text(word).to_owned()).collect();
                    all.push(HttpResource {
                        api_version: api_version.trim_start_matches('/').to_owned(),
                        plural: text(&resource["resource"]).to_owned(),
                        kind: text(&resource["responseKind"]["kind"]).to_owned(),
                        short_names: list("shortNames"),
                        is_namespaced: resource["scope"] == "Namespaced",
                        verbs: list("verbs"),
                        is_preferred: all[first..].iter().all(|earlier| resource["resource"] != earlier.plural),
                    });
                }
            }
        }
    }

    Ok(all)
}

/// Finds the resource to which an object belongs. The catalog caches the server's resources, and queries the server
/// only when it encounters a custom kind that is not in the cache.
#[derive(Default)]
pub struct ResourceCatalog(Vec<HttpResource>);

impl ResourceCatalog {
    /// The resource of an object from a manifest, and the namespace of that object.
    pub async fn resource_and_namespace(
        &mut self,
        connection: &Connection,
        object: &Object,
    ) -> Result<(HttpResource, String), CliError> {
        let own = object.meta().namespace.clone();
        let (None, Some(Document { api_version, kind, .. })) = (object.kind_of(), object.as_document()) else {
            return Ok((HttpResource::of(object.kind_of().unwrap_or(Kind::Custom)), own));
        };

        let find = |all: &[HttpResource]| {
            all.iter().find(|resource| resource.api_version == *api_version && resource.kind == *kind).cloned()
        };
        if find(&self.0).is_none() {
            self.0 = discover(connection).await?;
        }

        let missing = || format!("{}: the cluster has no kind {kind:?} in {api_version:?}", objects::name(object));
        let resource =
            find(&self.0).ok_or_else(|| CliError::usage(missing(), "apply its CustomResourceDefinition first"))?;
        if resource.is_namespaced && connection.has_namespace_flag && !own.is_empty() && own != connection.namespace {
            let message = format!(
                "{} has the namespace {own:?}, but --namespace says {:?}",
                objects::name(object),
                connection.namespace
            );
            return Err(CliError::usage(message, "leave out one of them"));
        }

        Ok((resource, if own.is_empty() { connection.namespace.clone() } else { own }))
    }
}

/// Resolves `KIND NAME…` or `KIND/NAME…` to a custom resource and the object names. `None` if the first argument is a
/// built-in kind or not a kind at all, if the arguments mix kinds, or if API discovery fails.
pub(crate) async fn custom(connection: &Connection, words: &[String]) -> Option<(HttpResource, Vec<String>)> {
    let (first, rest) = words.split_first()?;
    let word = first.split('/').next().filter(|word| crate::targets::parse(&[(*word).to_owned()]).is_err())?;
    let names = match first.contains('/') {
        true => words
            .iter()
            .map(|named| Some(named.strip_prefix(word)?.strip_prefix('/')?.to_owned()))
            .collect::<Option<_>>()?,
        false => rest.to_vec(),
    };
    Some((discover(connection).await.ok()?.into_iter().find(|resource| resource.matches_name(word))?, names))
}

impl HttpResource {
    /// The resource of a built-in kind.
    pub fn of(kind: Kind) -> HttpResource {
        let [api_version, plural, name] = [kind.api_version(), kind.plural(), kind.name()].map(str::to_owned);
        HttpResource { api_version, plural, kind: name, is_namespaced: kind.namespaced(), ..HttpResource::default() }
    }

    /// Whether a name such as `widgets`, `Widget` or `widgets.example.com` refers to this resource.
    pub(crate) fn matches_name(&self, word: &str) -> bool {
        let (name, group) = word.split_once('.').unwrap_or((word, ""));
        let is_name =
            [&self.plural, &self.kind].into_iter().chain(&self.short_names).any(|own| own.eq_ignore_ascii_case(name));
        is_name && (group.is_empty() || self.api_version.split('/').next() == Some(group))
    }

    /// The URL path and query for an object. With an empty `name`, the path is that of the list of all objects.
    /// Parameters with an empty value are left out.
    pub fn path(&self, namespace: &str, name: &str, parameters: &[(&str, &str)]) -> String {
        self.path_with_suffix(namespace, name, "", parameters)
    }

    /// Like [`HttpResource::path`], for a subresource. `suffix` is, for example, `/scale`.
    pub(crate) fn path_with_suffix(
        &self,
        namespace: &str,
        name: &str,
        suffix: &str,
        parameters: &[(&str, &str)],
    ) -> String {
        let escaped =
            |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20");
        let namespace = if self.is_namespaced && !namespace.is_empty() {
            format!("/namespaces/{}", escaped(namespace))
        } else {
            String::new()
        };

        let given = parameters.iter().filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
        format!("{}{namespace}/{}/{}{suffix}?{query}", prefix(&self.api_version), self.plural, escaped(name))
    }

    /// Sends a request about the object with this name. `verb` is only used in error messages.
    pub async fn send(
        &self,
        connection: &Connection,
        verb: &'static str,
        name: &str,
        request: &HttpRequest,
    ) -> Result<Json, ClientError> {
        connection.client.http(Operation::new(verb, format!("{} {name}", self.kind).trim_end()), request).await
    }

    /// Gets one object.
    pub async fn get(&self, connection: &Connection, namespace: &str, name: &str) -> Result<Json, ClientError> {
        self.send(connection, "get", name, &HttpRequest::get(self.path(namespace, name, &[]))).await
    }

    /// Gets the objects in `names`, with one response for each. If `names` is empty, the only response is the list of
    /// the objects that `select` selects. `media_type` is the format that the server should respond in.
    pub async fn read(
        &self,
        connection: &Connection,
        names: &[String],
        select: &SelectArgs,
        media_type: &'static str,
    ) -> Result<Vec<Json>, ClientError> {
        let selectors = [
            ("labelSelector", select.selector.as_str()),
            ("fieldSelector", &select.field_selector),
            ("includeObject", "Object"),
        ];

        let all = [String::new()];
        let mut responses = Vec::new();
        for name in if names.is_empty() { &all } else { names } {
            let path = self.path(connection.scope(select.all_namespaces && name.is_empty()), name, &selectors);
            responses
                .push(self.send(connection, "get", name, &HttpRequest { media_type, ..HttpRequest::get(path) }).await?);
        }

        Ok(responses)
    }

    /// Gets the objects in `names`, or the objects that `select` selects if `names` is empty.
    pub async fn objects(
        &self,
        connection: &Connection,
        names: &[String],
        select: &SelectArgs,
    ) -> Result<Vec<Object>, CliError> {
        let responses = self.read(connection, names, select, "application/json").await?;
        if names.is_empty() { elements(&responses[0]["items"]) } else { &responses }.iter().map(object).collect()
    }
}

/// The object in a response, without `managedFields`.
pub fn object(json: &Json) -> Result<Object, CliError> {
    let mut json = json.clone();
    objects::remove_field(&mut json, &["metadata", "managedFields"]);
    Document::from_json(json).map(Object::from).map_err(objects::unreadable)
}
