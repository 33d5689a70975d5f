//! The names, versions and schemas of a custom kind, read from a valid CustomResourceDefinition.

use minipod_columns::jsonpath::{self, Path};
use minipod_kube_schema::{ProblemCollector, elements, review, text};
use minipod_proto::{problem::Problem, v1::Time};
use serde_json::{Value as Json, json};

use crate::{
    cel, check,
    compiled::Compiled,
    definition, embedded, path,
    rules::{Node, RULES},
    shape,
};

/// A kind that a user has defined.
#[derive(Debug)]
pub struct Definition {
    /// The API group.
    pub group: String,
    /// The accepted names, with `plural`, `kind` and others. If the kind is not established, the requested names.
    pub names: Json,
    /// False while another definition has one of the names that this one was created with.
    pub is_established: bool,
    /// Whether its objects belong to a namespace.
    pub is_namespaced: bool,
    /// All versions, including those that are not served. There is at least one.
    pub versions: Vec<Version>,
    /// The index in `versions` of the version in which objects are stored.
    pub stored: usize,
    /// The webhook that converts between versions. Without a webhook, a conversion changes only `apiVersion`.
    pub converter: Option<Converter>,
}

/// A webhook that converts custom resources.
#[derive(Debug)]
pub struct Converter {
    /// The webhook's `clientConfig`.
    pub client_config: Json,
    /// The version of the `ConversionReview` that the webhook gets, such as `v1`.
    pub review_version: &'static str,
}

/// One version of a custom kind.
#[derive(Debug)]
pub struct Version {
    /// The group and the version, such as `example.com/v1`.
    pub api_version: String,
    /// Whether clients can use this version.
    pub is_served: bool,
    /// The OpenAPI schema. It lacks the descriptions, which are most of its size.
    pub schema: Json,
    /// Whether the version has the subresource `status`. If so, only requests to that subresource change the status.
    pub has_status: bool,
    /// The fields for `kubectl scale`.
    pub scale: Option<Scale>,
    /// The columns that `kubectl get` shows after the name.
    pub columns: Vec<Column>,
    /// The fields that a field selector may use, such as `spec.color`.
    pub selectable: Vec<String>,
    /// The warning for clients of a deprecated version.
    pub warning: Option<String>,
    has_rules: bool,
    compiled: Compiled,
}

/// The paths of the fields that `kubectl scale` reads and writes.
#[derive(Debug, Clone)]
pub struct Scale {
    /// The path of the desired number of replicas.
    pub wanted: String,
    /// The path of the current number of replicas.
    pub present: String,
    /// The path of the field that holds the label selector as text; empty if there is no such field.
    pub selector: String,
}

/// An additional printer column.
#[derive(Debug)]
pub struct Column {
    /// The column as Kubernetes' `Table` describes it.
    pub description: Json,
    path: Path,
}

impl Definition {
    /// Reads a CustomResourceDefinition; `None` if none of its versions has `storage: true`.
    #[must_use]
    pub fn read(json: &Json) -> Option<Definition> {
        let spec = &json["spec"];
        let conversion = &json["spec"]["conversion"];
        let group = text(&spec["group"]);
        let versions = elements(&spec["versions"]);
        let is_established = definition::is_established(json);
        let accepted = (is_established && definition::waits_for_names(json)).then(|| &json["status"]["acceptedNames"]);

        // The kind and the plural name never change.
        let mut names = accepted.filter(|names| names.is_object()).unwrap_or(&spec["names"]).clone();
        for fixed in ["kind", "plural"] {
            names[fixed] = spec["names"][fixed].clone();
        }

        let read = |version| {
            let version = Version::read(group, text(&spec["names"]["kind"]), version);
            Version { is_served: version.is_served && is_established, ..version }
        };
        Some(Definition {
            stored: versions.iter().position(|version| version["storage"] == true)?,
            versions: versions.iter().map(read).collect(),
            is_established,
            group: group.to_owned(),
            names,
            is_namespaced: spec["scope"] == "Namespaced",
            converter: (conversion["strategy"] == "Webhook").then(|| Converter {
                client_config: conversion["webhook"]["clientConfig"].clone(),
                review_version: review::version(&conversion["webhook"]["conversionReviewVersions"]).unwrap_or("v1"),
            }),
        })
    }

    /// The name of the kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        text(&self.names["kind"])
    }

    /// The plural name of the kind, which URLs use.
    #[must_use]
    pub fn plural(&self) -> &str {
        text(&self.names["plural"])
    }

    /// The index in `versions` of the version with this `apiVersion`.
    #[must_use]
    pub fn position(&self, api_version: &str) -> Option<usize> {
        self.versions.iter().position(|version| version.api_version == api_version)
    }
}

