//! Validates a MutatingWebhookConfiguration or a ValidatingWebhookConfiguration that a client writes.

use minipod_api_types::{
    AdmissionWebhook, MutatingWebhookConfiguration, ParsedContent, ServiceReference, WebhookClientConfig,
};
use minipod_apiserver_cel::on_large_stack;
use minipod_kube_schema::review;
use minipod_proto::{
    names,
    problem::{Problem, Reason},
};
use serde_json::{Value as Json, json};

use crate::{
    checks::{Validator, label_with_letter, new_problems},
    rules::parse_selector,
    typing::Scope,
};

/// A webhook must be safe to call for a dry run.
const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];

/// Validates a webhook configuration, given as the JSON of the whole object. Errors that the stored object `old`
/// already has are tolerated.
pub fn validate_webhooks(old: Option<&Json>, new: &Json) -> Vec<Problem> {
    new_problems(old, new, |json| {
        let mut found = Validator::default();
        // Both kinds have the same content, and the schema has checked its types.
        let configuration = ParsedContent::<MutatingWebhookConfiguration>::of_json(json.clone()).value;
        match on_large_stack(|| found.webhooks(&configuration.webhooks)) {
            Ok(()) => found.0,
            Err(why) => vec![Problem::with_reason("webhooks", Reason::Invalid, why)],
        }
    })
}

impl Validator {
    fn webhooks(&mut self, webhooks: &[AdmissionWebhook]) {
        self.keys(webhooks.iter().map(|webhook| &webhook.name), |index| format!("webhooks[{index}].name"), domain);
        for (index, webhook) in webhooks.iter().enumerate() {
            self.webhook(&format!("webhooks[{index}]"), webhook);
        }
    }

    fn webhook(&mut self, path: &str, webhook: &AdmissionWebhook) {
        for (index, rule) in webhook.rules.iter().enumerate() {
            self.rule(&format!("{path}.rules[{index}]"), rule);
        }
        if !SIDE_EFFECTS.contains(&webhook.side_effects()) {
            self.add(Problem::not_supported(format!("{path}.sideEffects"), webhook.side_effects(), &SIDE_EFFECTS));
        }
        if let Some(seconds) = webhook.timeout_seconds.filter(|seconds| !(1..=30).contains(seconds)) {
            self.add(Problem::invalid(format!("{path}.timeoutSeconds"), seconds, "must be between 1 and 30 seconds"));
        }

        for (field, selector) in
            [("namespaceSelector", &webhook.namespace_selector), ("objectSelector", &webhook.object_selector)]
        {
            if let Err(problem) = parse_selector(&format!("{path}.{field}"), selector) {
                self.add(problem);
            }
        }

        self.client_config(&format!("{path}.clientConfig"), &webhook.client_config);
        self.conditions(&format!("{path}.matchConditions"), &webhook.match_conditions, Scope::OF_WEBHOOK);
        self.review_versions(&format!("{path}.admissionReviewVersions"), &webhook.admission_review_versions);
    }

    fn review_versions(&mut self, path: &str, versions: &[String]) {
        self.keys(versions.iter(), |index| format!("{path}[{index}]"), label_with_letter);
        if review::version(&json!(versions)).is_none() {
            self.add(Problem::invalid(path, versions, "must include at least one of v1, v1beta1"));
        }
    }

    fn client_config(&mut self, path: &str, config: &WebhookClientConfig) {
        match (&config.url, &config.service) {
            (Some(url), None) => {
                if let Err(why) = https_url(url) {
                    self.add(Problem::invalid(format!("{path}.url"), url, format!("{why}: want https://HOST/PATH")));
                }
            }
            (None, Some(service)) => self.service(&format!("{path}.service"), service),
            _ => self.add(Problem::required(path, "exactly one of url or service is required")),
        }
    }

    fn service(&mut self, path: &str, service: &ServiceReference) {
        self.require(format!("{path}.name"), !service.name.is_empty(), "want the name of a Service");
        self.require(format!("{path}.namespace"), !service.namespace.is_empty(), "want the namespace of the Service");
        if let Some(port) = service.port.filter(|port| !(1..=65_535).contains(port)) {
            self.add(Problem::invalid(format!("{path}.port"), port, "must be between 1 and 65535, inclusive"));
        }
        if let Err(why) = url_path(service.path()) {
            self.add(Problem::invalid(format!("{path}.path"), service.path(), why));
        }
    }
}

fn domain(name: &str) -> names::Check {
    names::dns_subdomain(name)?;
    if name.split('.').count() < 3 {
        return Err("should be a domain with at least three segments, such as check.example.com");
    }
    Ok(())
}

fn https_url(url: &str) -> names::Check {
    let rest = url.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("https"));
    let (_, rest) = rest.ok_or("'https' is the only allowed URL scheme")?;
    let authority = rest.split('/').next().unwrap_or_default();
    let port = authority.rsplit_once(':').map_or("", |(_, port)| port);
    if rest.contains(['?', '#']) {
        Err("a query or a fragment is not permitted")
    } else if authority.contains('@') {
        Err("user information is not permitted")
    } else if authority.is_empty() {
        Err("host must be specified")
    } else if authority.contains(' ') || url.contains(char::is_control) {
        Err("it has a character that no URL has")
    } else if !authority.ends_with(']') && !port.bytes().all(|byte| byte.is_ascii_digit()) {
        Err("its port is no number")
    } else {
        Ok(())
    }
}

fn url_path(path: &str) -> names::Check {
    if path.is_empty() || path == "/" {
        return Ok(());
    }
    let segments = path.strip_prefix('/').ok_or("must start with a '/'")?;
    let mut segments = segments.strip_suffix('/').unwrap_or(segments).split('/');
    segments
        .try_for_each(names::dns_subdomain)
        .map_err(|_| "want segments of lower case letters, digits, '-' and '.', such as /validate-v1/pods")
}
