//! Serves get and list requests of the Kubernetes API.

use std::{borrow::Cow, io::Write, sync::Arc};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use minipod_apiserver_cache::{entry::CachedObject, wire::EncodedList};
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, accept, response};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{extensions::Extensions, resource::ApiResource};
use minipod_proto::v1::{ListRequest, Object};
use serde_json::json;
use tonic::{
    Status,
    codegen::http::{HeaderValue, header},
};

use crate::{
    KubernetesApi, Request, component_status, options,
    output::{END_OF_LIST, OutputFormat, remove_type},
    scope::RequestScope,
};

/// Lists and watches are sent in chunks, so that a list's JSON is never held in memory all at once. This is the
/// approximate stored size of one chunk's objects.
const CHUNK_BYTES: usize = 32 << 10;
/// A list is compressed if its objects' stored size is at least this, and the client accepts gzip.
const COMPRESSED_BYTES: usize = 128 << 10;
/// Replaces the revision in a continue token that resumes at the datastore's current state.
const PRESENT: &str = "present/";
const TOO_LARGE: &str = "Too large resource version";

/// The list encoding that a client has requested.
#[derive(Clone, Copy)]
pub struct ListEncoding {
    pub format: OutputFormat,
    accepts_gzip: bool,
    /// Whether the items lack `apiVersion` and `kind`, as in protobuf. Go clients clear both in a single object, and
    /// would find it unequal to the same object from a list.
    omits_types: bool,
}

impl ListEncoding {
    pub fn wanted(scope: &RequestScope, call: &ResourceRequest, request: &Request) -> ListEncoding {
        let headers = request.headers();
        let format = OutputFormat::wanted(headers, &call.query);
        let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
        let has_go_type = match format {
            OutputFormat::Whole => matches!(scope.resource, ApiResource::BuiltIn(_)),
            OutputFormat::Metadata => true,
            OutputFormat::Table { .. } => false,
        };
        ListEncoding {
            format,
            accepts_gzip: accepted.is_some_and(|all| all.split(',').any(|one| one.trim() == "gzip")),
            omits_types: has_go_type && accept::prefers_protobuf(headers),
        }
    }
}

impl KubernetesApi {
    /// The object that a call refers to, in the client's version.
    pub(super) async fn read(&self, scope: &RequestScope, call: &ResourceRequest) -> Result<Object, ApiError> {
        let stored = self.chain.registry.get_by_key(scope.resource.kind(), &scope.key(call)?).await?;
        self.chain.extensions.convert_one(scope.resource.custom(), stored).await
    }

    pub(super) async fn get(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let format = OutputFormat::wanted(request.headers(), &call.query);
        let object = match self.read(scope, call).await {
            Err(ApiError::NotFound { kind, key }) => {
                let made = self.node_leases.get(kind, &key);
                made.or_else(|| component_status::get(&self.chain.registry.cache, kind, &key))
                    .ok_or(ApiError::NotFound { kind, key })?
            }
            read => read?,
        };
        scope.warn_reader();
        Ok(format.respond(200, scope, object, self.chain.registry.now()))
    }

    pub(super) async fn list(
        &self,
        scope: RequestScope,
        call: ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let encoding = ListEncoding::wanted(&scope, &call, &request);
        let mut list = match (self.select(&scope, &call).await, call.query.text("continue").split_once('/')) {
            // As in Kubernetes, a client that needs no consistent list may continue after the last object that it has.
            (Err(expired), Some((_, key))) if expired.code == 410 => {
                let mut status = expired.status();
                status["metadata"]["continue"] = format!("{PRESENT}{key}").into();
                return Ok(response::json(410, &status));
            }
            (list, _) => list?,
        };

        let filter = scope.filter(&call)?;
        self.node_leases.complete(&mut list, &filter);
        component_status::complete(&self.chain.registry.cache, &mut list, &filter);
        if !list.items.is_empty() {
            scope.warn_reader();
        }

        self.list_response(scope, list, encoding).await
    }

    /// The objects that match a request's selectors, up to its limit.
    pub(super) async fn select(&self, scope: &RequestScope, call: &ResourceRequest) -> Result<EncodedList, HttpError> {
        let query = &call.query;
        let revision = query.number("resourceVersion")?;
        options::check_list(query)?;
        if let Some(wanted) = revision.filter(|wanted| *wanted > self.chain.registry.cache.revision()) {
            let present = self.chain.registry.storage.revision().await.map_err(ApiError::from)?;
            if wanted > present {
                let message = format!("Timeout: {TOO_LARGE}: {wanted}, current: {present}; list again without it");
                return Err(HttpError::new(504, "Timeout", message).with_cause("ResourceVersionTooLarge", TOO_LARGE));
            }
        }

        let r#continue = match (query.text("continue").strip_prefix(PRESENT), revision) {
            (Some(key), _) => {
                format!("{}/{key}", self.chain.registry.storage.revision().await.map_err(ApiError::from)?)
            }
            (None, Some(revision)) if query.text("resourceVersionMatch") == "Exact" => format!("{revision}/"),
            (None, _) => query.text("continue").into(),
        };

