//! Serves the OpenAPI documents. Each is built once for each change of its kinds, off the request threads, and kept
//! compressed. Custom kinds are converted one by one, so a build needs little more memory than its result.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, Read, Write},
    sync::{Arc, Mutex},
};

use bytes::{Buf, Bytes};
use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use minipod_apiserver_http::{HttpError, HttpResponse, response};
use minipod_apiserver_write::{
    extensions::Extensions,
    resource::{ApiResource, CustomVersion},
};
use minipod_component_base::{lock, memory, version};
use minipod_kube_schema::openapi::{self, KindDescription, prefix, v2};
use minipod_proto::Kind;
use serde_json::{Map, Value as Json};
use tonic::{
    Status,
    codegen::http::{HeaderMap, HeaderValue, header},
};

use crate::KubernetesApi;

/// The size of the parts in which a client without gzip gets a document.
const CHUNK_BYTES: u64 = 64 << 10;

/// One of the documents.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum SchemaDocument {
    /// All kinds in OpenAPI 2, as JSON.
    V2,
    /// The same as protobuf.
    V2Protobuf,
    /// The kinds below this API path in OpenAPI 3.
    V3(String),
}

/// The documents that have been built.
#[derive(Default)]
pub struct SchemaDocuments {
    /// Each with its entity tag, and compressed with gzip.
    built: Mutex<HashMap<SchemaDocument, (String, Bytes)>>,
    /// Held during a build. The small documents of version 3 do not wait for the large ones.
    building_v2: Arc<tokio::sync::Mutex<()>>,
    building_v3: Arc<tokio::sync::Mutex<()>>,
}

impl SchemaDocuments {
    fn get(&self, document: &SchemaDocument, tag: &str) -> Option<Bytes> {
        lock(&self.built).get(document).filter(|(own, _)| own == tag).map(|(_, bytes)| bytes.clone())
    }
}

impl SchemaDocument {
    fn describes(&self, api_version: &str) -> bool {
        !matches!(self, SchemaDocument::V3(path) if prefix(api_version) != *path)
    }

    fn includes(&self, custom: &CustomVersion) -> bool {
        self.describes(&custom.version().api_version)
    }

    fn built_in_kinds(&self) -> Vec<KindDescription<'static>> {
        match self {
            SchemaDocument::V3(_) => built_in_kinds().filter(|kind| self.describes(kind.api_version)).collect(),
            _ => Kind::ALL.map(KindDescription::from).into(),
        }
    }

    fn is_empty(&self, served: &[CustomVersion]) -> bool {
        self.built_in_kinds().is_empty() && !served.iter().any(|custom| self.includes(custom))
    }

    /// Builds it from its built-in kinds and these custom ones.
    fn write(&self, out: &mut impl Write, custom: &[CustomVersion], extensions: &Extensions) -> io::Result<()> {
        let is_v3 = matches!(self, SchemaDocument::V3(_));
        let described = custom.iter().filter_map(|served| describe(served, extensions));
        let custom = described.map(|kind| vec![if is_v3 { kind } else { v2::simplified(kind) }]);
        let parts = std::iter::once(self.built_in_kinds()).chain(custom).map(openapi::document);

        // Every part has the schemas of an object's metadata.
        let mut known = HashSet::new();
        let parts = parts.map(|mut part| {
            if let Some(schemas) = part["components"]["schemas"].as_object_mut() {
                schemas.retain(|name, _| known.insert(name.clone()));
            }
            if is_v3 { part } else { v2::document(&part) }
        });

        match self {
            SchemaDocument::V3(_) => write_json(out, parts, &["components", "schemas"]),
            SchemaDocument::V2 => write_json(out, parts, &["definitions"]),
            // Protobuf merges messages that follow each other.
            SchemaDocument::V2Protobuf => { parts }.try_for_each(|part| out.write_all(&v2::to_protobuf(&part))),
        }
    }
}

/// Writes documents as one. The nested members `schema_keys` lead to their schemas.
fn write_json(out: &mut impl Write, parts: impl Iterator<Item = Json>, schema_keys: &[&str]) -> io::Result<()> {
    schema_keys.iter().try_for_each(|key| write!(out, "{{\"{key}\":"))?;
    out.write_all(b"{")?;

    let mut separator = "";
    let mut rest = Map::new();
    let mut paths = Vec::new();
    for mut part in parts {
        let schemas = schema_keys.iter().fold(&part, |outer, key| &outer[key]);
        for (name, schema) in schemas.as_object().into_iter().flatten() {
            write!(out, "{separator}{}:{schema}", Json::from(name.as_str()))?;
            separator = ",";
        }

        let own_paths = part["paths"].as_object().into_iter().flatten();
        paths.extend(own_paths.map(|(path, item)| format!("{}:{item}", Json::from(path.as_str()))));
        rest = part.as_object_mut().map(std::mem::take).unwrap_or_default();
        rest.retain(|key, _| key != "paths" && !schema_keys.contains(&key.as_str()));
    }

    write!(out, "{},\"paths\":{{{}}}", "}".repeat(schema_keys.len()), paths.join(","))?;
    rest.iter().try_for_each(|(key, value)| write!(out, ",\"{key}\":{value}"))?;
    writeln!(out, "}}")
}

