//! Requests to Kubernetes' HTTP API, over the same connections as gRPC. Only that API has custom resources, server-side
//! apply and field descriptions.

use http_body_util::{BodyExt, Limited};
use minipod_identity::WARNING;
use minipod_proto::Kind;
use minipod_proto::error_reason::{self, ErrorReason};
use serde_json::Value as Json;
use tonic::{
    Code, Response, Status,
    body::Body,
    codegen::{Service, http},
};

use crate::{Client, ClientError, Operation, client::MAX_MESSAGE_BYTES, servers::Retry, transport::Transport};

/// A request to Kubernetes' HTTP API.
#[derive(Debug, Clone)]
pub struct HttpRequest {
    /// The HTTP method, such as `GET`.
    pub method: &'static str,
    /// The path with its query.
    pub path: String,
    /// The media type of the body. For `GET`, it is the media type that the client accepts in the response.
    pub media_type: &'static str,
    /// Empty for `GET`.
    pub body: String,
}

impl HttpRequest {
    /// A request for plain JSON.
    pub fn get(path: impl Into<String>) -> HttpRequest {
        HttpRequest { method: "GET", path: path.into(), media_type: "application/json", body: String::new() }
    }
}

impl Client {
    /// Sends a request, and returns the JSON of the response.
    ///
    /// # Errors
    /// When no server can be reached, or the response has an error code.
    pub async fn http(&self, operation: Operation, request: &HttpRequest) -> Result<Json, ClientError> {
        self.choose_for_stream().await;
        let retry = if request.method == "GET" { Retry::Always } else { Retry::NeverSent };
        self.call(operation, retry, |channel| send(channel, request)).await
    }
}

async fn send(mut channel: Transport, request: &HttpRequest) -> Result<Response<Json>, Status> {
    let header = if request.method == "GET" { http::header::ACCEPT } else { http::header::CONTENT_TYPE };
    let builder = http::Request::builder().method(request.method).uri(&request.path).header(header, request.media_type);
    let request =
        builder.body(Body::new(request.body.clone())).map_err(|error| Status::invalid_argument(error.to_string()))?;
    std::future::poll_fn(|context| Service::<http::Request<Body>>::poll_ready(&mut channel, context))
        .await
        .map_err(|error| Status::from_error(error.into()))?;

    let (head, body) = channel.call(request).await.map_err(|error| Status::from_error(error.into()))?.into_parts();
    let body = Limited::new(body, MAX_MESSAGE_BYTES).collect().await.map_err(Status::from_error)?.to_bytes();
    let json: Json = serde_json::from_slice(&body).map_err(|_| Status::internal("the response is not JSON"))?;
    if !head.status.is_success() {
        return Err(status(head.status.as_u16(), &json));
    }

    let mut reply = Response::new(json);
    for warning in head.headers.get_all(http::header::WARNING) {
        let quoted = warning.to_str().ok().and_then(|text| text.strip_prefix("299 - "));
        if let Some(Ok(text)) =
            quoted.and_then(|quoted| serde_json::from_str::<String>(quoted).ok()).map(|text| text.parse())
        {
            reply.metadata_mut().append(WARNING, text);
        }
    }

    Ok(reply)
}

/// Converts an HTTP status code and Kubernetes' `Status` object to a gRPC error.
fn status(code: u16, json: &Json) -> Status {
    let code = match code {
        400 | 415 | 422 => Code::InvalidArgument,
        401 | 403 => Code::PermissionDenied,
        404 => Code::NotFound,
        409 if json["reason"] == "AlreadyExists" => Code::AlreadyExists,
        409 => Code::FailedPrecondition,
        413 | 507 => Code::ResourceExhausted,
        503 => Code::Unavailable,
        _ => Code::Internal,
    };
    let status = Status::new(code, json["message"].as_str().unwrap_or_default());

    let mut causes = json["details"]["causes"].as_array().into_iter().flatten();
    let reason = causes.find_map(|cause| match cause["reason"].as_str()? {
        "FieldManagerConflict" => Some(ErrorReason::FieldManagerConflict),
        "ServiceAccountMissing" => Some(ErrorReason::ServiceAccountMissing),
        _ => None,
    });
    let missing = if code == Code::NotFound { missing_object(&json["details"]) } else { None };
    error_reason::with_reason(status, reason.or(missing))
}

/// The object that the `details` of a 404 name, if its kind is built in.
fn missing_object(details: &Json) -> Option<ErrorReason> {
    let kind = Kind::from_name(details["kind"].as_str()?)?;
    Some(ErrorReason::ObjectNotFound { kind, key: details["name"].as_str()?.to_owned() })
}
