//! Serves the Kubernetes API's watch requests. Each event is a line of JSON.
//!
//! A Kubernetes client resumes a watch at the resourceVersion of the last object that it got. In minipod, all objects
//! written in one transaction have the same resourceVersion, so the client may lack the rest of that transaction. A
//! resumed watch therefore begins with the second event of that revision. The client may get an event twice, and must
//! relist if the history has dropped the others. Only the transaction before a new server's replay is not repeated.

use std::{borrow::Cow, collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use minipod_apiserver_cache::{
    Delivery, Subscription, WatchTermination,
    wire::{FRAME_BYTES, FULL_CHUNK_BYTES},
};
use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, response};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::resource::ApiResource;
use minipod_proto::{
    Kind,
    v1::{Object, watch_event::Type},
};
use serde_json::json;

use crate::{
    KubernetesApi, Request,
    converted_selector::ConvertedSelector,
    node_leases::NodeLeaseWatch,
    options,
    output::{OutputFormat, write},
    read::{chunk_length, objects},
    scope::RequestScope,
    until_refused,
};

/// The annotation of the bookmark that marks the end of the initial events, which list the existing objects.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// Maximum duration of a watch. Clients then resume it.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// A watch with this timeout only probes for events.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl KubernetesApi {
    /// Whether a watch may resume after a revision whose changes the history lacks. At the current revision it always
    /// may, because a relist would yield that revision again.
    fn can_skip_revision(&self, kind: Kind, revision: i64) -> bool {
        let cache = &self.chain.registry.cache;
        revision == cache.revision() || !cache.has_dropped_shared_revision(kind, revision)
    }

    pub(super) async fn watch(
        self: Arc<Self>,
        scope: RequestScope,
        call: ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let query = &call.query;
        options::check_watch(query)?;
        let seconds = query.number("timeoutSeconds")?.filter(|seconds| *seconds > 0);
        let timeout =
            seconds.map_or(MAX_TIMEOUT, |seconds| Duration::from_secs(seconds.unsigned_abs()).min(MAX_TIMEOUT));
        let marks_initial_events = query.is_on("sendInitialEvents");

        // Kubernetes returns this status code here, although it is a client error.
        let resumed = query.number("resourceVersion").map_err(|wrong| HttpError::new(500, "", wrong.message))?;
        let resumed = resumed.filter(|_| !marks_initial_events).unwrap_or(0);
        let from = if resumed == 0 && !marks_initial_events && !query.text("sendInitialEvents").is_empty() {
            self.chain.registry.storage.revision().await.map_err(ApiError::from)?
        } else {
            resumed - i64::from(resumed > 1)
        };

        let mut filter = scope.filter(&call)?;
        let mut selector = ConvertedSelector::take(&scope, &mut filter);
        if let Some(selector) = &mut selector {
            Box::pin(selector.begin_watch(&self, &scope, &filter, [from, resumed.max(from)])).await?;
        }

        let mut subscription = self.chain.registry.subscribe(scope.resource.kind(), filter.clone(), from).await;
        let kind = scope.resource.kind();
        if from < resumed && matches!(subscription, Err(ApiError::Expired(_))) && self.can_skip_revision(kind, resumed)
        {
            // The history may begin exactly at the client's revision, so that only the revision before it has expired.
            subscription = self.chain.registry.subscribe(kind, filter.clone(), resumed).await;
        }

        let subscription = match subscription {
            // Kubernetes sends nothing in this case. A longer watch gets the error, so that its client lists again.
            Err(ApiError::Expired(_)) if resumed > self.chain.registry.cache.revision() && timeout <= PROBE_TIMEOUT => {
                tokio::time::sleep(timeout).await;
                return Ok(response::buffered(200, response::JSON, ""));
            }
            // Clients expect this error as a watch event, not as an HTTP status.
            Err(error @ ApiError::Expired(_)) => {
                return Ok(response::buffered(200, response::JSON, error_event(&error.into())));
            }
            other => other?.pausable(),
        };

        let cache = Arc::clone(&self.chain.registry.cache);
        let refused = until_refused(&request);
        let end = async move {
            tokio::select! {
                () = tokio::time::sleep(timeout) => None,
                error = cache.watchers_disconnected() => Some(error.into()),
                refusal = refused => Some(refusal.into()),
            }
        };

        let format = OutputFormat::wanted(request.headers(), query);
        let revision = if resumed > 0 { resumed } else { subscription.revision };
        let renewals = self.node_leases.watch(scope.resource.kind(), filter, revision);
        let watch = Watch {
            api: Arc::clone(&self),
            scope,
            format,
            subscription,
            selector,
            waiting: renewals.initial_events().filter(|_| from == 0).collect(),
            renewals,
            known_revision: (resumed > 0).then_some(resumed),
            has_bookmarks: query.is_on("allowWatchBookmarks"),
            marks_initial_events,
            end: end.boxed(),
        };
        let chunks = futures_util::stream::unfold(Some(Box::new(watch)), async |watch| {
            let mut watch = watch?;
            let mut chunk = Vec::new();
            let Err(end) = watch.fill(&mut chunk).await else { return Some((Ok(chunk.into()), Some(watch))) };

            chunk.extend(end.iter().flat_map(error_event));
            (!chunk.is_empty()).then(|| (Ok(chunk.into()), None))
        });
        Ok(response::streamed(response::JSON, chunks))
    }
}

