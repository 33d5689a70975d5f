//! The `Scheduling` gRPC service, for schedulers: bindings, preemptions, and reports on pods that fit nowhere.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{UpdateDecision, delete::DeleteOptions},
    request::{Operation, WriteRequest},
};
use minipod_component_base::grpc_service;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    v1::{
        BindBatchRequest, BindBatchResponse, Pod, PreemptRequest, PreemptResponse, ReportUnschedulableRequest,
        ReportUnschedulableResponse, preempt_request::Victim, preempt_response::Failure,
        report_unschedulable_request::Item, scheduling_server,
    },
};
use tonic::{Request, Response, Status};

/// Maximum number of items in one call.
const ITEMS_LIMIT: usize = 4_096;
/// Maximum number of preemption victims that one call deletes concurrently.
const VICTIMS_AT_ONCE: usize = 16;
/// Maximum number of reports that one call writes concurrently: about as many as fit into one datastore transaction.
const REPORTS_AT_ONCE: usize = 128;
/// Maximum length of a message, in characters. Longer messages are truncated. In a large cluster a message may have a
/// reason for each node, and the first reasons are enough.
const MESSAGE_LIMIT: usize = 1_024;

/// The `Scheduling` gRPC service.
pub struct SchedulingApi {
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
}

impl SchedulingApi {
    /// Deletes a preemption victim. Returns `false` if the pod is gone or is already being deleted.
    async fn delete_victim(&self, user: &User, victim: &Victim, message: &str) -> Result<bool, ApiError> {
        let key = keys::object_key(Kind::Pod, &victim.namespace, &victim.pod)?;
        let request = WriteRequest::by_client(user, Operation::Delete, Kind::Pod);
        let options = DeleteOptions { uid: victim.uid.clone(), ..DeleteOptions::default() };
        match self.chain.admit_deletion(&request, &key, &options).await {
            Ok(_) => self.chain.registry.preempt(&victim.namespace, &victim.pod, &victim.uid, message).await,
            Err(ApiError::NotFound { .. } | ApiError::Precondition(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn report(&self, item: &Item, scheduler: &str) -> Result<(), ApiError> {
        let key = keys::object_key(Kind::Pod, &item.namespace, &item.pod)?;
        let reason = if item.reason.is_empty() { "Unschedulable" } else { &item.reason };
        let message: String = item.message.chars().take(MESSAGE_LIMIT).collect();

        // Most reports repeat the pod's previous report and need no write. The cache is recent enough to detect this.
        let cached = self.chain.registry.cache.get(Kind::Pod, &key);
        let known = cached.as_ref().and_then(|entry| entry.object.as_pod());
        let has_same_text = |pod: &Pod| {
            pod.condition("PodScheduled").is_some_and(|scheduled| {
                scheduled.status == "False" && scheduled.reason == reason && scheduled.message == message
            })
        };
        let same = |pod: &Pod| {
            let generation = pod.condition("PodScheduled").map(|scheduled| scheduled.observed_generation);
            has_same_text(pod) && generation == Some(pod.meta().generation) && !is_outdated(pod, item)
        };
        if known.is_some_and(same) {
            return Ok(());
        }

        let now = self.chain.registry.now();
        let mut has_changed = false;
        let written = self.chain.registry.modify_without_admission(Kind::Pod, &key, |object| {
            has_changed = false;
            let Some(pod) = object.as_pod() else { return Ok(UpdateDecision::Keep) };

            // The report is outdated if the pod has been bound, has terminated, or has been replaced by another one of
            // the same name.
            if object.meta().uid != item.uid || pod.node_name().is_some() || pod.is_terminal() {
                return Ok(UpdateDecision::Keep);
            }

            let mut pod = pod.clone();
            let outdated = is_outdated(&pod, item);
            if outdated {
                pod.status_mut().nominated_node_name.clear();
            }

            has_changed = !has_same_text(&pod);
            let needs_write = pod.set_condition("PodScheduled", "False", reason, &message, now) || outdated;
            Ok(if needs_write { UpdateDecision::put(pod) } else { UpdateDecision::Keep })
        });

        match written.await {
            Ok(_) if has_changed => {
                self.chain.recorder.unschedulable(&item.namespace, &item.pod, &item.uid, scheduler, &message);
                Ok(())
            }
            Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Whether the pod's `nominatedNodeName` is still the one that the scheduler withdraws in this report.
fn is_outdated(pod: &Pod, item: &Item) -> bool {
    !item.outdated_nomination.is_empty() && pod.status().nominated_node_name == item.outdated_nomination
}

grpc_service! {
    impl scheduling_server::Scheduling for SchedulingApi {
        fn bind_batch(BindBatchRequest) -> BindBatchResponse;
        fn preempt(PreemptRequest) -> PreemptResponse;
        fn report_unschedulable(ReportUnschedulableRequest) -> ReportUnschedulableResponse;
    }
}

impl SchedulingApi {
    async fn bind_batch(&self, request: Request<BindBatchRequest>) -> Result<Response<BindBatchResponse>, Status> {
        let results = self.chain.binder.bind(request.into_inner()).await?;
        Ok(Response::new(BindBatchResponse { results }))
    }

    async fn preempt(&self, request: Request<PreemptRequest>) -> Result<Response<PreemptResponse>, Status> {
        let user = &Caller::of(&request).user;
        let PreemptRequest { victims, nominees, preemptor, scheduler } = request.into_inner();
        for (field, count) in [("victims", victims.len()), ("nominees", nominees.len())] {
            if count > ITEMS_LIMIT {
                return Err(ApiError::TooLarge(format!("{field}: {count}, but one call may have {ITEMS_LIMIT}")).into());
            }
        }

        let first_uid = nominees.first().map(|nominee| nominee.uid.clone());
        for nominee in nominees {
            if let Err(error) = self.chain.registry.nominate(&nominee).await {
                let failures = vec![Failure { uid: nominee.uid, message: error.to_string() }];
                return Ok(Response::new(PreemptResponse { failures }));
            }
        }

        let message = format!("{scheduler}: ended to make room for {preemptor}, which is more important");
        let message: String = message.chars().take(MESSAGE_LIMIT).collect();
        let scheduler = &scheduler;
        let message = &message;
        let taker = first_uid.as_ref().unwrap_or(&preemptor);
        let end = |victim: Victim| async move {
            let namespace = &victim.namespace;
            let pod = &victim.pod;
            let uid = &victim.uid;
            let entry = self.chain.registry.cache.get(Kind::Pod, &format!("{namespace}/{pod}"));
            let node = entry.as_ref().map_or("", |entry| entry.node());
            let event = format!("Preempted by pod {taker:.320} on node {node}");
            match self.delete_victim(user, &victim, message).await {
                Ok(true) => self.chain.recorder.preempted(namespace, pod, uid, scheduler, &event),
                Ok(false) => {}
                Err(error) => return Some(Failure { uid: victim.uid, message: error.to_string() }),
            }
            None
        };
        let ends = stream::iter(victims).map(end).buffer_unordered(VICTIMS_AT_ONCE);
        let failures = ends.filter_map(std::future::ready).collect().await;
        Ok(Response::new(PreemptResponse { failures }))
    }

    async fn report_unschedulable(
        &self,
        request: Request<ReportUnschedulableRequest>,
    ) -> Result<Response<ReportUnschedulableResponse>, Status> {
        let ReportUnschedulableRequest { items, scheduler } = request.into_inner();
        if items.len() > ITEMS_LIMIT {
            let count = items.len();
            return Err(ApiError::TooLarge(format!("items: {count}, but one call may have {ITEMS_LIMIT}")).into());
        }

        let api = self;
        let scheduler = &scheduler;
        let report = |item: Item| async move { api.report(&item, scheduler).await.err() };
        let reports = stream::iter(items).map(report).buffer_unordered(REPORTS_AT_ONCE);

        // A report that fails does not stop the other reports.
        let failed: Vec<ApiError> = reports.filter_map(std::future::ready).collect().await;
        match failed.into_iter().next() {
            None => Ok(Response::new(ReportUnschedulableResponse {})),
            Some(error) => Err(error.into()),
        }
    }
}
