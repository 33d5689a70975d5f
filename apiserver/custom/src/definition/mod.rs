//! Checks a CustomResourceDefinition, and computes its status.
//!
//! | file | what it does |
//! |---|---|
//! | `version.rs` | checks one version: its scale, columns and selectable fields |
//! | `keywords.rs`, `structure.rs` | check the form of a schema |
//! | `content.rs` | checks the CEL rules and the defaults of a schema |
//! | `status.rs` | computes the status |

mod content;
mod keywords;
mod status;
mod structure;
mod version;

use std::collections::HashSet;

use minipod_kube_schema::{ProblemCollector, elements, review, rules::client_config, text};
use minipod_proto::{Kind, names, problem::Problem};
use serde_json::Value as Json;

pub(crate) use self::{keywords::each_schema, status::is_established};
pub use self::{
    keywords::remove_unknown_keywords,
    status::{accept_names, set_status, waits_for_names},
};
use crate::{cel, embedded::is_rfc1035_label, path::Path};

/// The annotation with which a definition in a Kubernetes-owned API group links to its API review.
const APPROVAL: &str = "api-approved.kubernetes.io";
const WANT_WORD: &str = "want at most 63 lower case letters, digits and '-', with a letter first";

/// Returns the validation errors of a CustomResourceDefinition that `old`, its stored state, does not have. Its
/// defaults must already be applied, and its fields must have the right types. The call compiles CEL rules, which can
/// take some time.
#[must_use]
pub fn problems(old: Option<&Json>, new: &Json) -> Vec<Problem> {
    let check = || {
        let mut problems = without_stored(outer_problems(new), || old.map(outer_problems));
        let stored_versions = old.map_or(&[][..], |old| elements(&old["spec"]["versions"]));
        let versions = Path::Root.field("spec.versions");
        for (index, one) in elements(&new["spec"]["versions"]).iter().enumerate() {
            // A new version that copies the schema of a stored one is allowed to have the same errors.
            let mut stored =
                stored_versions.iter().filter(|it| it["name"] == one["name"] || it["schema"] == one["schema"]);
            let stored = stored.next_back();
            if stored != Some(one) {
                let of = |version| version::problems(versions.index(index), version);
                problems.extend(without_stored(of(one), || stored.map(of)));
            }
        }
        problems
    };
    cel::on_large_stack(check).unwrap_or_else(|why| vec![Problem::new("", why)])
}

fn without_stored(mut found: Vec<Problem>, stored: impl FnOnce() -> Option<Vec<Problem>>) -> Vec<Problem> {
    if !found.is_empty() {
        let stored: HashSet<String> = stored().iter().flatten().map(Problem::to_string).collect();
        found.retain(|problem| !stored.contains(&problem.to_string()));
    }
    found
}

/// The validation errors that are not specific to one version.
fn outer_problems(definition: &Json) -> Vec<Problem> {
    let spec = &definition["spec"];
    let group = text(&spec["group"]);
    let mut problems = name_problems(&spec["names"]);
    let name = format!("{}.{group}", text(&spec["names"]["plural"]));
    if definition["metadata"]["name"] != name {
        let rule = format!("must be spec.names.plural+\".\"+spec.group: want {name}");
        problems.push(Problem::invalid("metadata.name", &definition["metadata"]["name"], rule));
    }
    if !Kind::is_custom_group(group) || names::dns_subdomain(group).is_err() {
        problems.push(Problem::invalid("spec.group", group, "want a domain of your own, such as example.com"));
    }

    problems.extend(approval_problem(group, text(&definition["metadata"]["annotations"][APPROVAL])));
    if !matches!(text(&spec["scope"]), "Cluster" | "Namespaced") {
        problems.push(Problem::not_supported("spec.scope", &spec["scope"], &["Cluster", "Namespaced"]));
    }
    if spec["preserveUnknownFields"] == true {
        let rule = "cannot set to true: set x-kubernetes-preserve-unknown-fields in the schema";
        problems.push(Problem::invalid("spec.preserveUnknownFields", true, rule));
    }

    problems.extend(version_list_problems(elements(&spec["versions"]), &definition["status"]["storedVersions"]));
    problems.extend(conversion_problems(&spec["conversion"]));
    problems
}

