//! Checks that a schema is *structural*: it gives each field one type, and `allOf`, `anyOf`, `oneOf` and `not` only add
//! value validations (called *conditions* here). Only then can the API server remove unknown fields, set defaults and
//! merge lists.

use std::collections::HashSet;

use minipod_kube_schema::{elements, text};
use minipod_proto::problem::Problem;
use serde_json::Value as Json;

use super::keywords::{self, UNSUPPORTED, has};
use crate::{
    cel::pattern,
    embedded::EMBEDDED,
    lists::{LIST_TYPE, MAP_KEYS},
    path::Path,
    rules::RULES,
    shape::{PRESERVE, fields},
};

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const MAP_TYPE: &str = "x-kubernetes-map-type";
/// The keywords that a condition must not have.
const STRUCTURAL: [&str; 13] = [
    "additionalProperties",
    "default",
    "description",
    "nullable",
    "title",
    "type",
    EMBEDDED,
    INT_OR_STRING,
    LIST_TYPE,
    MAP_KEYS,
    MAP_TYPE,
    PRESERVE,
    RULES,
];
/// With the subresource `status`, the root must not tie the status to other fields, as these keywords can.
const NOT_WITH_STATUS: [&str; 11] = [
    "allOf",
    "anyOf",
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "not",
    "oneOf",
    EMBEDDED,
    INT_OR_STRING,
    MAP_TYPE,
];

/// Validates the schema of one version.
pub fn problems(at: Path, root: &Json, has_status: bool) -> Vec<Problem> {
    let mut walk = Walk(Vec::new());
    walk.root(at, root, has_status);
    walk.field(at, root);
    walk.0
}

/// Calls `visit` for the schemas in `allOf`, `anyOf`, `oneOf` and `not`.
fn each_condition(at: Path, schema: &Json, mut visit: impl FnMut(Path, &Json)) {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        if keyword != "anyOf" || !is_int_or_string(&schema[keyword]) {
            for (index, one) in elements(&schema[keyword]).iter().enumerate() {
                visit(at.field(keyword).index(index), one);
            }
        }
    }

    if schema["not"].is_object() {
        visit(at.field("not"), &schema["not"]);
    }
}

/// The only list of conditions that may specify types.
fn is_int_or_string(any_of: &Json) -> bool {
    let types = elements(any_of).iter().map(|one| keywords::all_of(one).eq(["type"]).then(|| text(&one["type"])));
    types.eq([Some("integer"), Some("string")])
}

struct Walk(Vec<Problem>);

impl Walk {
    fn forbid(&mut self, at: Path, schema: &Json, keyword: &str, why: &str) {
        if has(schema, keyword) {
            self.0.push(Problem::forbidden(at.field(keyword), why));
        }
    }

    fn need_type(&mut self, at: Path, schema: &Json, wanted: &str, when: &str) {
        let rule = format!("must be {wanted} {when}");
        match text(&schema["type"]) {
            "" => self.0.push(Problem::required(at.field("type"), rule)),
            found if found != wanted => self.0.push(Problem::invalid(at.field("type"), found, rule)),
            _ => {}
        }
    }

    fn one_of(&mut self, at: Path, schema: &Json, keyword: &str, allowed: &[&str]) {
        if let Some(found) = schema[keyword].as_str().filter(|found| !found.is_empty() && !allowed.contains(found)) {
            self.0.push(Problem::not_supported(at.field(keyword), found, allowed));
        }
    }

