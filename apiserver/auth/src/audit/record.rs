//! Writes the audit events of one request, from its authorization (by the auth middleware) to the end of its response.
//! Each *target*, an object that the request is about, gets its own events.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::Frame;
use minipod_apiserver_http::{
    notes::{AuditDetails, SharedAuditDetails, Violation},
    response,
};
use minipod_identity::User;
use minipod_proto::v1::{CreateManyResponse, CreateResult, MicroTime, Object, Time};
use prost::Message;
use serde_json::{Value as Json, json};
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{Response, header::USER_AGENT, request::Parts},
};

use super::{
    AuditLog,
    policy::{Level, RequestAttributes, Stage},
    targets::{self, Target},
};
use crate::{Peer, PeerCredentials, body::PREFIX_BYTES, check::AuthCheck};

/// Maximum number of objects that are logged for one request. The services refuse a request with more objects.
const MAX_TARGETS: usize = 8_192;
/// Maximum number of objects that are logged for a refused request, so that a user without permissions cannot flood the
/// log with a few requests.
const MAX_REFUSED_TARGETS: usize = 8;
/// Strings that come from the caller, such as names, are truncated to this many characters.
const MAX_CHARS: usize = 1_024;

/// A request in progress. Dropping it writes the final events, so a caller who disconnects early is logged too.
pub struct AuditRecord {
    log: Arc<AuditLog>,
    /// The fields that all events of the request have.
    common: Json,
    entries: Vec<Entry>,
    /// Whether the call is long-running, such as a watch. Such a call gets an additional event when its response
    /// starts.
    is_long: bool,
    /// The current value of `responseStatus`.
    status: Json,
    response_type: ResponseType,
    response: Vec<u8>,
    pub details: SharedAuditDetails,
}