/// An open watch.
struct Watch {
    api: Arc<KubernetesApi>,
    scope: RequestScope,
    format: OutputFormat,
    subscription: Subscription,
    selector: Option<ConvertedSelector>,
    renewals: NodeLeaseWatch,
    /// Events that have not been written yet.
    waiting: VecDeque<Delivery>,
    /// The revision at which the client resumes. The client already has the first event of this revision, so that event
    /// is skipped. `None` for a new watch, and after the first event with an object.
    known_revision: Option<i64>,
    has_bookmarks: bool,
    /// Whether the next bookmark gets the annotation [`INITIAL_EVENTS_END`].
    marks_initial_events: bool,
    /// Completes when the watch must end. Its result is the error for the client, if any.
    end: BoxFuture<'static, Option<HttpError>>,
}

impl Watch {
    /// Waits for an event, and writes its line and those of the following events that are ready, until the chunk is
    /// full. An error terminates the watch after the lines written so far, see [`Watch::end`].
    async fn fill(&mut self, chunk: &mut Vec<u8>) -> Result<(), Option<HttpError>> {
        self.subscription.note_progress();

        while chunk.len() < FULL_CHUNK_BYTES {
            if self.waiting.is_empty() {
                // The first transaction may have had an event for every object.
                self.waiting = VecDeque::new();
                let received =
                    if chunk.is_empty() { Some(self.receive().await) } else { self.receive().now_or_never() };
                let Some(deliveries) = received else { break };
                self.waiting = deliveries?.into();
            }

            if chunk.len() > FRAME_BYTES / 4 {
                // Growing by doubling would overshoot.
                chunk.reserve_exact(FRAME_BYTES - chunk.len());
            }
            self.write_events(chunk).await.map_err(|error| Some(error.into()))?;
        }

        Ok(())
    }

    /// Waits for events. Cancel safe.
    async fn receive(&mut self) -> Result<Vec<Delivery>, Option<HttpError>> {
        // All arms are cancel safe.
        tokio::select! {
            biased;
            end = &mut self.end => Err(end),
            next = self.subscription.next() => match next {
                Ok(deliveries) => {
                    deliveries.iter().for_each(|delivery| self.renewals.note(delivery));
                    Ok(deliveries)
                }
                // End the watch without an error. The slow client then resumes it, and need not list again.
                Err(WatchTermination::Slow { .. }) => Err(None),
                Err(cut) => Err(Some(ApiError::from(cut).into())),
            },
            deliveries = self.renewals.next() => Ok(deliveries),
        }
    }

    /// The number of waiting events that are written together. Each batch of custom resources may call a webhook.
    fn batch_length(&self) -> usize {
        if self.scope.resource.custom().is_some() {
            chunk_length(self.waiting.iter().map(|delivery| delivery.entry.as_ref()))
        } else {
            self.waiting.len().min(1)
        }
    }

    /// Writes the next batch of the waiting events.
    async fn write_events(&mut self, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if let ApiResource::Custom(served) = &mut self.scope.resource {
            // With an outdated CRD, the client would not get new fields.
            let extensions = &self.api.chain.extensions;
            let newest = extensions.custom_version(&served.version().api_version, served.definition.plural()).await?;
            newest.into_iter().for_each(|newest| *served = newest);
        }

        let count = self.batch_length();
        let deliveries: Vec<Delivery> = self.waiting.drain(..count).collect();
        let entries: Vec<_> = deliveries.iter().filter_map(|delivery| delivery.entry.clone()).collect();
        let mut objects = objects(&self.api.chain.extensions, &self.scope, &entries).await?.into_iter();
        for delivery in deliveries {
            let Some((revision, object)) = delivery.entry.and_then(|entry| Some((entry.revision, objects.next()?)))
            else {
                self.write_bookmark(out, delivery.revision);
                continue;
            };

            let event = match &mut self.selector {
                Some(selector) => {
                    selector.event(delivery.kind, object.into_owned()).map(|(kind, object)| (kind, Cow::Owned(object)))
                }
                None => Some((delivery.kind, object)),
            };
            if let Some((kind, mut object)) = event.filter(|_| self.known_revision.take() != Some(revision)) {
                if kind == Type::Deleted {
                    self.mark_if_deleted(object.to_mut());
                }

                out.extend(format!(r#"{{"type":"{}","object":"#, kind.as_str_name()).as_bytes());
                self.format.write_one(out, &self.scope, object, self.api.chain.registry.now());
                out.extend(b"}\n");

                // As in Kubernetes, only the first event has the column definitions.
                if let OutputFormat::Table { has_columns, .. } = &mut self.format {
                    *has_columns = false;
                }
            }
        }

        Ok(())
    }

    /// Kubernetes marks every pod for deletion before it removes the pod. minipod skips that write if it can remove the
    /// pod at once. A pod that merely stopped matching the selector is left unchanged.
    fn mark_if_deleted(&self, object: &mut Object) {
        if object.as_pod().is_none() || object.meta().deletion_timestamp.is_some() {
            return;
        }

        let present = self.api.chain.registry.cache.get(Kind::Pod, &object.key());
        if present.is_none_or(|pod| pod.object.meta().uid != object.meta().uid)
            && let Some(meta) = object.meta_mut()
        {
            meta.deletion_timestamp = Some(self.api.chain.registry.now());
            meta.deletion_grace_period_seconds = Some(0);
        }
    }

    fn write_bookmark(&mut self, out: &mut Vec<u8>, revision: i64) {
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if std::mem::take(&mut self.marks_initial_events) {
            metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
        } else if matches!(self.format, OutputFormat::Table { .. }) {
            // In Table output, a client would show the bookmark as an empty row.
            return;
        }

        if !self.has_bookmarks {
            return;
        }

        let object = self.format.bookmark(&self.scope, metadata);
        write(out, &json!({"type": Type::Bookmark.as_str_name(), "object": object}));
        out.push(b'\n');
    }
}

fn error_event(failure: &HttpError) -> Bytes {
    format!("{}\n", json!({"type": "ERROR", "object": failure.status()})).into()
}
