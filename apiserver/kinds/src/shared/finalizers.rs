//! The rules for the finalizers that a client adds to an object.

use minipod_decisions::{FOREGROUND, ORPHAN};
use minipod_proto::{Kind, problem::Problem, v1::Object};

/// The only finalizers that need no domain prefix in the kinds of Kubernetes' oldest API groups.
const STANDARD: [&str; 3] = ["kubernetes", ORPHAN, FOREGROUND];

/// The rule that [`lacks_domain`] checks.
pub(crate) const NEEDS_DOMAIN: &str =
    "name is neither a standard finalizer name nor is it fully qualified: want a name such as example.com/cleanup";

pub(crate) fn lacks_domain(name: &str) -> bool {
    !name.contains('/') && !STANDARD.contains(&name)
}

/// Validates the finalizers that `new` adds to `old`.
pub(crate) fn problems(old: Option<&Object>, new: &Object) -> Vec<Problem> {
    let finalizers = &new.meta().finalizers;
    let needs_domain = |kind: Kind| kind != Kind::Custom && matches!(kind.group(), "" | "apps" | "batch");
    let has = |wanted: &str| finalizers.iter().any(|name| name == wanted);
    let mut found = Vec::new();
    for (index, name) in finalizers.iter().enumerate() {
        if old.is_some_and(|old| old.meta().finalizers.contains(name)) {
            continue;
        }

        let rule = match name.as_str() {
            ORPHAN | FOREGROUND if has(ORPHAN) && has(FOREGROUND) => {
                "finalizer orphan and foregroundDeletion cannot be both set"
            }
            other if lacks_domain(other) && new.kind_of().is_some_and(needs_domain) => NEEDS_DOMAIN,
            _ => continue,
        };
        found.push(Problem::invalid(format!("metadata.finalizers[{index}]"), name, rule));
    }

    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: Kind, finalizers: &str) -> Object {
        let mut object = Object::empty(kind);
        object.meta_mut().expect("metadata").finalizers = finalizers.split(' ').map(str::to_owned).collect();
        object
    }

    #[test]
    fn only_new_finalizers_are_checked() {
        for (kind, finalizers, is_valid) in [
            (Kind::ConfigMap, "example.com/a orphan", true),
            (Kind::ConfigMap, "plain", false),
            (Kind::Ingress, "plain", true),
            (Kind::Ingress, "orphan foregroundDeletion", false),
        ] {
            let new = object(kind, finalizers);
            assert_eq!(problems(None, &new).is_empty(), is_valid, "{kind} {finalizers}");
            assert!(problems(Some(&new), &new).is_empty(), "{kind} {finalizers}");
        }
    }
}