/// A target that the audit policy selects for logging.
struct Entry {
    /// The target's position in the request. In the response to `CreateMany`, the target's result has the same
    /// position.
    index: usize,
    target: Target,
    level: Level,
    omitted: Vec<Stage>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResponseType {
    Object,
    CreateResults,
    /// The log does not read this response.
    Other,
}

impl AuditLog {
    /// Starts the record of a request; `None` if the policy logs nothing for it. `refusal` is the error with which the
    /// auth middleware rejected the request, if it did.
    pub(crate) fn begin(
        self: &Arc<Self>,
        head: &Parts,
        admission: AuthCheck,
        refusal: Option<&Status>,
    ) -> Option<Box<AuditRecord>> {
        let path = head.uri.path();
        let method = head.method.as_str().to_ascii_lowercase();
        let call = path.strip_prefix("/minipod.v1.Objects/").unwrap_or_default();
        let user = admission.user.unwrap_or_else(|| User::anonymous().into());
        let allowed = admission.permissions.first().filter(|_| refusal.is_none());
        let all = allowed.and_then(|permission| targets::of_message(call, &admission.message, permission));
        let all = all.unwrap_or_else(|| targets::of_permissions(admission.permissions));
        let entries = all.into_iter().enumerate().filter_map(|(index, target)| {
            let object = target.permission.as_ref();
            let verb = object.map_or(method.as_str(), |permission| permission.verb);
            let (level, omitted) = self.policy.decide(&RequestAttributes { user: &user, verb, path, object })?;
            Some(Entry { index, target, level, omitted })
        });
        let entries: Vec<Entry> =
            entries.take(if refusal.is_some() { MAX_REFUSED_TARGETS } else { MAX_TARGETS }).collect();
        if entries.is_empty() {
            return None;
        }

        let wants = |level| entries.iter().any(|entry| entry.level >= level && entry.target.may_show_content());
        let details = AuditDetails {
            wants_sent: wants(Level::Request),
            wants_response_object: wants(Level::RequestResponse),
            ..AuditDetails::default()
        };

        let mut common = common_fields(head, &user, admission.impersonated.as_deref(), refusal);
        if let Some(mode) = admission.impersonation_mode {
            common["authenticationMetadata"] = json!({"impersonationConstraint": mode.verb()});
        }

        let record = Box::new(AuditRecord {
            log: Arc::clone(self),
            common,
            entries,
            is_long: crate::permissions::is_long_running(path),
            status: status_of(Code::Cancelled, ""),
            response_type: ResponseType::of(call),
            response: Vec::new(),
            details: SharedAuditDetails::new(details),
        });
        record.write(Stage::RequestReceived);
        Some(record)
    }
}

impl ResponseType {
    /// `call` is a method name of the `Objects` gRPC service, such as `Get`.
    fn of(call: &str) -> ResponseType {
        match call {
            "Create" | "Get" | "Update" | "UpdateStatus" | "UpdateEphemeralContainers" | "Patch" | "Resize" => {
                ResponseType::Object
            }
            "CreateMany" => ResponseType::CreateResults,
            _ => ResponseType::Other,
        }
    }
}

fn common_fields(head: &Parts, user: &User, impersonated: Option<&User>, refusal: Option<&Status>) -> Json {
    let shown = |user: &User| json!({"username": user.name, "groups": user.groups});
    let peer = head.extensions.get::<Peer>();
    let sources = Vec::from_iter(peer.and_then(|peer| peer.address).map(|address| address.ip().to_canonical()));
    let mut fields = json!({
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "auditID": uuid::Uuid::new_v4().to_string(),
        // The query string is omitted, because some clients put tokens there.
        "requestURI": truncate(head.uri.path()),
        "verb": truncate(head.method.as_str()).to_ascii_lowercase(),
        "user": shown(user),
        "sourceIPs": sources,
        "userAgent": truncate(head.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default()),
        "requestReceivedTimestamp": now(),
        "annotations": {"authorization.k8s.io/decision": if refusal.is_some() { "forbid" } else { "allow" }},
    });
    if let Some(other) = impersonated {
        fields["impersonatedUser"] = shown(other);
    }
    if let Some(refusal) = refusal {
        fields["annotations"]["authorization.k8s.io/reason"] = truncate(refusal.message()).into();
    }
    if peer.is_some_and(|peer| matches!(peer.credentials, PeerCredentials::Root)) {
        fields["annotations"]["minipod.dev/port"] = "plain".into();
    }

    fields
}

impl AuditRecord {
    /// Records the status of the response. If a gRPC response has its status in the trailers, this wraps the body, so
    /// that the last events are written when the body ends. Otherwise they are written at once.
    pub fn follow(mut self: Box<Self>, response: Response<Body>, is_grpc: bool) -> Response<Body> {
        if !is_grpc {
            self.status = json!({"metadata": {}, "code": response.status().as_u16()});
            return response;
        }
        if let Some(status) = Status::from_header_map(response.headers()) {
            self.status = status_of(status.code(), status.message());
            return response;
        }

        self.status = status_of(Code::Ok, "");
        if self.is_long {
            self.write(Stage::ResponseStarted);
        }
        response.map(|body| Body::new(AuditedBody { body, record: Some(self) }))
    }

    /// Writes an event for each target.
    fn write(&self, stage: Stage) {
        let message = |wanted| self.response.get(PREFIX_BYTES..).filter(|_| self.response_type == wanted);
        let object = message(ResponseType::Object).and_then(|bytes| Object::decode(bytes).ok());
        let many = message(ResponseType::CreateResults).and_then(|bytes| CreateManyResponse::decode(bytes).ok());
        let results = many.unwrap_or_default().results;
        for entry in self.entries.iter().filter(|entry| !entry.omitted.contains(&stage)) {
            self.log.write(&self.event(stage, entry, object.as_ref(), results.get(entry.index)));
        }
    }

