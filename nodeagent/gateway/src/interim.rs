//! Forwards interim (1xx) responses, such as 103 Early Hints (RFC 9110, section 15.2).

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering},
};

use http::{Request, Response, StatusCode, header};
use minipod_component_base::lock;

use crate::message::hops;

/// The maximum number of interim responses forwarded per attempt.
const MAX_RESPONSES: usize = 8;

/// The interim responses not yet sent to the client. They arrive while the request's own task drives the connection to
/// the endpoint, so no wake-up is needed.
#[derive(Clone, Default)]
pub struct InterimResponses(Arc<Mutex<Vec<Response<()>>>>);

impl InterimResponses {
    /// Collects the interim responses to a request. hyper reports them only for HTTP/1.
    pub fn listen<B>(&self, request: &mut Request<B>) {
        let waiting = Arc::clone(&self.0);
        let count = AtomicUsize::new(0);
        hyper::ext::on_informational(request, move |found| {
            // The proxy handles `Expect` itself.
            if found.status() == StatusCode::CONTINUE || count.fetch_add(1, Ordering::Relaxed) >= MAX_RESPONSES {
                return;
            }

            let mut response = Response::new(());
            *response.status_mut() = found.status();
            *response.headers_mut() = found.headers().clone();
            response.headers_mut().remove(header::CONTENT_LENGTH);
            if hops::clean_response(found.status(), response.headers_mut(), false).is_ok() {
                lock(&waiting).push(response);
            }
        });
    }

    /// Takes the waiting responses.
    pub fn take(&self) -> Vec<Response<()>> {
        std::mem::take(&mut lock(&self.0))
    }

    /// Lets the connection send the waiting responses. It drops those that would come after the final response.
    pub async fn finish(&self) {
        if !lock(&self.0).is_empty() {
            tokio::task::yield_now().await;
            self.take();
        }
    }

    /// Takes the waiting responses serialized as HTTP/1.1. hyper's server cannot send them.
    pub fn take_as_text(&self, text: &mut Vec<u8>) {
        for response in self.take() {
            let reason = response.status().canonical_reason().unwrap_or_default();
            text.extend(format!("HTTP/1.1 {} {reason}\r\n", response.status().as_str()).bytes());
            for (name, value) in response.headers() {
                text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
            }
            text.extend(b"\r\n");
        }
    }
}
