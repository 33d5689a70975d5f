//! Response bodies, and the responses that the proxy generates itself.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body::{Body, Frame, SizeHint};

use crate::{
    client::OpenRequest,
    message::local_reply::LocalReply,
    report::grpc_call::OpenGrpcCall,
    upstream::{BodyError, download::Download},
};

/// The source of a response's body.
pub enum BodyContent {
    /// A locally generated body.
    Text(Bytes),
    /// An endpoint. Boxed so that moving a response copies fewer bytes.
    Backend(Box<Download>),
}

impl BodyContent {
    /// The bytes that are still to come.
    pub fn size_hint(&self) -> SizeHint {
        match self {
            BodyContent::Text(text) => SizeHint::with_exact(text.len() as u64),
            BodyContent::Backend(download) => download.incoming().size_hint(),
        }
    }
}

/// A `text/plain` response that browsers must not interpret as HTML.
pub fn text(status: StatusCode, text: Bytes) -> Response<BodyContent> {
    let mut response = Response::new(BodyContent::Text(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Builds the response for a local reply.
pub fn from_local_reply(local_reply: LocalReply) -> Response<BodyContent> {
    let body = match local_reply.status {
        StatusCode::NO_CONTENT => Bytes::new(),
        status => format!("{status}: {}\n", local_reply.reason).into(),
    };
    let mut response = text(local_reply.status, body);
    response.headers_mut().extend(local_reply.headers);
    response
}

/// The body of a response. Its request is open until it is dropped.
pub struct ResponseBody {
    /// The source.
    pub content: BodyContent,
    /// Set for a gRPC call whose status is still to come.
    pub grpc_call: Option<Box<OpenGrpcCall>>,
    /// The request.
    pub _open: OpenRequest,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut self.content {
            BodyContent::Text(text) if text.is_empty() => Poll::Ready(None),
            BodyContent::Text(text) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(text))))),
            BodyContent::Backend(download) => {
                let frame = ready!(download.poll_frame(cx));
                if let Some(call) = &mut self.grpc_call
                    && let Some(Ok(frame)) = &frame
                    && let Some(trailers) = frame.trailers_ref()
                {
                    call.note_trailers(trailers);
                }
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            BodyContent::Text(text) => text.is_empty(),
            BodyContent::Backend(download) => download.incoming().is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
