//! Translates the filters and timeouts of a Gateway API rule into parts of a routing table action.

use jiff::SignedDuration;
use minipod_routing::route::{Action, ActionWithHeaderEdits, Cors, Forward, HeaderEdit, NewPath, Relocation};

use super::objects::{CorsSpec, Filter, HeaderModifier, RuleSpec, UrlChange, ValueSpec};
use crate::text::{self, quoted};

/// The message framing and hop-by-hop headers.
const FRAMING: [&str; 6] = ["connection", "content-length", "keep-alive", "te", "transfer-encoding", "upgrade"];
/// The Gateway API's default.
const CORS_MAX_AGE_S: u64 = 5;

/// Why the built-in proxy cannot apply a filter.
pub(super) enum FilterError {
    /// The string describes a valid value.
    Value(String),
    /// The filter refers to an object of another controller.
    Extension,
}

impl From<String> for FilterError {
    fn from(why: String) -> FilterError {
        FilterError::Value(why)
    }
}

/// The combined effect of several filters.
#[derive(Clone, Default)]
pub(super) struct Filters {
    /// The number of segments in the rule's path prefix, if that is its only match.
    prefix: Option<usize>,
    edits: ActionWithHeaderEdits,
    redirect: Option<Relocation>,
    /// The forwarding options, without the backend.
    pub forward: Forward,
    pub cors: Option<Cors>,
}

impl Filters {
    pub fn of_rule(rule: &RuleSpec, prefix: Option<usize>) -> Result<Filters, FilterError> {
        if rule.retry.is_some() || rule.session_persistence.is_some() {
            return Err("the gateway has neither retry nor sessionPersistence: remove the field".to_owned().into());
        }

        let mut filters = Filters { prefix, ..Filters::default() };
        let limits = [&rule.timeouts.request, &rule.timeouts.backend_request];
        let limits: Vec<u64> = limits.into_iter().flatten().map(|text| milliseconds(text)).collect::<Result<_, _>>()?;

        // 0 means no limit.
        filters.forward.answer_timeout_ms = limits.iter().copied().filter(|limit| *limit > 0).min();
        if !limits.is_empty() {
            filters.forward.read_timeout_ms = Some(filters.forward.answer_timeout_ms.unwrap_or(u64::MAX));
        }

        rule.filters.iter().try_for_each(|filter| filters.add(filter))?;
        Ok(filters)
    }

    /// These filters, followed by a backend's.
    pub fn with_backend_filters(&self, additional: &[Filter]) -> Result<Filters, FilterError> {
        let mut filters = self.clone();
        additional.iter().try_for_each(|filter| filters.add(filter))?;
        if filters.cors != self.cors {
            return Err("move the filter CORS from the backend to its rule".to_owned().into());
        }
        Ok(filters)
    }

    /// Wraps `action` in the header changes. A redirect replaces it.
    pub fn around(&self, action: Action) -> Action {
        let action = self.redirect.clone().map_or(action, |redirect| Action::Relocate(Box::new(redirect)));
        if self.edits == ActionWithHeaderEdits::default() {
            action
        } else {
            Action::Edit(Box::new(ActionWithHeaderEdits { action, ..self.edits.clone() }))
        }
    }

    fn add(&mut self, filter: &Filter) -> Result<(), FilterError> {
        match filter.r#type.as_str() {
            "RequestHeaderModifier" => self.edits.request.extend(edits(&filter.request_header_modifier)?),
            "ResponseHeaderModifier" => self.edits.answer.extend(edits(&filter.response_header_modifier)?),
            "RequestRedirect" => {
                let change = &filter.request_redirect;
                self.redirect = Some(Relocation {
                    status: change.status_code.unwrap_or(302),
                    is_https: change.scheme.as_ref().map(|scheme| scheme == "https"),
                    host: host(change)?,
                    port: change.port,
                    path: self.path(change)?,
                });
            }
            "URLRewrite" => {
                self.forward.host = host(&filter.url_rewrite)?.or(self.forward.host.take());
                self.forward.new_path = self.path(&filter.url_rewrite)?.or(self.forward.new_path.take());
            }
            "CORS" => self.cors = Some(cors(&filter.cors)),
            "ExtensionRef" => return Err(FilterError::Extension),
            other => return Err(format!("the gateway has no filter {}: remove it", quoted(other)).into()),
        }

        Ok(())
    }

    fn path(&self, change: &UrlChange) -> Result<Option<NewPath>, String> {
        let Some(path) = &change.path else { return Ok(None) };
        let encoded = |text: &str| text::percent_encoded(text, b"?#\"<>`");
        match (path.r#type.as_str(), self.prefix) {
            ("ReplaceFullPath", _) => Ok(Some(NewPath::Full(encoded(&path.replace_full_path)))),
            ("ReplacePrefixMatch", Some(segments)) => {
                Ok(Some(NewPath::Prefix { segments, with: encoded(&path.replace_prefix_match) }))
            }
            (other, _) => Err(format!(
                "path.type: found {}: write ReplaceFullPath, or ReplacePrefixMatch in a rule with one PathPrefix",
                quoted(other)
            )),
        }
    }
}

fn milliseconds(text: &str) -> Result<u64, String> {
    let limit = text.parse::<SignedDuration>().ok().and_then(|limit| u64::try_from(limit.as_millis()).ok());
    limit.ok_or_else(|| format!("timeouts: found {}: write a time such as 1m30s", quoted(text)))
}

fn host(change: &UrlChange) -> Result<Option<String>, String> {
    match &change.hostname {
        Some(host) if !text::is_name(host) => {
            Err(format!("hostname: found {}: write a name in lower case", quoted(host)))
        }
        host => Ok(host.clone()),
    }
}

fn edits(modifier: &HeaderModifier) -> Result<Vec<HeaderEdit>, String> {
    let name = |written: &str| {
        let name = written.to_ascii_lowercase();
        if text::is_token(&name) && !FRAMING.contains(&name.as_str()) {
            return Ok(name);
        }
        Err(format!("a filter cannot change the header {}", quoted(written)))
    };
    let pair = |header: &ValueSpec| {
        if !text::is_header_value(&header.value) {
            return Err(format!(
                "found the value {}: write 1 to 4,096 printable ASCII characters",
                quoted(&header.value)
            ));
        }
        Ok((name(&header.name)?, header.value.clone()))
    };

    let removed = modifier.remove.iter().map(|header| name(header).map(HeaderEdit::Remove));
    let set = modifier.set.iter().map(|header| pair(header).map(|(name, value)| HeaderEdit::Set(name, value)));
    let added = modifier.add.iter().map(|header| match pair(header)? {
        (name, _) if name == "host" => Err("a request has only one header Host: use set".to_owned()),
        (name, value) => Ok(HeaderEdit::Add(name, value)),
    });
    removed.chain(set).chain(added).collect()
}

fn cors(spec: &CorsSpec) -> Cors {
    // A browser leaves the default port out of its origin.
    let origin = |written: &String| {
        let usual_port = if written.starts_with("https:") { ":443" } else { ":80" };
        written.strip_suffix(usual_port).unwrap_or(written).to_ascii_lowercase()
    };
    Cors {
        origins: spec.allow_origins.iter().map(origin).collect(),
        methods: spec.allow_methods.join(", "),
        headers: spec.allow_headers.join(", "),
        exposed_headers: spec.expose_headers.join(", "),
        allows_credentials: spec.allow_credentials,
        max_age_s: spec.max_age.unwrap_or(CORS_MAX_AGE_S),
        echoes_wildcards: true,
    }
}
