//! Handles an HTTP request on the kubelet-compatible port. A "page" is one of its endpoints, such as `/metrics`.

use std::sync::Arc;

use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body_util::Full;
use minipod_proto::node_pages::Page;
use minipod_proto::v1::ReviewPageRequest;
use prost::bytes::Bytes;
use tonic::{Code, Status};

use super::reviews::AccessReviewer;
use crate::pages::KubeletPages;

type HttpResponse = Response<Full<Bytes>>;

pub(super) struct Handler {
    pub node: String,
    pub pages: Arc<KubeletPages>,
    pub reviews: AccessReviewer,
}

impl Handler {
    /// `certificates` is the chain that the client presented in the handshake.
    pub async fn answer(&self, head: Parts, certificates: Vec<Bytes>) -> HttpResponse {
        self.page(&head, certificates).await.unwrap_or_else(|status| error_response(&status))
    }

    async fn page(&self, head: &Parts, certificates: Vec<Bytes>) -> Result<HttpResponse, Status> {
        let authorization = head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
        if authorization.is_empty() && certificates.is_empty() {
            return Err(Status::unauthenticated("credentials are needed: a client certificate or a token"));
        }

        let page = Page::at(head.uri.path()).map_err(Status::not_found)?;
        if !matches!(head.method, Method::GET | Method::HEAD) {
            return Err(Status::unimplemented(format!("method: found {:.20}: want GET", head.method.as_str())));
        }

        let review = ReviewPageRequest {
            node: self.node.clone(),
            path: page.path().to_owned(),
            authorization: Bytes::copy_from_slice(authorization),
            certificates,
        };
        self.reviews.check(review).await?;
        Ok(answer(page.media_type(), self.pages.get(page, head.uri.query().unwrap_or_default()).await?))
    }
}

fn answer(media_type: &'static str, body: Bytes) -> HttpResponse {
    let mut answer = Response::new(Full::new(body));
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    answer.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    answer
}

fn error_response(status: &Status) -> HttpResponse {
    let code = match status.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Unimplemented => StatusCode::METHOD_NOT_ALLOWED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let text = format!("{}: {}\n", code.canonical_reason().unwrap_or_default(), status.message());
    let mut refusal = answer("text/plain; charset=utf-8", text.into());
    *refusal.status_mut() = code;
    refusal.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    refusal
}
