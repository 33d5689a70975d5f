//! Validates the combination of query options in a list, watch or patch, using Kubernetes' rules.

use minipod_apiserver_http::{HttpError, Query};
use minipod_proto::problem::Problem;

const MATCH: &str = "resourceVersionMatch";
const INITIAL: &str = "sendInitialEvents";
const NOT_OLDER: &str = "NotOlderThan";

pub fn check_list(query: &Query) -> Result<(), HttpError> {
    let revision = query.text("resourceVersion");
    let continues = !query.text("continue").is_empty();
    let problem = match query.text(MATCH) {
        _ if !query.text(INITIAL).is_empty() => Problem::forbidden(INITIAL, "only a watch takes it"),
        "" if continues && !matches!(revision, "" | "0") => {
            return Err(HttpError::bad_request("specifying resource version is not allowed when using continue"));
        }
        "" => return Ok(()),
        _ if revision.is_empty() => Problem::forbidden(MATCH, "it needs a resourceVersion"),
        _ if continues => Problem::forbidden(MATCH, "leave it out with continue, whose token has the version"),
        "Exact" if revision == "0" => Problem::forbidden(MATCH, "Exact needs another resourceVersion than 0"),
        "Exact" | NOT_OLDER => return Ok(()),
        other => Problem::not_supported(MATCH, other, &["Exact", NOT_OLDER, ""]),
    };
    Err(HttpError::of_options("ListOptions", &problem))
}

pub fn check_watch(query: &Query) -> Result<(), HttpError> {
    let problem = match (query.text(INITIAL), query.text(MATCH)) {
        ("", "") => return Ok(()),
        ("", _) => Problem::forbidden(MATCH, format!("a watch takes it only with {INITIAL}")),
        (_, NOT_OLDER) => return Ok(()),
        _ => Problem::forbidden(MATCH, format!("{INITIAL} needs the value {NOT_OLDER}")),
    };
    Err(HttpError::of_options("ListOptions", &problem))
}

pub fn check_patch(query: &Query, is_apply: bool) -> Result<(), HttpError> {
    let problem = match is_apply {
        true if query.text("fieldManager").is_empty() => Problem::required("fieldManager", "an apply needs it"),
        false if !query.text("force").is_empty() => Problem::forbidden("force", "only a server-side apply takes it"),
        _ => return Ok(()),
    };
    Err(HttpError::of_options("PatchOptions", &problem))
}
