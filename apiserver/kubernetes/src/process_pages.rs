//! The `/statusz` and `/flagz` endpoints (z-pages), which describe this process (KEP-4827 and KEP-4828). Each is plain
//! text for humans, or a machine-readable object in the `config.k8s.io` API group.

use std::{collections::BTreeMap, time::Instant};

use minipod_apiserver_http::{HttpError, HttpResponse, accept, response};
use minipod_component_base::version;
use minipod_proto::{api_level::MINOR, manifest, v1::Time};
use serde_json::{Value as Json, json};
use tonic::codegen::http::{HeaderMap, HeaderValue, header::WARNING};

const GROUP: &str = "config.k8s.io";
/// The component name that kube-apiserver reports on these pages.
const COMPONENT: &str = "apiserver";
/// The endpoints that are useful for troubleshooting.
const PATHS: [&str; 7] = ["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version"];

/// The process information that the pages show.
pub struct ProcessPages {
    started: Time,
    /// The uptime comes from the monotonic clock, because the wall clock may be adjusted after startup.
    since: Instant,
    flags: BTreeMap<String, String>,
}

impl ProcessPages {
    /// Creates the pages, with now as the start time. `flags` must not contain secrets.
    #[must_use]
    pub fn new(flags: BTreeMap<String, String>) -> ProcessPages {
        ProcessPages { started: minipod_clock::now().into(), since: Instant::now(), flags }
    }

    pub(super) fn statusz(&self, headers: &HeaderMap) -> Result<HttpResponse, HttpError> {
        let started = Time::from_unix(self.started.seconds, 0);
        let up_s = self.since.elapsed().as_secs();
        let binary = format!("1.{MINOR}.0+minipod.{}", version::VERSION);
        let level = format!("1.{MINOR}");
        let text = format!(
            "\nStarted: {started}\nUp: {} hr {:02} min {:02} sec\nGo version: none\nBinary version: {binary}\n\
             Emulation version: {level}\nPaths: {}\n",
            up_s / 3_600,
            up_s / 60 % 60,
            up_s % 60,
            PATHS.join(" ")
        );

        let fields = json!({
            "startTime": started, "uptimeSeconds": up_s, "goVersion": "none", "binaryVersion": binary,
            "emulationVersion": level, "paths": PATHS,
        });
        page(headers, "Statusz", &text, fields)
    }

    pub(super) fn flagz(&self, headers: &HeaderMap) -> Result<HttpResponse, HttpError> {
        let lines: Vec<String> = self.flags.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        page(headers, "Flagz", &lines.concat(), json!({"flags": self.flags}))
    }
}

/// Responds in the first format that the client accepts. As in Kubernetes, a client must specify the kind to get an
/// object.
fn page(headers: &HeaderMap, kind: &str, text: &str, mut fields: Json) -> Result<HttpResponse, HttpError> {
    let is_served = |offer: &accept::AcceptedFormat| match offer.media_type {
        "" | "*/*" | "text/*" | "text/plain" if offer.kind.is_empty() => true,
        response::JSON | accept::YAML | "application/*" | "*/*" => {
            offer.group == GROUP && offer.kind == kind && matches!(offer.version, "v1beta1" | "v1alpha1")
        }
        _ => false,
    };
    let offer = accept::accepted_formats(headers).find(is_served).ok_or_else(|| {
        let message = format!("Accept: want text/plain or {};g={GROUP};v=v1beta1;as={kind}", response::JSON);
        HttpError::new(406, "NotAcceptable", message)
    })?;
    if offer.kind.is_empty() {
        let warning = "Warning: This endpoint is not meant to be machine parseable. Its form may change.";
        return Ok(response::text(200, &format!("\n{COMPONENT} {}\n{warning}\n{text}", kind.to_ascii_lowercase())));
    }

    fields["kind"] = kind.into();
    fields["apiVersion"] = format!("{GROUP}/{}", offer.version).into();
    fields["metadata"] = json!({"name": COMPONENT});
    let mut response = match offer.media_type {
        accept::YAML => response::buffered(200, accept::YAML, manifest::value_to_yaml(fields)),
        _ => response::json(200, &fields),
    };
    if offer.version == "v1alpha1" {
        let warning = HeaderValue::from_static("299 - \"config.k8s.io/v1alpha1 is deprecated; use v1beta1\"");
        response.headers_mut().insert(WARNING, warning);
    }

    Ok(response)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tonic::codegen::http::header::ACCEPT;

    use super::*;

    #[tokio::test]
    async fn an_endpoint_uses_the_first_format_that_the_client_accepts() {
        let pages = ProcessPages::new([("node-grace".to_owned(), "15s".to_owned())].into());
        let beta = "g=config.k8s.io;v=v1beta1;as=KIND";
        let alpha = "g=config.k8s.io;v=v1alpha1;as=KIND";
        let text = ["\nUp: 0 hr 00 min ", "\nnode-grace=15s\n"];
        for (accepted, want) in [
            (String::new(), text),
            ("application/json, */*".to_owned(), text),
            (format!("application/json;{beta}, text/plain"), [r#""uptimeSeconds":"#, r#""node-grace":"15s""#]),
            (format!("application/yaml;{alpha}"), ["apiVersion: config.k8s.io/v1alpha1"; 2]),
            ("application/json".to_owned(), ["NotAcceptable"; 2]),
            ("application/json;g=other;v=v1beta1;as=KIND".to_owned(), ["NotAcceptable"; 2]),
            (format!("text/plain;{beta}"), ["NotAcceptable"; 2]),
        ] {
            let headers = |kind| -> HeaderMap {
                [(ACCEPT, accepted.replace("KIND", kind).parse().expect("a header"))].into_iter().collect()
            };
            for (response, want) in
                [pages.statusz(&headers("Statusz")), pages.flagz(&headers("Flagz"))].into_iter().zip(want)
            {
                let response = response.unwrap_or_else(|failure| failure.respond());
                assert_eq!(response.headers().contains_key(WARNING), accepted.contains("v1alpha1"), "{accepted}");
                let body = response.into_body().collect().await.expect("a body").to_bytes();
                let body = String::from_utf8_lossy(&body);
                assert!(body.contains(want), "{accepted}: {body}");
            }
        }
    }
}
