//! Builds the responses of Kubernetes' HTTP API, including errors, which are `Status` objects.

use std::fmt::Display;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http_body::Frame;
use minipod_apiserver_storage::{StoreError, error::ApiError};
use minipod_kube_schema::managed_fields::Conflict;
use minipod_proto::{Kind, error_reason::ErrorReason, problem::Problem};
use serde_json::{Value as Json, json};
use tonic::{Code, Status, body::Body, codegen::http};

use crate::causes;

/// The media type of JSON.
pub const JSON: &str = "application/json";
/// The media type of text.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// The response to an HTTP request.
pub type HttpResponse = http::Response<Body>;

/// A response with this status code and a JSON body.
#[must_use]
pub fn json(code: u16, value: &Json) -> HttpResponse {
    buffered(code, JSON, format!("{value}\n"))
}

/// A response with this status code and a plain text body.
#[must_use]
pub fn text(code: u16, text: &str) -> HttpResponse {
    buffered(code, TEXT, text.to_owned())
}

/// A response with this HTTP code, and a body of this media type.
pub fn buffered(code: u16, media_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    with_body(code, media_type, Body::new(http_body_util::Full::new(body.into())))
}

/// A response whose body is streamed in chunks. An error aborts the response, so that the client does not mistake it
/// for a complete one.
pub fn streamed(
    media_type: &'static str,
    chunks: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> HttpResponse {
    with_body(200, media_type, Body::new(http_body_util::StreamBody::new(chunks.map_ok(Frame::data))))
}

fn with_body(code: u16, media_type: &'static str, body: Body) -> HttpResponse {
    let mut response = http::Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(media_type));
    // A browser must not interpret a container's log as an HTML page.
    headers.insert(http::header::X_CONTENT_TYPE_OPTIONS, http::HeaderValue::from_static("nosniff"));
    response
}

/// The `Status` of a successful request that returns no object.
#[must_use]
pub fn success() -> Json {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"})
}

/// The response to a creation that leaves no object, such as an eviction.
#[must_use]
pub fn created() -> HttpResponse {
    let mut status = success();
    status["code"] = 201.into();
    json(201, &status)
}

/// The `details` of a `Status` about an object.
#[must_use]
pub fn details(group: &str, kind: &str, name: &str) -> Json {
    if group.is_empty() {
        json!({"name": name, "kind": kind})
    } else {
        json!({"name": name, "group": group, "kind": kind})
    }
}

/// A group-qualified kind or resource as in Kubernetes' messages, such as `deployments.apps`.
fn with_group(name: &str, group: &str) -> String {
    if group.is_empty() { name.to_owned() } else { format!("{name}.{group}") }
}

/// Maps a gRPC code to the HTTP status code and Kubernetes' `reason`.
#[must_use]
pub fn code_and_reason(code: Code) -> (u16, &'static str) {
    match code {
        Code::Ok => (200, ""),
        Code::InvalidArgument | Code::OutOfRange => (400, "BadRequest"),
        Code::Unauthenticated => (401, "Unauthorized"),
        Code::PermissionDenied => (403, "Forbidden"),
        Code::NotFound => (404, "NotFound"),
        Code::Unimplemented => (405, "MethodNotAllowed"),
        Code::AlreadyExists => (409, "AlreadyExists"),
        Code::Aborted | Code::FailedPrecondition => (409, "Conflict"),
        Code::ResourceExhausted => (429, "TooManyRequests"),
        Code::Cancelled => (499, "ClientClosedRequest"),
        Code::Unavailable => (503, "ServiceUnavailable"),
        Code::DeadlineExceeded => (504, "Timeout"),
        Code::Unknown | Code::Internal | Code::DataLoss => (500, "InternalError"),
    }
}

/// The reason why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpError {
    /// The HTTP code.
    pub code: u16,
    /// Kubernetes' `reason`. A webhook may choose its own, or none.
    reason: std::borrow::Cow<'static, str>,
    /// The message for the user.
    pub message: String,
    /// Kubernetes' `details`: the object that the request is about, and the causes.
    details: Option<Box<Json>>,
}