    fn event(&self, stage: Stage, entry: &Entry, response: Option<&Object>, result: Option<&CreateResult>) -> Json {
        let mut event = self.common.clone();
        event["level"] = json!(entry.level);
        event["stage"] = json!(stage);
        event["stageTimestamp"] = json!(now());

        // Prefer the name in the response: with `generateName`, the request has none.
        let name = response.map(|object| &object.meta().name).or(result.map(|result| &result.name));
        let details = self.details.lock();
        self.describe(&mut event, &entry.target, name.filter(|name| !name.is_empty()), &details);
        if stage == Stage::RequestReceived {
            return event;
        }

        event["responseStatus"] =
            result.map_or_else(|| self.status.clone(), |one| status_of(one.code.into(), &one.message));
        if entry.level >= Level::Request
            && let Some(sent) = entry.target.sent().or_else(|| details.sent.clone())
        {
            event["requestObject"] = sent;
        }

        if entry.level == Level::RequestResponse
            && let Some(response) =
                response.and_then(targets::loggable_json).or_else(|| details.response_object.clone())
        {
            event["responseObject"] = response;
        }
        event
    }

    /// Adds the fields that say which object the event is about.
    fn describe(&self, event: &mut Json, target: &Target, stored_name: Option<&String>, details: &AuditDetails) {
        let Some(permission) = &target.permission else { return };
        let given_name =
            if permission.name.is_empty() && permission.verb == "create" { &details.name } else { &permission.name };
        let name = stored_name.unwrap_or(given_name);
        let fields = [
            ("apiGroup", permission.group.as_str()),
            ("resource", &permission.resource),
            ("subresource", permission.subresource),
            ("namespace", &permission.namespace),
            ("name", name),
        ];

        event["verb"] = permission.verb.into();
        event["objectRef"] =
            fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(key, text)| (key, truncate(text))).collect();
        if target.is_dry_run || details.is_dry_run {
            event["annotations"]["minipod.dev/dry-run"] = "true".into();
        }
        for (key, value) in &details.annotations {
            event["annotations"][key] = value.as_str().into();
        }

        // Only `CreateMany` has several objects. In the other calls, a rejected object with `generateName` has no name
        // by which its policy violation could be found.
        let is_about_target = |one: &&Violation| {
            self.response_type != ResponseType::CreateResults
                || (one.kind.plural() == permission.resource
                    && one.namespace == permission.namespace
                    && one.name == *name)
        };
        if let Some(violation) = details.violations.iter().rfind(is_about_target) {
            event["annotations"]["pod-security.kubernetes.io/audit-violations"] = violation.text.as_str().into();
        }
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        self.write(Stage::ResponseComplete);
    }
}

/// The value of `responseStatus`. Only a denial keeps its message: other errors may quote a Secret or a token.
fn status_of(code: Code, message: &str) -> Json {
    let (number, reason) = response::code_and_reason(code);
    let mut status = json!({"metadata": {}, "code": number});
    if code != Code::Ok {
        status["status"] = "Failure".into();
        status["reason"] = reason.into();
    }
    if code == Code::PermissionDenied {
        status["message"] = truncate(message).into();
    }

    status
}

fn truncate(text: &str) -> String {
    text.chars().take(MAX_CHARS).collect()
}

fn now() -> MicroTime {
    Time::from(minipod_clock::now()).into()
}

/// The body of a gRPC response. It passes the data and the final status from the trailers to the record.
struct AuditedBody {
    body: Body,
    record: Option<Box<AuditRecord>>,
}

impl http_body::Body for AuditedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let (Some(Ok(frame)), Some(record)) = (&next, &mut self.record) {
            if let Some(data) = frame.data_ref().filter(|_| record.response_type != ResponseType::Other) {
                record.response.extend_from_slice(data);
            }
            if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
                record.status = status_of(status.code(), status.message());
                // Dropping the record writes the last events. So they are in the log before the caller sees the
                // outcome.
                self.record = None;
            }
        }

        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