        // Revision 0 means that any state will do.
        let limit = query.number("limit")?.unwrap_or(0);
        let allow_stale = revision == Some(0);
        let request = ListRequest { limit, r#continue, allow_stale, ..ListRequest::default() };
        Ok(self.page(scope, scope.filter(call)?, &request).await?)
    }

    /// Builds the response for a list page.
    pub(super) async fn list_response(
        &self,
        scope: RequestScope,
        list: EncodedList,
        encoding: ListEncoding,
    ) -> Result<HttpResponse, HttpError> {
        let ListEncoding { format, accepts_gzip, .. } = encoding;
        let EncodedList { items, revision, next, remaining, .. } = list;
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if !next.is_empty() {
            metadata["continue"] = next.into();
        }
        if let Some(remaining) = remaining {
            metadata["remainingItemCount"] = remaining.into();
        }

        let is_compressed =
            accepts_gzip && items.iter().map(|entry| entry.inner.len()).sum::<usize>() >= COMPRESSED_BYTES;
        let mut gzip = is_compressed.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        let mut beginning = Vec::new();
        format.begin_list(&mut beginning, &scope, &metadata);

        let mut pages = ListWriter {
            extensions: Arc::clone(&self.chain.extensions),
            now: self.chain.registry.now(),
            scope,
            encoding,
            items,
            written: 0,
        };

        // Build the first chunk now, because an error can set the HTTP status only before the response begins.
        let first = pages.next_chunk(beginning).await?;
        let chunks = futures_util::stream::try_unfold((Some(first), pages), async |(first, mut pages)| {
            let chunk = match first {
                None if pages.is_done() => return Ok::<_, Status>(None),
                None => pages.next_chunk(Vec::new()).await?,
                Some(first) => first,
            };
            Ok(Some(((chunk, pages.is_done()), (None, pages))))
        });
        let chunks = futures_util::StreamExt::map(chunks, move |chunk| {
            let (chunk, is_last) = chunk?;
            let Some(gzip) = &mut gzip else { return Ok(Bytes::from(chunk)) };
            gzip.write_all(&chunk).and_then(|()| if is_last { gzip.try_finish() } else { Ok(()) })?;
            Ok(std::mem::take(gzip.get_mut()).into())
        });
        let mut response = response::streamed(response::JSON, chunks);
        response
            .headers_mut()
            .extend(is_compressed.then(|| (header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))));
        Ok(response)
    }
}

/// Streams the items of a list.
struct ListWriter {
    extensions: Arc<Extensions>,
    scope: RequestScope,
    encoding: ListEncoding,
    now: minipod_proto::v1::Time,
    items: Vec<Arc<CachedObject>>,
    written: usize,
}

impl ListWriter {
    fn is_done(&self) -> bool {
        self.written == self.items.len()
    }

    /// Appends the next items to `out`. After the last item, it also closes the list.
    async fn next_chunk(&mut self, mut out: Vec<u8>) -> Result<Vec<u8>, ApiError> {
        let rest = &self.items[self.written..];
        let chunk = &rest[..chunk_length(rest.iter().map(Some))];
        for object in objects(&self.extensions, &self.scope, chunk).await? {
            out.extend((self.written > 0).then_some(b','));
            let start = out.len();
            self.encoding.format.write_item(&mut out, &self.scope, object, self.now);
            if self.encoding.omits_types {
                remove_type(&mut out, start);
            }
            self.written += 1;
        }

        out.extend(if self.is_done() { END_OF_LIST } else { b"" });
        Ok(out)
    }
}

/// The number of entries that go into the next chunk. A `None` among `entries` is a watch event without an object.
pub fn chunk_length<'a>(entries: impl Iterator<Item = Option<&'a Arc<CachedObject>>>) -> usize {
    let mut bytes = 0;
    let fits = |entry: &Option<&Arc<CachedObject>>| {
        let has_room = bytes < CHUNK_BYTES;
        bytes += entry.map_or(0, |entry| entry.inner.len());
        has_room
    };
    entries.take_while(fits).count()
}

/// The objects of cache entries, in the client's version. Those that the cache has decoded are borrowed.
pub async fn objects<'a>(
    extensions: &Extensions,
    scope: &RequestScope,
    entries: &'a [Arc<CachedObject>],
) -> Result<Vec<Cow<'a, Object>>, ApiError> {
    let stored = entries.iter().map(|entry| entry.object.peek());
    let Some(served) = scope.resource.custom() else { return Ok(stored.collect()) };

    let mut objects: Vec<Object> = stored.map(Cow::into_owned).collect();
    extensions.convert(served, &mut objects).await?;
    Ok(objects.into_iter().map(Cow::Owned).collect())
}
