//! Reproduces Kubernetes' checks when decoding a request body: wrong types, unknown fields and duplicate keys. The
//! messages use Kubernetes' wording, because clients match on it.

use minipod_apiserver_http::{HttpError, ResourceRequest, body::ParsedBody, notes};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::resource::ApiResource;
use minipod_kube_schema::decodable;
use minipod_proto::{
    manifest::DuplicateKey,
    problem::{Problem, Reason, Subtype},
    v1::Object,
};
use serde_json::Value as Json;

/// How the server treats unknown fields and duplicate keys, as selected by the `fieldValidation` parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldValidation {
    /// The request is refused.
    Strict,
    /// The response has a warning.
    Warn,
    Ignore,
}

/// Validates the fields of one request body.
pub struct BodyValidator {
    validation: FieldValidation,
    duplicates: Vec<DuplicateKey>,
    is_typed: bool,
    is_patch: bool,
    /// Whether the write stores the status. An object from a newer cluster may have unknown fields there.
    takes_status: bool,
}

impl BodyValidator {
    /// Splits a body into its content and its validator.
    pub fn of(sent: ParsedBody, call: &ResourceRequest) -> Result<(Json, BodyValidator), HttpError> {
        let validation = match call.query.text("fieldValidation") {
            "Strict" => FieldValidation::Strict,
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            other => return Err(HttpError::found("fieldValidation", other, "Strict, Warn or Ignore")),
        };
        let decoding = BodyValidator {
            validation,
            duplicates: sent.duplicates,
            is_typed: sent.is_typed,
            is_patch: call.verb == "patch",
            takes_status: call.subresource == "status",
        };
        Ok((sent.json, decoding))
    }

    /// Checks a whole object or the result of a patch, and removes its unknown fields. An invalid value is accepted if
    /// the stored object `old` already has it.
    pub fn check(&self, resource: &ApiResource, json: &mut Json, old: Option<&Object>) -> Result<(), ApiError> {
        let mut wrong = if self.is_typed || !json.is_object() { Vec::new() } else { undecodable(resource, json) };
        if let Some(old) = old.filter(|_| !wrong.is_empty()) {
            let stored = undecodable(resource, &resource.encode_with_managed_fields(old));
            wrong.retain(|problem| !stored.contains(problem));
        }
        if !wrong.is_empty() {
            return Err(self.refusal(resource, &wrong.iter().map(Problem::to_string).collect::<Vec<_>>().join("; ")));
        }

        let unknown = self.remove_unknown(resource, json);
        let fields = unknown.iter().map(|problem| (format!("unknown field {:?}", problem.path), advice(problem)));
        let duplicates = self.duplicates.iter().map(|key| (format!("duplicate field {:?}", key.path), String::new()));
        let (found, advice): (Vec<String>, Vec<String>) = fields.chain(duplicates).unzip();
        match self.validation {
            FieldValidation::Strict if !found.is_empty() => {
                let details = format!("strict decoding error: {}{}", found.join(", "), advice.concat());
                return Err(self.refusal(resource, &details));
            }
            FieldValidation::Warn if !found.is_empty() => {
                notes::add(|notes| {
                    notes.warnings.extend(found.into_iter().zip(advice).map(|(text, more)| text + &more))
                });
            }
            _ => {}
        }

        Ok(())
    }

    /// Checks the fields of a server-side apply, which never accepts an unknown field.
    pub fn check_applied(&self, resource: &ApiResource, json: &mut Json) -> Result<(), ApiError> {
        let twice = |key: &DuplicateKey| format!("line {}: key {:?} already set in map", key.line, key.name);
        let twice: Vec<String> = self.duplicates.iter().map(twice).collect();
        match self.validation {
            FieldValidation::Strict if !twice.is_empty() => {
                return Err(bad_request(format!("error strict decoding YAML: {}", twice.join(", "))));
            }
            FieldValidation::Warn => notes::add(|notes| notes.warnings.extend(twice)),
            _ => {}
        }

        let undeclared = |one: &Problem| format!(".{}: field not declared in schema{}", one.path, advice(one));
        let undeclared: Vec<String> = self.remove_unknown(resource, json).iter().map(undeclared).collect();
        if undeclared.is_empty() {
            return Ok(());
        }

        // Kubernetes returns this status code here, although it is a client error.
        let message = format!("failed to create typed patch object: {}", undeclared.join("; "));
        Err(ApiError::Refused { code: 500, message })
    }

    fn remove_unknown(&self, resource: &ApiResource, json: &mut Json) -> Vec<Problem> {
        let mut problems = resource.remove_unknown_fields(json);
        problems.retain(|one| self.takes_status || resource.custom().is_some() || !one.path.starts_with("status."));
        problems
    }

    fn refusal(&self, resource: &ApiResource, details: &str) -> ApiError {
        if self.is_patch {
            return ApiError::invalid([Problem::with_reason("patch", Reason::Invalid, details)]);
        }
        let kind = resource.kind_name();
        bad_request(format!("{kind} in version {:?} cannot be handled as a {kind}: {details}", resource.version()))
    }
}

fn undecodable(resource: &ApiResource, json: &Json) -> Vec<Problem> {
    match resource.built_in_schema() {
        Some(schema) => decodable::problems(schema, json),
        None => decodable::metadata_problems(json),
    }
}

/// The suggestion for an unknown field, such as `, did you mean command?`; empty if there is none.
fn advice(unknown: &Problem) -> String {
    match unknown.violation().subtype {
        Some(Subtype::Misspelled(meant)) => format!(", did you mean {meant}?"),
        _ => String::new(),
    }
}

pub fn bad_request(message: String) -> ApiError {
    ApiError::Refused { code: 400, message }
}