    fn root(&mut self, at: Path, root: &Json, has_status: bool) {
        if has(root, "type") {
            self.need_type(at, root, "object", "at the root");
        }

        self.forbid(at, root, "additionalProperties", "must not be used at the root");
        self.forbid(at, root, "nullable", "nullable cannot be true at the root");
        for keyword in NOT_WITH_STATUS.into_iter().filter(|_| has_status) {
            self.forbid(at, root, keyword, "must not be used at the root if the status subresource is enabled");
        }
        if root[EMBEDDED] != true {
            self.resource(at, root);
        }

        let properties = at.field("properties");
        for name in ["apiVersion", "kind", "metadata"] {
            let schema = &root["properties"][name];
            if has(schema, "default") || fields(schema).any(|(_, field)| has(field, "default")) {
                let why = format!("must not be set in top-level {name}");
                self.0.push(Problem::forbidden(properties.key(name).field("default"), why));
            }
        }

        let metadata = &root["properties"]["metadata"];
        let is_free = |keyword| matches!(keyword, "type" | "properties" | "default" | "example" | "externalDocs");
        if !keywords::all_of(metadata).all(is_free)
            || fields(metadata).any(|(name, _)| name != "name" && name != "generateName")
        {
            let why = "must not specify anything other than name and generateName";
            self.0.push(Problem::forbidden(properties.key("metadata"), why));
        }

        each_condition(at, root, |at, condition| self.declared_fields(at, condition, root));
    }

    /// Checks that the root's conditions refer only to declared fields. Kubernetes requires this only of the root.
    fn declared_fields(&mut self, at: Path, condition: &Json, schema: &Json) {
        each_condition(at, condition, |at, inner| self.declared_fields(at, inner, schema));
        for (name, inner) in fields(condition) {
            let properties = at.field("properties");
            match schema["properties"].get(name) {
                Some(field) => self.declared_fields(properties.key(name), inner, field),
                None => {
                    self.0.push(Problem::required(properties.key(name), "list the field outside the condition too"))
                }
            }
        }
    }