impl Version {
    fn read(group: &str, kind: &str, version: &Json) -> Version {
        let api_version = format!("{group}/{}", text(&version["name"]));
        let mut schema = version["schema"]["openAPIV3Schema"].clone();
        let mut has_rules = false;
        definition::each_schema(&mut ProblemCollector::default(), &mut schema, &mut |_, schema| {
            schema.as_object_mut().map(|schema| schema.swap_remove("description"));
            has_rules |= !schema[RULES].is_null();
        });

        let path = |json: &Json| text(json).trim_start_matches('.').to_owned();
        let scale = version["subresources"].get("scale").map(|scale| Scale {
            wanted: path(&scale["specReplicasPath"]),
            present: path(&scale["statusReplicasPath"]),
            selector: path(&scale["labelSelectorPath"]),
        });

        let age = [json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"})];
        let columns = Some(elements(&version["additionalPrinterColumns"])).filter(|columns| !columns.is_empty());
        let own_warning = version["deprecationWarning"].as_str().map(str::to_owned);
        Version {
            is_served: version["served"] == true,
            has_status: version["subresources"]["status"].is_object(),
            columns: columns.unwrap_or(&age).iter().map(Column::read).collect(),
            selectable: elements(&version["selectableFields"]).iter().map(|field| path(&field["jsonPath"])).collect(),
            warning: (version["deprecated"] == true)
                .then(|| own_warning.unwrap_or_else(|| format!("{api_version} {kind} is deprecated"))),
            compiled: Compiled::default(),
            api_version,
            schema,
            scale,
            has_rules,
        }
    }

    /// Removes the fields that the schema does not know, and records each of them as a validation error in `trail`.
    pub fn remove_unknown(&self, trail: &mut ProblemCollector, object: &mut Json) {
        shape::remove_unknown(trail, &self.schema, object, true);
    }

    /// Removes the fields that the schema lacks, and normalizes numbers (`1.0` becomes `1`).
    pub fn prune(&self, object: &mut Json) {
        self.remove_unknown(&mut ProblemCollector::default(), object);
        shape::normalize_numbers(object);
    }

    /// Same as [`Version::prune`], and sets the defaults.
    pub fn complete(&self, object: &mut Json) {
        self.remove_unknown(&mut ProblemCollector::default(), object);
        shape::set_defaults(&self.schema, object);
        shape::normalize_numbers(object);
    }

    /// Validates an object to which `complete` has been applied. A value that is unchanged from `old` is not checked,
    /// so that an object stays writable when its schema becomes stricter. The call can block for [`cel::TIME_LIMIT`].
    #[must_use]
    pub fn problems(&self, old: Option<&Json>, new: &Json) -> Vec<Problem> {
        let check = || {
            let node = Node { schema: &self.schema, value: new, old };
            let mut problems = check::problems(&self.compiled, path::Path::Root, node);
            problems.extend(self.scale.iter().flat_map(|scale| scale.problems(old, new)));
            problems
        };
        if self.has_rules {
            cel::on_large_stack(check).unwrap_or_else(|why| vec![Problem::new("", why)])
        } else {
            check()
        }
    }
}

/// Validates the metadata that a conversion webhook returns.
#[must_use]
pub fn metadata_problems(metadata: &Json) -> Vec<Problem> {
    embedded::metadata_problems(path::Path::Root.field("metadata"), metadata)
}

impl Scale {
    /// The changed fields whose values a `Scale` cannot hold.
    fn problems(&self, old: Option<&Json>, new: &Json) -> Vec<Problem> {
        let changed = |path: &str| {
            let value = at(new, path);
            (!path.is_empty() && !value.is_null() && old.is_none_or(|old| at(old, path) != value)).then_some(value)
        };

        let is_count = |value: &Json| value.as_u64().is_some_and(|count| i32::try_from(count).is_ok());
        let mut problems = Vec::new();
        for path in [&self.wanted, &self.present] {
            if let Some(value) = changed(path).filter(|value| !is_count(value)) {
                problems.push(Problem::invalid(path, value, "should be a non-negative integer of at most 2147483647"));
            }
        }

        if let Some(value) = changed(&self.selector).filter(|value| !value.is_string()) {
            problems.push(Problem::invalid(&self.selector, value, "want a label selector as text"));
        }
        problems
    }
}

fn at<'a>(object: &'a Json, path: &str) -> &'a Json {
    path.split('.').fold(object, |value, name| &value[name])
}

impl Column {
    fn read(column: &Json) -> Column {
        let description = json!({
            "name": column["name"], "type": column["type"], "format": text(&column["format"]),
            "description": text(&column["description"]), "priority": column["priority"].as_i64().unwrap_or(0),
        });
        // As in Kubernetes, a column with an invalid path stays empty: no object has the field `.metadata.none`.
        let path =
            Path::parse(text(&column["jsonPath"])).or_else(|_| Path::parse(".metadata.none")).unwrap_or_default();
        Column { description, path }
    }

    /// The cell of an object in this column.
    #[must_use]
    pub fn cell(&self, object: &Json, now: Time) -> Json {
        let Some(value) = self.path.of(object).first().copied() else { return Json::Null };
        match text(&self.description["type"]) {
            "date" => minipod_columns::age::since(text(value).parse().ok(), now).into(),
            "string" => jsonpath::join(&[value], "").into(),
            _ => value.clone(),
        }
    }
}
