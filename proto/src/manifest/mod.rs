//! Reads objects from manifests (YAML or JSON), strictly, and prints them.
//!
//! The modules `yaml` and `json` read text into a tree with line numbers. The module `check` checks the tree against
//! the schema and reports all problems at once. If there are none, the tree becomes objects. No input may cause a panic
//! here. The limits on an input's size are in the module `tree`.

mod body;
mod check;
mod export;
mod json;
mod normal_form;
mod plain;
mod print;
mod spaces;
mod tree;
mod yaml;

use serde_json::Value as Json;

pub(crate) use self::tree::{Node, Tree};
pub use self::{
    body::{Body, DuplicateKey, parse_body},
    export::for_creation,
    print::{to_json, to_yaml, value_to_yaml},
    tree::{MAX_BYTES, MAX_DEPTH, MAX_DOCUMENTS, MAX_FILE_BYTES},
};
use self::{check::Checker, tree::Map};
pub use crate::problem::{Problem, Problems};
use crate::{Kind, autoscaler_v1, claim_class, problem::near, schema, v1::Object};

/// Reads all objects from YAML or JSON. The input may have several documents, and it may contain lists of objects
/// (`kind: List`, `kind: PodList`).
///
/// Input without any object gives an empty vector, which the caller may want to report.
///
/// # Errors
/// All problems at once: unknown kinds and fields, fields that minipod does not support, wrong types and duplicate
/// keys. A syntax error or an exceeded limit is reported alone.
pub fn parse(text: &str) -> Result<Vec<Object>, Problems> {
    read(text, Checker::default())
}

/// Like [`parse`], and also reads custom resources: they become JSON-encoded objects (`Document`) of an unknown kind.
/// `more_checks` is called for each object of a built-in kind whose fields this crate does not know
/// ([`Kind::is_open`]), as long as no problem has been found. The problems that it returns are reported with their line
/// numbers.
///
/// # Errors
/// As [`parse`].
pub fn parse_all(text: &str, more_checks: fn(&Object) -> Vec<Problem>) -> Result<Vec<Object>, Problems> {
    let mut checker = Checker::default();
    checker.more_checks = Some(more_checks);
    read(text, checker)
}

fn read(text: &str, mut checker: Checker) -> Result<Vec<Object>, Problems> {
    if text.len() > MAX_FILE_BYTES {
        return Err(tree::too_large(MAX_FILE_BYTES).into());
    }

    let mut objects = Vec::new();
    for document in parse_documents(&spaces::without_byte_order_marks(text))? {
        read_document(&mut checker, &document, None, &mut objects);
    }

    checker.problems.into_result()?;
    Ok(objects)
}

/// Creates an object of this kind from its JSON form, and checks it as strictly as a manifest.
///
/// # Errors
/// As [`parse`].
pub fn from_value(kind: Kind, json: Json) -> Result<Object, Problems> {
    let mut checker = Checker::default();
    let object = read_manifest_or_export(&mut checker, kind, &Node::from_value(json, 0)?);
    checker.problems.into_result()?;
    object.ok_or_else(|| Problem::new("", format!("want a {kind}")).into())
}

/// Creates an object of this kind from the JSON that a client has sent to an API server. Unlike [`from_value`], this
/// function never treats the object as an export, so a pod keeps all its volumes. It drops the fields that only a
/// server writes and that minipod does not keep, such as `selfLink`.
///
/// # Errors
/// As [`parse`].
pub fn from_request(kind: Kind, json: Json) -> Result<Object, Problems> {
    // A JSON-encoded object would keep the nulls that the checker removes.
    if !kind.is_document() && schema::message(kind.name()).is_some_and(|message| normal_form::matches(message, &json)) {
        return deserialize(kind, json).map_err(|message| Problem::new("", message).into());
    }

    check_request(kind, json)
}

fn check_request(kind: Kind, json: Json) -> Result<Object, Problems> {
    let mut checker = Checker::default();
    let node = Node::from_value(json, 0)?;
    let object = checker.exported(|checker| read_object(checker, kind, &node));
    checker.problems.into_result()?;
    object.ok_or_else(|| Problem::new("", format!("want a {kind}")).into())
}

/// Reads one YAML or JSON document without a schema, for configuration files. An empty string gives null. If a key
/// occurs several times, its last value wins.
///
/// # Errors
/// A syntax error, an exceeded limit, or more than one document.
pub fn parse_value(text: &str) -> Result<Json, Problems> {
    if text.len() > MAX_BYTES {
        return Err(tree::too_large(MAX_BYTES).into());
    }

    match parse_documents(&spaces::without_byte_order_marks(text))?.as_slice() {
        [] => Ok(Json::Null),
        [node] => Ok(node.to_value()),
        more => Err(Problem::new("", format!("found {} documents, want one", more.len())).into()),
    }
}

