//! Checks the metadata of all kinds of objects, and label selectors.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::validator::Validator;
use crate::{
    Kind,
    names::{dns_label, label_value, qualified_name},
    v1::{LabelSelector, Object},
};

/// Maximum total size of an object's annotation keys and values in bytes, as in Kubernetes.
pub const MAX_ANNOTATION_BYTES: usize = 256 << 10;
/// Maximum length of generateName, in bytes. The API server shortens it before it appends 5 characters.
const MAX_GENERATE_BYTES: usize = 253;

pub(super) fn object(validator: &mut Validator, object: &Object, kind: Kind) {
    let meta = object.meta();
    validator.within("metadata", |validator| {
        if !meta.generate_name.is_empty() {
            let stem = meta.generate_name.trim_end_matches('-');
            if kind.check_name(stem).is_err() || meta.generate_name.len() > MAX_GENERATE_BYTES {
                validator.invalid("generateName", &meta.generate_name, "want the beginning of a name, as in web-");
            }
        }

        match (meta.name.is_empty(), meta.generate_name.is_empty()) {
            (true, true) => validator.missing("name", "want a name or a generateName"),
            (true, false) => {}
            (false, _) => validator.invalid_unless("name", &meta.name, kind.check_name(&meta.name)),
        }

        match (kind.namespaced(), meta.namespace.is_empty()) {
            // A custom resource may lack a namespace: its CustomResourceDefinition says whether it needs one.
            (true, true) if kind == Kind::Custom => {}
            (true, true) => validator.missing("namespace", "want the name of a namespace"),
            (true, false) => validator.check_format("namespace", &meta.namespace, dns_label),
            (false, true) => {}
            (false, false) => {
                validator.invalid("namespace", &meta.namespace, format!("want none, a {kind} is in no namespace"))
            }
        }

        labels(validator, "labels", &meta.labels);
        let mut bytes = 0;
        for (key, value) in &meta.annotations {
            bytes += key.len() + value.len();
            // As in Kubernetes, the prefix of an annotation's key may have upper-case letters.
            validator.invalid_unless("annotations", key, qualified_name(&key.to_ascii_lowercase()));
        }

        if bytes > MAX_ANNOTATION_BYTES {
            validator.report("annotations", format!("have {bytes} bytes, want at most {MAX_ANNOTATION_BYTES}"));
        }

        validator
            .each("finalizers", &meta.finalizers, |validator, name| validator.check_format("", name, qualified_name));
        validator.each("ownerReferences", &meta.owner_references, |validator, owner| {
            let fields =
                [("apiVersion", &owner.api_version), ("kind", &owner.kind), ("name", &owner.name), ("uid", &owner.uid)];
            for (field, value) in fields {
                if value.is_empty() {
                    validator.missing(field, "an owner is named by apiVersion, kind, name and uid");
                }
            }
        });
        if meta.owner_references.iter().filter(|owner| owner.controller == Some(true)).count() > 1 {
            validator.report("ownerReferences", "more than one has controller: true, want at most one");
        }
    });
}

pub(super) fn labels(validator: &mut Validator, field: &str, labels: &std::collections::BTreeMap<String, String>) {
    for (key, value) in labels {
        validator.invalid_unless(field, key, qualified_name(key));
        if let Err(wanted) = label_value(value) {
            validator.invalid(&format!("{field}[{key:?}]"), value, wanted);
        }
    }
}

pub(super) fn label_selector(validator: &mut Validator, field: &str, selector: Option<&LabelSelector>) {
    validator.if_set(field, selector, |validator, selector| {
        labels(validator, "matchLabels", &selector.match_labels);
        validator.each("matchExpressions", &selector.match_expressions, |validator, one| {
            validator.check_format("key", &one.key, qualified_name);
            match crate::selector::Operator::parse(&one.operator) {
                Some(operator) if !matches!(one.operator.as_str(), "Gt" | "Lt") => {
                    if let Err(wanted) = operator.check_values(&one.values) {
                        validator.invalid("values", one.values.join(","), format!("{} {wanted}", one.operator));
                    }
                }
                _ => validator.invalid("operator", &one.operator, "want In, NotIn, Exists or DoesNotExist"),
            }
            validator.each("values", &one.values, |validator, value| validator.check_format("", value, label_value));
        });
    });
}