fn describe<'a>(served: &'a CustomVersion, extensions: &Extensions) -> Option<KindDescription<'a>> {
    let definition = &served.definition;
    Some(KindDescription {
        api_version: &served.version().api_version,
        kind: definition.kind(),
        plural: definition.plural(),
        is_namespaced: definition.is_namespaced,
        schema: Some(extensions.stored_schema(served)?),
    })
}

/// The built-in kinds in all their versions.
pub(crate) fn built_in_kinds<'a>() -> impl Iterator<Item = KindDescription<'a>> {
    let converted =
        |served: &'static ApiResource| KindDescription { api_version: served.api_version(), ..served.kind().into() };
    Kind::ALL.into_iter().map(KindDescription::from).chain(ApiResource::CONVERTED.iter().map(converted))
}

impl KubernetesApi {
    /// `None` if the document would describe no kind. `served` are all custom kinds.
    pub(crate) async fn schema_document(
        self: Arc<Self>,
        document: SchemaDocument,
        served: Vec<CustomVersion>,
        headers: &HeaderMap,
    ) -> Result<Option<HttpResponse>, HttpError> {
        if document.is_empty(&served) {
            return Ok(None);
        }

        let media_type =
            if document == SchemaDocument::V2Protobuf { "application/octet-stream" } else { response::JSON };
        let has = |name, wanted: &str| {
            let listed = headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
            listed.split(',').any(|value| value.trim() == wanted)
        };

        let tag = self.entity_tag(&document, &served);
        let mut response = if has(header::IF_NONE_MATCH, &tag) {
            response::buffered(304, media_type, Bytes::new())
        } else if has(header::ACCEPT_ENCODING, "gzip") {
            let mut response = response::buffered(200, media_type, self.build(document, served, tag.clone()).await?);
            response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            response
        } else {
            response::streamed(media_type, decompressed(self.build(document, served, tag.clone()).await?))
        };

        response.headers_mut().extend(HeaderValue::try_from(tag).ok().map(|tag| (header::ETAG, tag)));
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
        Ok(Some(response))
    }

    /// Changes with everything that the document is built from.
    fn entity_tag(&self, document: &SchemaDocument, served: &[CustomVersion]) -> String {
        let mut hasher = DefaultHasher::new();
        (version::full(), document).hash(&mut hasher);

        for custom in served.iter().filter(|custom| document.includes(custom)) {
            let stored = self.chain.registry.cache.get(Kind::CustomResourceDefinition, &custom.name());
            let content = stored.as_ref().map(|stored| (&stored.summary.uid, stored.summary.generation));
            (content, &custom.version().api_version, custom.definition.kind()).hash(&mut hasher);
        }
        format!("W/\"{:016x}\"", hasher.finish())
    }

    /// The compressed document. A build is completed even if its client leaves.
    async fn build(
        self: Arc<Self>,
        document: SchemaDocument,
        mut served: Vec<CustomVersion>,
        tag: String,
    ) -> Result<Bytes, Status> {
        if let Some(built) = self.schemas.get(&document, &tag) {
            return Ok(built);
        }

        let is_v3 = matches!(document, SchemaDocument::V3(_));
        let turn = if is_v3 { &self.schemas.building_v3 } else { &self.schemas.building_v2 };
        let turn = Arc::clone(turn).lock_owned().await;
        let build = move || {
            let _turn = turn;
            if let Some(built) = self.schemas.get(&document, &tag) {
                return Ok(built);
            }

            lock(&self.schemas.built).retain(|other, _| *other != document && !other.is_empty(&served));
            served.retain(|custom| document.includes(custom));
            let mut out = io::BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast()));
            document.write(&mut out, &served, &self.chain.extensions)?;
            let built = Bytes::from(out.into_inner()?.finish()?.into_boxed_slice());

            memory::release_unused();
            lock(&self.schemas.built).insert(document, (tag, built.clone()));
            Ok::<Bytes, io::Error>(built)
        };
        Ok(tokio::task::spawn_blocking(build).await.map_err(io::Error::from)??)
    }
}

fn decompressed(compressed: Bytes) -> impl futures_util::Stream<Item = Result<Bytes, Status>> {
    futures_util::stream::try_unfold(GzDecoder::new(compressed.reader()), async |mut decoder| {
        let mut chunk = Vec::new();
        decoder.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        // A fast client must not keep the thread.
        tokio::task::yield_now().await;
        Ok((!chunk.is_empty()).then(|| (chunk.into(), decoder)))
    })
}