fn name_problems(names: &Json) -> Vec<Problem> {
    let at = Path::Root.field("spec.names");
    let mut problems = Vec::new();
    for field in ["plural", "singular", "kind", "listKind"] {
        let name = text(&names[field]);
        let has_capitals = matches!(field, "kind" | "listKind");
        if !is_rfc1035_label(&if has_capitals { name.to_ascii_lowercase() } else { name.to_owned() }) {
            let rule =
                if has_capitals { "want at most 63 letters, digits and '-', with a letter first" } else { WANT_WORD };
            problems.push(Problem::invalid(at.field(field), name, rule));
        }
    }

    for field in ["shortNames", "categories"] {
        for (index, name) in
            elements(&names[field]).iter().enumerate().filter(|(_, name)| !is_rfc1035_label(text(name)))
        {
            problems.push(Problem::invalid(at.field(field).index(index), name, WANT_WORD));
        }
    }

    if names["kind"] == names["listKind"] {
        problems.push(Problem::invalid(at.field("listKind"), &names["kind"], "kind and listKind may not be the same"));
    }
    problems
}

fn approval_problem(group: &str, approval: &str) -> Option<Problem> {
    let is_protected =
        ["k8s.io", "kubernetes.io"].iter().any(|domain| format!(".{group}").ends_with(&format!(".{domain}")));
    if !is_protected || approval.starts_with("unapproved") || approval.contains("://") && cel::is_url(approval) {
        return None;
    }
    let path = format!("metadata.annotations[{APPROVAL}]");
    let rule = "protected groups must have approval annotation: want the URL of the review, or \"unapproved\"";
    Some(if approval.is_empty() { Problem::required(path, rule) } else { Problem::invalid(path, approval, rule) })
}

fn version_list_problems(versions: &[Json], stored_versions: &Json) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut names = HashSet::new();
    for (index, name) in versions.iter().map(|version| text(&version["name"])).enumerate() {
        let path = format!("spec.versions[{index}].name");
        if !names.insert(name) {
            problems.push(Problem::invalid(path, name, "must contain unique version names"));
        } else if !is_rfc1035_label(name) {
            problems.push(Problem::invalid(path, name, WANT_WORD));
        }
    }

    let stored: Vec<&Json> = versions.iter().filter(|it| it["storage"] == true).map(|it| &it["name"]).collect();
    if stored.len() != 1 {
        let rule = "must have exactly one version marked as storage version";
        problems.push(Problem::invalid("spec.versions", stored, rule));
    }
    for (index, name) in elements(stored_versions).iter().enumerate().filter(|(_, name)| !names.contains(text(name))) {
        let rule = "missing from spec.versions: write all objects again, and then remove it from this list first";
        problems.push(Problem::invalid(format!("status.storedVersions[{index}]"), name, rule));
    }

    problems
}

fn conversion_problems(conversion: &Json) -> Vec<Problem> {
    let webhook = &conversion["webhook"];
    let mut trail = ProblemCollector::default();
    match text(&conversion["strategy"]) {
        "Webhook" => trail.field("spec.conversion.webhook", |trail| {
            trail.field("clientConfig", |trail| client_config(trail, &webhook["clientConfig"]));
            review::check_versions(trail, "conversionReviewVersions", &webhook["conversionReviewVersions"]);
        }),
        "None" if keywords::all_of(webhook).next().is_none() => {}
        "None" => {
            let why = "should not be set when strategy is not set to Webhook";
            return vec![Problem::forbidden("spec.conversion.webhook", why)];
        }
        other => return vec![Problem::not_supported("spec.conversion.strategy", other, &["None", "Webhook"])],
    }

    trail.problems
}
