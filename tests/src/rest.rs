//! A minimal client for the Kubernetes HTTP API, which works with both minipod and kube-apiserver.

use bytes::Bytes;
use http_body_util::BodyExt;
use tonic::{
    body::Body,
    codegen::{Service, http},
    transport::Channel,
};

use crate::{target::Target, wait::until};

/// The media type of JSON.
pub const JSON: &str = "application/json";

/// One HTTP/2 connection. Clones share it.
#[derive(Clone)]
pub struct RestClient {
    channel: Channel,
    /// Sent with each request.
    headers: http::HeaderMap,
}

impl RestClient {
    /// A connection with the credentials of `target`. It opens with the first request.
    ///
    /// # Errors
    /// When the credentials cannot be used.
    pub fn to(target: &Target) -> Result<RestClient, String> {
        let channel = target.channel(|endpoint| endpoint.tcp_nodelay(true))?;
        Ok(RestClient { channel, headers: http::HeaderMap::new() })
    }

    /// The same connection with another header.
    ///
    /// # Panics
    /// When the value is not valid in a header.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: &str) -> RestClient {
        self.headers.insert(name, value.parse().expect("a header's value"));
        self
    }

    /// Sends a request, and returns the response before its body has been read. `media_type` becomes the header
    /// `Accept` for `GET`, and `Content-Type` for other methods.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn open(
        &self,
        method: &str,
        path: &str,
        media_type: &str,
        body: String,
    ) -> Result<http::Response<Body>, String> {
        let header = if method == "GET" { http::header::ACCEPT } else { http::header::CONTENT_TYPE };
        let request =
            http::Request::builder().method(method).uri(path).header(header, media_type).body(Body::new(body));
        let mut request = request.map_err(|error| format!("{path}: {error}"))?;
        request.headers_mut().extend(self.headers.clone());
        let mut channel = self.channel.clone();
        std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(|error| error.to_string())?;
        channel.call(request).await.map_err(|error| format!("{method} {path}: {error:?}"))
    }

    /// As [`RestClient::open`], but returns the HTTP status code and the whole body.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn send(&self, method: &str, path: &str, media_type: &str, body: String) -> Result<(u16, Bytes), String> {
        let (head, body) = self.open(method, path, media_type, body).await?.into_parts();
        Ok((
            head.status.as_u16(),
            body.collect().await.map_err(|error| format!("{method} {path}: {error}"))?.to_bytes(),
        ))
    }

    /// Waits until the server is ready, and has the namespace `default`.
    pub async fn until_ready(&self) {
        for path in ["/readyz", "/api/v1/namespaces/default"] {
            let is_there = async || match self.send("GET", path, "*/*", String::new()).await? {
                (200, _) => Ok(()),
                other => Err(format!("{other:?}")),
            };
            until(path, is_there).await;
        }
    }
}