    fn resource(&mut self, at: Path, schema: &Json) {
        for (name, wanted) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
            if let Some(field) = schema["properties"].get(name) {
                self.need_type(at.field("properties").key(name), field, wanted, "in a resource");
            }
        }
    }

    /// The checks for every schema, including conditions. Returns whether all keyword values have the right type.
    fn keywords(&mut self, at: Path, schema: &Json) -> bool {
        let before = self.0.len();
        if !schema.is_object() && !schema.is_null() {
            self.0.push(Problem::invalid(at, schema, "want a schema"));
        }

        for (name, value) in schema.as_object().into_iter().flatten() {
            if !keywords::is_known(name) {
                self.0.push(Problem::new(at.field(name), "unknown field"));
            } else if let Err(wanted) = keywords::check_type(name, value) {
                self.0.push(Problem::invalid(at.field(name), value, format_args!("want {wanted}")));
            }
        }

        if self.0.len() > before {
            return false;
        }
        for keyword in UNSUPPORTED {
            self.forbid(at, schema, keyword, &format!("{keyword} is not supported"));
        }

        self.forbid(at, schema, "uniqueItems", "uniqueItems cannot be set to true: use x-kubernetes-list-type: set");
        if schema[PRESERVE] == false {
            self.0.push(Problem::invalid(at.field(PRESERVE), false, "must be true or undefined"));
        }
        if let Some(Err(why)) = schema["pattern"].as_str().map(pattern::check) {
            let rule = format!("must be a valid regular expression, but isn't: {why}");
            self.0.push(Problem::invalid(at.field("pattern"), &schema["pattern"], rule));
        }

        each_condition(at, schema, |at, condition| self.condition(at, condition));
        true
    }

    fn condition(&mut self, at: Path, schema: &Json) {
        if !self.keywords(at, schema) {
            return;
        }
        for keyword in STRUCTURAL {
            self.forbid(at, schema, keyword, "must be empty to be structural: move it out of the condition");
        }

        let properties = at.field("properties");
        for (name, field) in fields(schema) {
            if name == "metadata" {
                self.0.push(Problem::forbidden(properties.key(name), "must not be specified in a nested context"));
            }
            self.condition(properties.key(name), field);
        }

        if schema["items"].is_object() {
            self.condition(at.field("items"), &schema["items"]);
        }
    }

    fn field(&mut self, at: Path, schema: &Json) {
        if !self.keywords(at, schema) {
            return;
        }

        self.one_of(at, schema, "type", &TYPES);
        self.one_of(at, schema, MAP_TYPE, &["atomic", "granular"]);
        self.one_of(at, schema, LIST_TYPE, &["atomic", "set", "map"]);
        if !["type", INT_OR_STRING, PRESERVE, EMBEDDED].iter().any(|keyword| has(schema, keyword)) {
            self.0.push(Problem::required(at.field("type"), format!("must not be empty: want {}", TYPES.join(", "))));
        }

        for (keyword, wanted) in [(EMBEDDED, "object"), (MAP_TYPE, "object"), (LIST_TYPE, "array")] {
            if has(schema, keyword) {
                self.need_type(at, schema, wanted, &format!("if {keyword} is specified"));
            }
        }

        if has(schema, INT_OR_STRING) {
            self.forbid(at, schema, PRESERVE, "must be false if x-kubernetes-int-or-string is true");
            self.forbid(at, schema, EMBEDDED, "must be false if x-kubernetes-int-or-string is true");
        }

        if has(schema, EMBEDDED) {
            self.resource(at, schema);
            self.forbid(
                at,
                schema,
                "additionalProperties",
                "must not be used if x-kubernetes-embedded-resource is set",
            );
            if !has(schema, "properties") && !has(schema, PRESERVE) {
                self.0.push(Problem::required(at.field("properties"), format!("list the fields, or set {PRESERVE}")));
            }
        } else if has(schema, "properties") && schema["additionalProperties"] != true {
            self.forbid(at, schema, "additionalProperties", "additionalProperties and properties are mutual exclusive");
        }

        self.list(at, schema);
        for (name, field) in fields(schema) {
            self.field(at.field("properties").key(name), field);
        }
        for keyword in ["items", "additionalProperties"].into_iter().filter(|keyword| schema[keyword].is_object()) {
            self.field(at.field(keyword), &schema[keyword]);
        }
    }

    fn list(&mut self, at: Path, schema: &Json) {
        let items = &schema["items"];
        let at_items = at.field("items");
        let list_type = text(&schema[LIST_TYPE]);
        if schema["type"] == "array" && items.is_null() {
            return self.0.push(Problem::required(at_items, "must be specified: want the schema of the elements"));
        }
        if has(schema, MAP_KEYS) && list_type != "map" {
            self.0.push(Problem::invalid(at.field(LIST_TYPE), list_type, format!("must be map if {MAP_KEYS} is set")));
        }
        if matches!(list_type, "set" | "map") {
            self.forbid(at_items, items, "nullable", &format!("cannot be nullable when {LIST_TYPE} is {list_type}"));
        }

        let loose_keyword = match (list_type, text(&items["type"])) {
            ("map", _) => return self.map_keys(at, schema),
            ("set", "object") if items[MAP_TYPE] != "atomic" => MAP_TYPE,
            ("set", "array") if has(items, LIST_TYPE) && items[LIST_TYPE] != "atomic" => LIST_TYPE,
            _ => return,
        };
        let rule = format!("must be atomic as item of a list with {LIST_TYPE}=set");
        self.0.push(Problem::invalid(at_items.field(loose_keyword), &items[loose_keyword], rule));
    }

    fn map_keys(&mut self, at: Path, schema: &Json) {
        let items = &schema["items"];
        let keys = elements(&schema[MAP_KEYS]);
        let at_items = at.field("items");
        let properties = at_items.field("properties");
        self.need_type(at_items, items, "object", "in a list of the type map");
        if keys.is_empty() {
            self.0.push(Problem::required(at.field(MAP_KEYS), "name the fields that identify an element"));
        }

        let mut seen = HashSet::new();
        for key in keys {
            let at_key = properties.key(text(key));
            let Some(field) = items["properties"].get(text(key)) else {
                self.0.push(Problem::invalid(at.field(MAP_KEYS), key, "entries must all be names of item properties"));
                continue;
            };

            if !seen.insert(key) {
                self.0.push(Problem::invalid(at.field(MAP_KEYS), key, "must not contain duplicate entries"));
            }
            if matches!(text(&field["type"]), "array" | "object") {
                self.0.push(Problem::invalid(at_key.field("type"), &field["type"], "must be a scalar type in a key"));
            }
            if !has(field, "default") && !elements(&items["required"]).contains(key) {
                let rule = "a key must have a default or be a required property";
                self.0.push(Problem::required(at_key.field("default"), rule));
            }
            self.forbid(at_key, field, "nullable", "a key cannot be nullable");
        }
    }
}
