//! Sends a review to an admission webhook or a conversion webhook, and checks that the response belongs to it.

use std::{error::Error, time::Duration};

use futures_util::future::BoxFuture;
use minipod_api_types::{ServiceReference, WebhookClientConfig};
use serde_json::{Value as Json, json};

use super::Extensions;

/// Why a webhook call got no response.
pub type SendError = Box<dyn Error + Send + Sync>;

/// The HTTP client for webhooks. The crate minipod-apiserver-outbound implements it.
pub trait WebhookSender: Send + Sync {
    /// Posts JSON text to a webhook, and reads its response. `url` is derived from `config`.
    ///
    /// # Errors
    /// When the webhook cannot be reached, or its response is an error or is not JSON.
    fn post<'a>(
        &'a self,
        config: &'a WebhookClientConfig,
        url: &'a str,
        body: String,
    ) -> BoxFuture<'a, Result<Json, SendError>>;
}

impl Extensions {
    /// Returns the field `response` of the webhook's response.
    pub(super) async fn send_review(
        &self,
        config: &WebhookClientConfig,
        (api_version, kind): (&str, &str),
        mut request: Json,
        timeout: Duration,
    ) -> Result<Json, String> {
        let uid = uuid::Uuid::new_v4().to_string();
        request["uid"] = uid.as_str().into();
        let review = json!({"apiVersion": api_version, "kind": kind, "request": request}).to_string();
        let url = config.url.clone().unwrap_or_else(|| url_of(config.service()));

        // Kubernetes adds the timeout to the URL, and clients look for that form in the error. The call itself has no
        // query, because webhooks that were written for minipod may compare their whole path.
        let Ok(reply) = tokio::time::timeout(timeout, self.sender.post(config, &url, review)).await else {
            let seconds = timeout.as_secs();
            return Err(format!(
                "failed to call webhook: Post \"{url}?timeout={seconds}s\": context deadline exceeded: no response \
                 within {seconds} s"
            ));
        };

        let mut reply = reply.map_err(|why| format!("failed to call webhook: Post {url:?}: {why}"))?;
        // As in Kubernetes, only a v1 response must echo the request's uid.
        let is_ours =
            |response: &Json| response["uid"] == uid || (api_version.ends_with("/v1beta1") && response.is_object());
        let response = reply.get_mut("response").map(Json::take).filter(is_ours);
        response.ok_or_else(|| "its AdmissionReview lacks a response with the uid of the request".to_owned())
    }
}

fn url_of(service: &ServiceReference) -> String {
    let ServiceReference { namespace, name, port, .. } = service;
    format!("https://{name}.{namespace}.svc:{}{}", port.unwrap_or(443), service.path())
}
