//! Posts review requests, such as AdmissionReviews, to webhooks at a URL or behind a Service.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use minipod_api_types::WebhookClientConfig;
use minipod_apiserver_http::response::JSON;
use minipod_apiserver_tunnels::Tenant;
use minipod_apiserver_write::extensions::{SendError, WebhookSender};
use serde_json::Value as Json;
use tonic::codegen::http::{Request, Uri, header};

use crate::{
    Outbound,
    dial::{self, TlsSettings},
    pool::Outgoing,
};

impl WebhookSender for Outbound {
    fn post<'a>(
        &'a self,
        config: &'a WebhookClientConfig,
        url: &'a str,
        body: String,
    ) -> BoxFuture<'a, Result<Json, SendError>> {
        Box::pin(async move {
            let url: Uri = url.parse().map_err(|error| format!("it is no URL: {error}"))?;
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
            let request =
                Request::post(url.path()).header(header::HOST, url.authority().map_or(host, |full| full.as_str()));
            let request = request.header(header::CONTENT_TYPE, JSON).header(header::ACCEPT, JSON);

            // Webhooks must tolerate duplicate reviews anyway, because a write is retried after a conflict.
            let request = Outgoing::Repeatable(request.body(Bytes::from(body))?);
            let tls = TlsSettings { host, trust: &dial::trust(&config.ca_bundle), own: None };
            let response = match &config.service {
                None => self.send_to_host(url.port_u16().unwrap_or(443), tls, request).await?,
                Some(service) => {
                    self.send_to_service(Tenant::webhook(&service.namespace, &service.name), service, tls, request)
                        .await?
                }
            };
            Ok(dial::read_json("the webhook", response).await?)
        })
    }
}