fn parse_documents(text: &str) -> Result<Vec<Node>, Problem> {
    // Input that begins with `{` can be JSON or YAML in flow style. If its first value is neither, the YAML parser's
    // error is reported.
    if text.trim_start().starts_with('{')
        && let Some(result) = json::read_sequence(text)
    {
        return result;
    }
    yaml::read(text)
}

/// Reads one document, or one item of a list. `item_kind`: the kind of the items, if the list specifies it (`PodList`).
fn read_document(checker: &mut Checker, node: &Node, item_kind: Option<Kind>, objects: &mut Vec<Object>) {
    let Tree::Map(map) = &node.tree else {
        let found = check::describe(&node.tree);
        return checker.problem(node.line, format!("found {found}, want an object with apiVersion and kind"));
    };

    let api_version = text_field(checker, map, "apiVersion");
    let kind = text_field(checker, map, "kind");
    if let (Some(item_kind), None, None) = (item_kind, &api_version, &kind) {
        return objects.extend(read_manifest_or_export(checker, item_kind, node));
    }

    let Some((kind, kind_line)) = kind else {
        return checker.problem(node.line, format!("kind is missing: {WANTED_KIND}"));
    };
    let group = api_version.as_ref().and_then(|(text, _)| text.split_once('/')).map(|(group, _)| group);
    if checker.more_checks.is_some() && group.is_some_and(Kind::is_custom_group) {
        return objects.extend(read_manifest_or_export(checker, Kind::Custom, node));
    }

    if let Some(kind) = Kind::from_name(&kind) {
        return objects.extend(read_built_in(checker, kind, api_version, node));
    }

    // Lists cannot be nested.
    if let Some(item_name) = kind.strip_suffix("List")
        && !checker.is_nested()
    {
        if item_name.is_empty() {
            return read_list(checker, map, None, objects);
        }
        if let Some(item_kind) = Kind::from_name(item_name) {
            return read_list(checker, map, Some(item_kind), objects);
        }
    }

    checker.problem_at("kind", kind_line, unknown_kind(&kind));
}

/// Reads an object of a built-in kind, after checking its `apiVersion`, which is given with its line number.
fn read_built_in(checker: &mut Checker, kind: Kind, api_version: Option<(String, u32)>, node: &Node) -> Option<Object> {
    match api_version {
        Some((found, _)) if kind == Kind::HorizontalPodAutoscaler && found == autoscaler_v1::API_VERSION => {
            return read_autoscaler_v1(checker, node);
        }
        Some((found, line)) if found != kind.api_version() => checker.within("apiVersion", |checker| {
            checker.problem(line, format!("found {found:?}, want {} for a {kind}", kind.api_version()));
        }),
        Some(_) => {}
        None => checker.problem(node.line, format!("apiVersion is missing: want {}", kind.api_version())),
    }

    read_manifest_or_export(checker, kind, node)
}

/// Reads an `autoscaling/v1` HorizontalPodAutoscaler by converting it to `autoscaling/v2`, the stored version.
fn read_autoscaler_v1(checker: &mut Checker, node: &Node) -> Option<Object> {
    let mut json = node.to_value();
    autoscaler_v1::to_v2(&mut json);

    match Node::from_value(json, 0) {
        Ok(converted) => read_manifest_or_export(checker, Kind::HorizontalPodAutoscaler, &converted),
        Err(problem) => {
            checker.problem(node.line, problem.message);
            None
        }
    }
}

/// Reads the items of a `List`, or of a typed list such as `PodList`.
fn read_list(checker: &mut Checker, map: &Map, item_kind: Option<Kind>, objects: &mut Vec<Object>) {
    checker.duplicates(map);
    for (key, value) in map {
        match (key.name.as_str(), &value.tree) {
            ("apiVersion" | "kind", _) | ("metadata", Tree::Map(_) | Tree::Null) | ("items", Tree::Null) => {}
            ("items", Tree::List(items)) => {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("items[{index}]");
                    checker.within(&path, |checker| read_document(checker, item, item_kind, objects));
                }
            }
            (name @ ("items" | "metadata"), found) => {
                let wanted = if name == "items" { "a list" } else { "a map" };
                let text = format!("found {}, want {wanted}", check::describe(found));
                checker.problem_at(name, value.line, text);
            }
            (name, _) => checker.problem_at(name, key.line, "unknown field of a list".to_owned()),
        }
    }
}

/// The text of apiVersion or kind, with its line.
fn text_field(checker: &mut Checker, map: &Map, name: &str) -> Option<(String, u32)> {
    let node = tree::get(map, name)?;
    match &node.tree {
        Tree::Text(text) => Some((text.clone(), node.line)),
        Tree::Null => None,
        other => {
            let text = format!("found {}, want text", check::describe(other));
            checker.problem_at(name, node.line, text);
            None
        }
    }
}

const WANTED_KIND: &str = "want a kind such as Pod or ConfigMap; `minictl api-resources` lists all";

