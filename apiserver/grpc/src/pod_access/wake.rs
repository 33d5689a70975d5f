//! Wakes a sleeping (scaled-to-zero) workload on a user's request, and keeps it awake for `hold_seconds`.

use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_decisions::sleep::kept_awake;
use minipod_proto::{
    Kind,
    sleep::MAX_HOLD_S,
    templates::SLEEPING_KINDS,
    v1::{Object, WakeWorkloadRequest},
};
use tonic::{Request, Response, Status};

use super::PodAccessApi;

const MAX_PURPOSE_CHARS: usize = 64;

impl PodAccessApi {
    pub(super) async fn wake(&self, request: Request<WakeWorkloadRequest>) -> Result<Response<Object>, Status> {
        let user = Caller::of(&request).user;
        let request = request.into_inner();
        let kind = checked_kind(&request).map_err(ApiError::invalid_request)?;
        let key = keys::object_key(kind, &request.namespace, &request.name)?;
        let by = match request.purpose.as_str() {
            "" => user.name.clone(),
            purpose => format!("{} for {purpose}", user.name),
        };
        let written = self.registry.modify_without_admission(kind, &key, |workload| {
            Ok(kept_awake(workload, &by, request.hold_seconds, self.registry.now())
                .map_or(UpdateDecision::Keep, UpdateDecision::put))
        });
        Ok(Response::new(written.await?.object))
    }
}

fn checked_kind(request: &WakeWorkloadRequest) -> Result<Kind, String> {
    let WakeWorkloadRequest { kind, hold_seconds, purpose, .. } = request;
    if !(1..=MAX_HOLD_S).contains(hold_seconds) {
        return Err(format!("holdSeconds: {hold_seconds}, want 1 to {MAX_HOLD_S}"));
    }

    let shown: String = purpose.chars().take(MAX_PURPOSE_CHARS).collect();
    if shown != *purpose || purpose.contains(char::is_control) {
        return Err(format!("purpose: {shown:?}, want one line of at most {MAX_PURPOSE_CHARS} characters"));
    }

    let known = Kind::from_name(kind).filter(|kind| SLEEPING_KINDS.contains(kind));
    known.ok_or_else(|| format!("kind: {kind:?}, want Deployment or StatefulSet"))
}
