//! Tests of the metrics that standard Kubernetes dashboards and alerts use.

use http_body_util::BodyExt;

use super::{admission::CORE, kubernetes::User, object, webhooks::Reviews};
use crate::{identity::SecureCluster, support::eventually};

impl User<'_> {
    async fn page(&self, path: &str) -> String {
        let body = self.send(&format!("GET {path}"), "text/plain", String::new()).await.into_body();
        String::from_utf8_lossy(&body.collect().await.expect("a body").to_bytes()).into_owned()
    }

    /// Waits until `/metrics` contains a string.
    pub async fn until_metric(&self, text: &str) {
        eventually(text, || async {
            let page = self.page("/metrics").await;
            if page.contains(text) { Ok(()) } else { Err(page) }
        })
        .await;
    }
}

/// The sum of the series of a metric that have all these labels. `query` is `NAME LABEL=VALUE …`.
fn sum(page: &str, query: &str) -> f64 {
    let mut words = query.split(' ');
    let name = words.next();
    let labels: Vec<String> = words.map(|label| label.replace('=', "=\"") + "\"").collect();
    let value = |line: &str| {
        let parts: Vec<&str> = line.split(['{', ',', '}', ' ']).collect();
        let is_meant = parts.first().copied() == name && labels.iter().all(|label| parts.contains(&label.as_str()));
        parts.last().filter(|_| is_meant)?.parse::<f64>().ok()
    };
    page.lines().filter_map(value).sum()
}

#[tokio::test]
async fn the_metrics_count_what_has_happened() {
    let secure = SecureCluster::start().await;
    let editor = User::with_role(&secure, "edit", "default").await;
    let monitor = User::with_role(&secure, "system:monitoring", "").await;
    Reviews::default().add_webhook(&secure, "a", ["CREATE", "", "secrets"], None).await;
    editor.expect(&format!("POST {CORE}/secrets"), "{metadata: {name: a}}", 201).await;
    editor.expect(&format!("POST {CORE}/secrets?dryRun=All"), "{metadata: {name: b}}", 201).await;
    editor.expect(&format!("GET {CORE}/secrets/b"), "{}", 404).await;
    editor.expect(&format!("GET {CORE}/secrets"), "{}", 200).await;
    editor.expect(&format!("GET {CORE}/inventions"), "{}", 403).await;
    editor.expect("GET /metrics", "{}", 403).await;
    secure.admin().create_object(object("Secret", "name: a", ""), false).await.expect_err("it exists");
    let watch = editor.send(&format!("GET {CORE}/pods?watch=1"), "text/plain", String::new()).await;

    let page = monitor.page("/metrics").await;
    for (query, want) in [
        ("request_total verb=POST group= version=v1 resource=secrets scope=resource code=201 dry_run=", 1),
        ("request_total verb=POST dry_run=All", 1),
        ("request_total verb=GET resource=secrets code=404", 1),
        ("request_total verb=LIST resource= code=403", 1),
        ("request_total verb=POST component=grpc subresource=Create code=409", 1),
        ("request_duration_seconds_count resource=secrets", 4),
        ("request_sli_duration_seconds_bucket verb=LIST resource=secrets scope=namespace le=30", 1),
        ("current_inflight_requests request_kind=readOnly", 1),
        ("longrunning_requests verb=WATCH resource=pods", 1),
        ("storage_objects resource=secrets", 1),
        ("admission_webhook_request_total name=a.example.com type=validating code=200 rejected=false", 3),
        ("client_certificate_expiration_seconds_bucket le=604800", 0),
    ] {
        assert_eq!(sum(&page, &format!("apiserver_{query}")), f64::from(want), "{query} in\n{page}");
    }
    for query in [
        "apiserver_client_certificate_expiration_seconds_bucket le=2592000",
        "kubernetes_build_info major=1",
        "minipod_writes_total",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
    ] {
        assert!(sum(&page, query) > 0.0, "{query} in\n{page}");
    }
    let [whole, own] =
        ["", "sli_"].map(|it| sum(&page, &format!("apiserver_request_{it}duration_seconds_sum verb=POST")));
    assert!(own < whole, "the time of the webhook is no time of the server: {own} {whole}");
    assert_eq!(sum(&monitor.page("/metrics/slis").await, "kubernetes_healthcheck"), 5.0);
    for path in ["/statusz", "/flagz"] {
        editor.expect(&format!("GET {path}"), "{}", 403).await;
        assert!(monitor.page(path).await.starts_with(&format!("\napiserver {}\n", &path[1..])), "{path}");
    }
    drop(watch);
    monitor.until_metric(r#"verb="WATCH",version="v1"} 0"#).await;
}