impl HttpError {
    /// An error with an HTTP code and a Kubernetes `reason`.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> HttpError {
        HttpError { code, reason: reason.into(), message: message.into(), details: None }
    }

    /// The request is malformed.
    pub fn bad_request(message: impl Into<String>) -> HttpError {
        HttpError::new(400, "BadRequest", message)
    }

    /// A parameter or a header has an invalid value.
    pub fn found(name: &str, value: &str, wanted: impl Display) -> HttpError {
        HttpError::bad_request(format!(
            "{name}: found {:?}: want {wanted}",
            value.chars().take(100).collect::<String>()
        ))
    }

    /// The body has an unsupported media type.
    pub fn media_type(found: &str, wanted: &str) -> HttpError {
        HttpError {
            code: 415,
            reason: "UnsupportedMediaType".into(),
            ..HttpError::found("Content-Type", found, wanted)
        }
    }

    /// The path does not exist on this server.
    #[must_use]
    pub fn path_not_found(path: &str) -> HttpError {
        HttpError::new(404, "NotFound", format!("this server has nothing at {path}"))
    }

    /// Converts the error of a failed write. For `ApiError::Invalid`, each validation error becomes one of the
    /// `causes`.
    #[must_use]
    pub fn of_write(error: ApiError, (group, kind): (&str, &str), name: &str) -> HttpError {
        let ApiError::Invalid(problems) = error else { return error.into() };
        let causes = causes::of(&problems);
        let mut details = details(group, kind, name);
        details["causes"] = json!(causes);
        let message = format!("{} {name:?} is invalid: {}", with_group(kind, group), causes::joined(&causes));
        HttpError { code: 422, reason: "Invalid".into(), message, details: Some(Box::new(details)) }
    }

    /// The request's options are incompatible. `kind` is their kind in Kubernetes, such as `ListOptions`.
    #[must_use]
    pub fn of_options(kind: &str, problem: &Problem) -> HttpError {
        HttpError::of_write(ApiError::invalid([problem.clone()]), ("meta.k8s.io", kind), "")
    }

    /// Adds Kubernetes' wording and details to an error that does not identify its object yet.
    #[must_use]
    pub fn with_object(mut self, group: &str, plural: &str, name: &str) -> HttpError {
        let resource = with_group(plural, group);
        let object = if name.is_empty() { resource } else { format!("{resource} {name:?}") };
        self.message = match self.code {
            403 => format!("{object} is forbidden: {}", self.message),
            409 => format!("Operation cannot be fulfilled on {object}: {}", self.message),
            _ => return self,
        };

        let mut details = details(group, plural, name);
        if let Some(causes) = self.details.as_ref().and_then(|details| details.get("causes")) {
            details["causes"] = causes.clone();
        }
        self.with_details(details)
    }

    /// The same error with one cause, by which clients distinguish it from others with the same code.
    #[must_use]
    pub fn with_cause(self, reason: &str, message: &str) -> HttpError {
        self.with_details(json!({"causes": [{"reason": reason, "message": message}]}))
    }

    fn with_details(mut self, details: Json) -> HttpError {
        self.details = Some(Box::new(details));
        self
    }

    /// The failure of a server-side apply, in Kubernetes' wording.
    fn of_conflicts(conflicts: &[Conflict]) -> HttpError {
        let cause = |Conflict { owner, field }: &Conflict| json!({"reason": "FieldManagerConflict", "message": format!("conflict with {owner}"), "field": field});
        let lines = conflicts.chunk_by(|a, b| a.owner == b.owner).map(|some| {
            let fields: Vec<&str> = some.iter().map(|conflict| conflict.field.as_str()).collect();
            format!("conflicts with {}:\n- {}", some[0].owner, fields.join("\n- "))
        });
        let message = match conflicts {
            [Conflict { owner, field }] => format!("Apply failed with 1 conflict: conflict with {owner}: {field}"),
            _ => format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.collect::<Vec<_>>().join("\n")),
        };
        let details = json!({"causes": conflicts.iter().map(cause).collect::<Json>()});
        HttpError { code: 409, reason: "Conflict".into(), message, details: Some(Box::new(details)) }
    }

    /// Kubernetes' controllers look for this cause, and then stop trying.
    fn of_terminating_namespace(namespace: &str) -> HttpError {
        let message = format!("unable to create new content in namespace {namespace} because it is being terminated");
        let cause = json!({"reason": "NamespaceTerminating", "message": message, "field": "metadata.namespace"});
        HttpError {
            code: 403,
            reason: "Forbidden".into(),
            message,
            details: Some(Box::new(json!({"causes": [cause]}))),
        }
    }

    /// The error as a `Status` object.
    #[must_use]
    pub fn status(&self) -> Json {
        let HttpError { code, reason, message, details } = self;
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {},
            "status": "Failure", "message": message, "reason": reason,
        });
        if let Some(fields) = status.as_object_mut().filter(|_| reason.is_empty()) {
            fields.shift_remove("reason");
        }
        if let Some(details) = details {
            status["details"] = Json::clone(details);
        }

        // The members have Kubernetes' order, because some clients compare the text.
        status["code"] = (*code).into();
        status
    }

    /// The response with the `Status`.
    #[must_use]
    pub fn respond(&self) -> HttpResponse {
        json(self.code, &self.status())
    }
}

