//! Sorts objects for `minictl get --sort-by`.

use std::cmp::Ordering;

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::Object;
use serde_json::Value;

use crate::objects;
use minipod_columns::jsonpath::Path;

/// Sorts objects by their value at the path `by`. Objects without this value come first.
pub fn sort(objects: &mut Vec<Object>, by: &Path) {
    let value = |object: &Object| by.of(&objects::json(object)).first().map(|value| (*value).clone());
    let mut keyed: Vec<(Option<Value>, Object)> = objects.drain(..).map(|object| (value(&object), object)).collect();
    let quantity = |value: &Value| value.as_str()?.parse::<Quantity>().ok();

    // The values are compared as quantities only if all of them are quantities. Deciding per pair could make the order
    // cyclic: 1k before 9x and 9x before 900 as strings, but 900 before 1k as quantities.
    if keyed.iter().filter_map(|(value, _)| value.as_ref()).all(|value| quantity(value).is_some()) {
        keyed.sort_by_cached_key(|(value, _)| value.as_ref().and_then(quantity));
    } else {
        keyed.sort_by(|(left, _), (right, _)| compare(left.as_ref(), right.as_ref()));
    }

    objects.extend(keyed.into_iter().map(|(_, object)| object));
}

fn compare(left: Option<&Value>, right: Option<&Value>) -> Ordering {
    let (Some(left), Some(right)) = (left, right) else { return left.is_some().cmp(&right.is_some()) };
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => {
            left.as_f64().unwrap_or_default().total_cmp(&right.as_f64().unwrap_or_default())
        }
        (Value::String(left), Value::String(right)) => compare_naturally(left, right),
        (left, right) => left.to_string().cmp(&right.to_string()),
    }
}

/// Compares strings, and treats each run of digits as a number: `node-9` comes before `node-10`.
fn compare_naturally(left: &str, right: &str) -> Ordering {
    let (mut left, mut right) = (left, right);
    loop {
        let a = chunk(&mut left);
        let b = chunk(&mut right);
        if a.is_empty() || b.is_empty() {
            return a.len().cmp(&b.len());
        }

        let digits = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
        let order = if digits(a) && digits(b) {
            let a = a.trim_start_matches('0');
            let b = b.trim_start_matches('0');
            a.len().cmp(&b.len()).then_with(|| a.cmp(b))
        } else {
            a.cmp(b)
        };
        if order.is_ne() {
            return order;
        }
    }
}

/// Removes and returns the leading run of digits, or of other characters if `text` does not begin with a digit.
fn chunk<'a>(text: &mut &'a str) -> &'a str {
    let digits = text.starts_with(|c: char| c.is_ascii_digit());
    let end = text.find(|c: char| c.is_ascii_digit() != digits).unwrap_or(text.len());
    let (chunk, rest) = text.split_at(end);
    *text = rest;
    chunk
}

#[cfg(test)]
mod tests {
    use minipod_proto::Resource;
    use minipod_proto::v1::Pod;

    use super::*;

    #[test]
    fn the_order_of_values() {
        for (sorted, path) in [
            (&["node-2", "node-9", "node-010", "node-10a", "node-x"][..], ".metadata.name"),
            (&["", "900m", "1", "1k", "1Mi", "1Gi"], ".metadata.annotations.size"),
            // 9x is not a quantity, so all values are compared as text.
            (&["", "1k", "9x", "900"], ".metadata.annotations.size"),
            (&["2026-01-31T12:00:00Z", "2026-02-01T00:00:00Z"], ".metadata.annotations.size"),
        ] {
            let path = Path::parse(path).unwrap();
            let object = |text: &&str| {
                let mut pod = Pod::default();
                pod.meta_mut().name = (*text).to_owned();
                if !text.is_empty() {
                    pod.meta_mut().annotations.insert("size".into(), (*text).into());
                }
                Object::from(pod)
            };

            for turn in 0..sorted.len() {
                let mut objects: Vec<Object> = sorted.iter().map(object).collect();
                objects.rotate_left(turn);
                sort(&mut objects, &path);
                let names: Vec<&str> = objects.iter().map(|object| object.meta().name.as_str()).collect();
                assert_eq!(names, sorted);
            }
        }
    }
}
