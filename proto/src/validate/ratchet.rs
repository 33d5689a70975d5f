//! Validation ratcheting: stored objects that the current rules would reject can still be updated, as long as the
//! invalid fields do not change.

use serde_json::Value;

use crate::problem::{MAX_PROBLEMS, Problem};

/// Drops validation errors that the stored object already had in fields that the update leaves unchanged. `found` holds
/// the errors of `new`, and `stored` those of `old`.
pub fn ratchet(found: &mut Vec<Problem>, stored: &[Problem], old: &Value, new: &Value) {
    // A full list may be truncated, and the omitted problems could be new.
    if found.len() < MAX_PROBLEMS {
        found.retain(|problem| !stored.contains(problem) || !is_unchanged(&problem.path, old, new));
    }
}

/// Whether the values at a path such as `spec.ports[0].name` are equal. The rest of a path may be a key with dots.
fn is_unchanged(path: &str, old: &Value, new: &Value) -> bool {
    if old == new {
        return true;
    }

    let path = path.trim_start_matches(['.', '[']);
    if old.get(path).is_some() || new.get(path).is_some() {
        return old[path] == new[path];
    }

    let (step, rest) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
    match step.strip_suffix(']').and_then(|index| index.parse::<usize>().ok()) {
        Some(index) => is_unchanged(rest, &old[index], &new[index]),
        None => !step.is_empty() && is_unchanged(rest, &old[step], &new[step]),
    }
}

#[cfg(test)]
mod tests {
    use crate::{defaults, manifest, v1::Object, validate};

    fn pod(port: i32, image: &str) -> Object {
        let text = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, \
             spec: {{containers: [{{name: a, image: '{image}', ports: [{{containerPort: {port}}}]}}]}}}}"
        );
        let mut pod = manifest::parse(&text).expect("a pod").remove(0);
        defaults::apply(&mut pod);
        pod
    }

    #[test]
    fn an_update_may_leave_an_invalid_field_unchanged() {
        let stored = pod(70_000, "x:1");
        assert_eq!(validate::create(&stored).len(), 1);
        assert_eq!(validate::update(&stored, &pod(70_000, "x:2")), []);
        let mut labelled = stored.clone();
        labelled.meta_mut().expect("metadata").labels.insert("a b".into(), "c".into());
        let paths: Vec<_> = validate::update(&stored, &labelled).into_iter().map(|problem| problem.path).collect();
        assert_eq!(paths, ["metadata.labels"]);
    }
}