impl From<Status> for HttpError {
    fn from(status: Status) -> HttpError {
        let (code, reason) = code_and_reason(status.code());
        match status.code() {
            // Kubernetes' whole message is this word, and clients look for it.
            Code::Unauthenticated => HttpError::new(code, reason, format!("{reason}: {}", status.message())),
            _ => HttpError::new(code, reason, status.message()),
        }
    }
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> HttpError {
        // The messages for `NotFound` and `Exists` use Kubernetes' wording, because scripts look for it.
        let about = |kind: Kind, key: &str, (code, reason), words: &str| {
            let name = key.rsplit('/').next().unwrap_or(key);
            let (group, plural) = match key.split('/').collect::<Vec<_>>()[..] {
                [group, plural, ..] if kind == Kind::Custom => (group, plural),
                _ => (kind.group(), kind.plural()),
            };
            let message = format!("{} {name:?} {words}", with_group(plural, group));
            HttpError::new(code, reason, message).with_details(details(group, plural, name))
        };
        let (code, reason) = match &error {
            ApiError::NotFound { kind, key } => return about(*kind, key, (404, "NotFound"), "not found"),
            ApiError::Exists { kind, key } => return about(*kind, key, (409, "AlreadyExists"), "already exists"),
            ApiError::Conflicts(conflicts) => return HttpError::of_conflicts(conflicts),
            ApiError::NamespaceTerminating { namespace } => return HttpError::of_terminating_namespace(namespace),
            ApiError::NamespaceProtected { namespace } => {
                let words = "is forbidden: this namespace may not be deleted";
                return about(Kind::Namespace, namespace, (403, "Forbidden"), words);
            }
            ApiError::Stale { kind, key, detail } => {
                let mut failure = about(*kind, key, (409, "Conflict"), "");
                failure.message = format!(
                    "Operation cannot be fulfilled on {}: the object has been modified; please apply your changes to \
                     the latest version and try again ({detail})",
                    failure.message.trim_end()
                );
                return failure;
            }
            ApiError::Budget { pod, detail } => {
                let message =
                    format!("Cannot evict pod as it would violate the pod's disruption budget. Pod {pod}: {detail}");
                return HttpError::new(429, "TooManyRequests", message).with_cause("DisruptionBudget", detail);
            }
            ApiError::ForbiddenBecause { reason: ErrorReason::ServiceAccountMissing, message } => {
                return HttpError::new(403, "Forbidden", message).with_cause("ServiceAccountMissing", message);
            }
            ApiError::Denied(denial) => {
                let details = serde_json::from_str(&denial.details_json).ok();
                let reason = denial.reason.clone().into();
                return HttpError { code: denial.code, reason, message: error.to_string(), details };
            }
            ApiError::Refused { code: 400, .. } => (400, "BadRequest"),
            ApiError::Refused { code: 403, .. } => (403, "Forbidden"),
            ApiError::Refused { code: 405, .. } => (405, "MethodNotAllowed"),
            ApiError::Refused { code: 422, .. } => (422, "Invalid"),
            ApiError::Refused { code: 500, .. } => (500, "InternalError"),
            ApiError::Refused { code, .. } => (*code, ""),
            ApiError::Expired(_) | ApiError::Store(StoreError::Compacted { .. }) => (410, "Expired"),
            ApiError::TooLarge(_) | ApiError::Store(StoreError::TooLarge { .. }) => (413, "RequestEntityTooLarge"),
            ApiError::StoreFull(_) | ApiError::Store(StoreError::Full { .. }) => (507, "InsufficientStorage"),
            _ => return Status::from(error).into(),
        };
        HttpError::new(code, reason, error.to_string())
    }
}