fn unknown_kind(kind: &str) -> String {
    let found = crate::problem::quoted(kind);
    match near(kind, Kind::ALL.iter().map(|kind| kind.name())) {
        Some(suggestion) => format!("found {found}, did you mean {suggestion}?"),
        None => format!("found {found}, {WANTED_KIND}"),
    }
}

/// Reads an object that was written by hand or exported from a running cluster (`kubectl get -o yaml`). The module
/// `export` recognises an export, which may contain fields that the cluster has added.
fn read_manifest_or_export(checker: &mut Checker, kind: Kind, node: &Node) -> Option<Object> {
    if !export::is_exported(node) {
        return read_object(checker, kind, node);
    }

    let without_token = if kind == Kind::Pod { export::without_token(node) } else { None };
    checker.exported(|checker| read_object(checker, kind, without_token.as_ref().unwrap_or(node)))
}

fn read_object(checker: &mut Checker, kind: Kind, node: &Node) -> Option<Object> {
    let json = checker.object(kind, node);
    if !checker.problems.is_empty() {
        return None;
    }

    match deserialize(kind, json) {
        Ok(object) => {
            if let Some(check) = checker.more_checks
                && kind != Kind::Custom
                && kind.is_open()
            {
                for Problem { path, message, .. } in check(&object) {
                    checker.problem_at(&path, node.line_of(&path), message);
                }
            }

            Some(object)
        }
        Err(message) => {
            checker.problem(node.line, message);
            None
        }
    }
}

/// Reads JSON that matches the schema. That should not fail, because the schema and the Rust types are generated from
/// the same .proto files.
fn deserialize(kind: Kind, json: Json) -> Result<Object, String> {
    let has_empty_class = claim_class::is_stated_empty(kind, &json);
    let mut object = Object::from_json(kind, json).map_err(|error| format!("cannot be read as a {kind}: {error}"))?;

    if has_empty_class {
        claim_class::mark_empty(&mut object);
    }
    Ok(object)
}

/// Checks an object's JSON for unknown fields and wrong types.
pub(crate) fn problems(kind: Kind, json: Json) -> Vec<Problem> {
    let mut checker = Checker::default();
    match Node::from_value(json, 0) {
        Ok(node) => drop(checker.object(kind, &node)),
        Err(problem) => return vec![problem],
    }
    checker.problems.list
}

/// Applies a JSON merge patch (RFC 7386) to the JSON form of an object. The result is checked as strictly as a
/// manifest.
///
/// # Errors
/// The patch is not a JSON object, exceeds a limit, or changes apiVersion or kind. Or the result is not a valid object.
pub fn merge_patch(object: &Object, patch_json: &[u8]) -> Result<Object, Problems> {
    if patch_json.len() > MAX_BYTES {
        return Err(tree::too_large(MAX_BYTES).into());
    }

    let Some(kind) = object.kind_of() else { return Err(Problem::new("kind", "the object has no known kind").into()) };
    let text = std::str::from_utf8(patch_json)
        .map_err(|error| Problem::new("", format!("the patch is not UTF-8 at byte {}", error.valid_up_to())))?;
    let patch = json::read(text)?;
    let Tree::Map(changes) = patch.tree else {
        let found = check::describe(&patch.tree);
        return Err(Problem::new("", format!("the patch is {found}, want a JSON object")).into());
    };

    let mut before = object.clone();
    before.set_type();
    let mut node = Node::from_value(before.to_json(), 0)?;
    let mut checker = Checker::default();
    merge(&mut checker, &mut node, changes);

    for (name, expected) in [("apiVersion", kind.api_version()), ("kind", kind.name())] {
        let found = if let Tree::Map(map) = &node.tree { tree::get(map, name) } else { None };
        if found.is_none_or(|found| found.tree != Tree::Text(expected.to_owned())) {
            checker.problem_at(name, 0, format!("cannot be changed by a patch: want {expected}"));
        }
    }

    let result = read_object(&mut checker, kind, &node);
    checker.problems.into_result()?;
    result.ok_or_else(|| Problem::new("", "the patch leaves no object").into())
}

/// Merges as in RFC 7386: null removes a field, objects are merged, and any other value replaces the old one.
fn merge(checker: &mut Checker, target: &mut Node, patch: Map) {
    checker.duplicates(&patch);
    if !matches!(target.tree, Tree::Map(_)) {
        target.tree = Tree::Map(Map::new());
    }

    let Tree::Map(map) = &mut target.tree else { return };
    for (key, value) in patch {
        let found_index = map.iter().position(|(known, _)| known.name == key.name);
        if value.tree == Tree::Null {
            if let Some(index) = found_index {
                map.remove(index);
            }
            continue;
        }

        let index = found_index.unwrap_or_else(|| {
            map.push((key.clone(), Node { line: 0, tree: Tree::Null }));
            map.len() - 1
        });
        let child = &mut map[index].1;
        child.line = value.line;
        match value.tree {
            Tree::Map(changes) => checker.within(&key.name, |checker| merge(checker, child, changes)),
            tree => child.tree = tree,
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
