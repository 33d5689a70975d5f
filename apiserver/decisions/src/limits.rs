//! Applies the LimitRanges of a namespace to a new pod or PVC: first their defaults, then their
//! bounds.

use std::collections::BTreeMap;

use minipod_api_types::{LimitRange, LimitRangeItem, LimitType};
use minipod_proto::{
    quantity::Quantity,
    resources,
    v1::{Object, ResourceRequirements},
};

use crate::{SharedObject, sums::saturated};

/// Quantities by resource.
type Amounts = BTreeMap<String, String>;

/// Maximum number of violations in one message. gRPC sends the message in a header, whose size clients limit.
const MAX_VIOLATIONS: usize = 10;

/// An amount that is out of bounds.
struct Violation {
    /// Kubernetes' wording, which clients parse.
    sentence: String,
    /// The field, its value and the expected value.
    advice: String,
}

/// The items of all ranges, each with the name of its range.
fn items(ranges: &[SharedObject]) -> Result<Vec<(&str, &LimitRangeItem)>, String> {
    let mut items = Vec::new();
    for range in ranges {
        let parsed =
            range.decoded().parsed::<LimitRange>().ok_or_else(|| format!("{} is no LimitRange", range.key()))?;
        let spec = &parsed.checked(range.meta()).map_err(|error| error.to_string())?.spec;
        items.extend(spec.limits.iter().map(|item| (range.meta().name.as_str(), item)));
    }
    Ok(items)
}

/// Adds the amounts that are missing. The first source with a resource wins.
fn fill(amounts: &mut Amounts, sources: &[&Amounts]) {
    for (resource, amount) in sources.iter().copied().flatten() {
        amounts.entry(resource.clone()).or_insert_with(|| amount.clone());
    }
}

/// Fills in the default requests and limits from `ranges`, and checks the bounds. The API's own defaults must already
/// be applied to `object`.
///
/// # Errors
/// The message for the user when an amount is out of bounds.
pub fn apply(object: &mut Object, ranges: &[SharedObject]) -> Result<(), String> {
    let items = items(ranges)?;
    if let Some(spec) = object.as_pod_mut().map(|pod| pod.spec_mut()) {
        for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
            let given = container.resources.get_or_insert_default();
            for (_, item) in items.iter().filter(|(_, item)| item.r#type == LimitType::Container) {
                fill(&mut given.limits, &[&item.default, &item.max]);
                fill(&mut given.requests, &[&item.default_request, &item.default, &item.max, &item.min]);
            }
        }
    }

    check_bounds(None, object, &items)
}

/// Checks the bounds for an update, such as a PVC that grows or a pod that is resized. An unchanged amount passes,
/// because the LimitRange may be newer than the object.
///
/// # Errors
/// The message for the user when a changed amount is out of bounds.
pub fn check_update(old: &Object, new: &Object, ranges: &[SharedObject]) -> Result<(), String> {
    check_bounds(Some(old), new, &items(ranges)?)
}

fn check_bounds(old: Option<&Object>, new: &Object, items: &[(&str, &LimitRangeItem)]) -> Result<(), String> {
    let mut sentences = Vec::new();
    let mut advice = Vec::new();
    for (range, item) in items {
        let before: BTreeMap<_, _> = old.into_iter().flat_map(|old| subjects(old, &item.r#type)).collect();
        for (subject, given) in subjects(new, &item.r#type) {
            for violation in check(item, before.get(&subject), &given).into_iter().take(MAX_VIOLATIONS - advice.len()) {
                advice.push(format!("{subject}: {} (LimitRange {range})", violation.advice));
                if !sentences.contains(&violation.sentence) {
                    sentences.push(violation.sentence);
                }
            }
        }
    }

    match sentences.as_slice() {
        [] => Ok(()),
        [only] => Err(format!("{only} - {}", advice.join("; "))),
        several => Err(format!("[{}] - {}", several.join(", "), advice.join("; "))),
    }
}

/// The parts of an object to which a LimitRange item of type `kind` applies. Each has its name for messages, and its
/// requests and limits.
fn subjects(object: &Object, kind: &LimitType) -> Vec<(String, ResourceRequirements)> {
    match (kind, object.as_pod().map(|pod| pod.spec()), object.as_claim()) {
        (LimitType::Container, Some(spec), _) => spec
            .all_containers()
            .map(|it| (format!("container {}", it.name), it.resources.clone().unwrap_or_default()))
            .collect(),
        (LimitType::Pod, Some(spec), _) => {
            let [requests, limits] =
                [resources::pod_requests, resources::pod_limits].map(|sum| saturated(spec, sum).to_map());
            vec![("the pod".to_owned(), ResourceRequirements { requests, limits })]
        }
        (LimitType::PersistentVolumeClaim, _, Some(claim)) => {
            let requests = claim.spec.as_ref().and_then(|spec| spec.resources.clone()).unwrap_or_default().requests;
            vec![("the claim".to_owned(), ResourceRequirements { limits: requests.clone(), requests })]
        }
        _ => Vec::new(),
    }
}

fn check(item: &LimitRangeItem, before: Option<&ResourceRequirements>, given: &ResourceRequirements) -> Vec<Violation> {
    let of = |map: &Amounts, resource: &String| map.get(resource).and_then(|text| text.parse::<Quantity>().ok());
    let shown = |amount: Option<Quantity>| amount.map_or("none".to_owned(), |amount| amount.to_string());

    // A PVC has no limit: its request counts against the maximum.
    let upper = if item.r#type == LimitType::PersistentVolumeClaim { "request" } else { "limit" };
    let stated = |given: &ResourceRequirements, name: &String| (of(&given.requests, name), of(&given.limits, name));
    let changed = |(resource, bound): (&String, &String)| {
        let (request, limit) = stated(given, resource);
        let is_changed = before.is_none_or(|before| stated(before, resource) != (request, limit));
        Some((resource.clone(), bound.parse::<Quantity>().ok().filter(|_| is_changed)?, request, limit))
    };

    let found = |part: &str, amount: Option<Quantity>| match amount {
        Some(amount) => format!(", but {part} is {amount}"),
        None => format!(".  No {part} is specified"),
    };

    let kind = &item.r#type;
    let mut violations = Vec::new();
    for (resource, least, request, _) in item.min.iter().filter_map(changed) {
        if request.is_none_or(|request| request < least) {
            violations.push(Violation {
                sentence: format!("minimum {resource} usage per {kind} is {least}{}", found("request", request)),
                advice: format!("requests.{resource}: found {}: want at least {least}", shown(request)),
            });
        }
    }

    for (resource, most, _, limit) in item.max.iter().filter_map(changed) {
        if limit.is_none_or(|limit| limit > most) {
            violations.push(Violation {
                sentence: format!("maximum {resource} usage per {kind} is {most}{}", found(upper, limit)),
                advice: format!("{upper}s.{resource}: found {}: want at most {most}", shown(limit)),
            });
        }
    }

    for (resource, ratio, request, limit) in item.max_limit_request_ratio.iter().filter_map(changed) {
        if let Some(why) = excess_of_ratio(ratio, request, limit) {
            let request = shown(request);
            let limit = shown(limit);
            violations.push(Violation {
                sentence: format!("{resource} max limit to request ratio per {kind} is {ratio}, but {why}"),
                advice: format!("limits.{resource}: found {limit}: want at most {ratio} times the request {request}"),
            });
        }
    }

    violations
}

/// The last part of Kubernetes' error message, if the limit is more than `ratio` times the request.
fn excess_of_ratio(ratio: Quantity, request: Option<Quantity>, limit: Option<Quantity>) -> Option<String> {
    let milli = |amount: Quantity| i128::from(amount.milli_value_ceil());
    match (request.map(milli), limit.map(milli)) {
        (Some(request), Some(limit)) if limit * 1_000 <= request * milli(ratio) => None,
        (None | Some(0), _) => Some("no request is specified or request is 0".to_owned()),
        (_, None) => Some("no limit is specified or limit is 0".to_owned()),
        (Some(request), Some(limit)) => {
            let millionths = (limit * 1_000_000 + request / 2) / request;
            Some(format!("provided ratio is {}.{:06}", millionths / 1_000_000, millionths % 1_000_000))
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::text;
    use minipod_proto::manifest;

    use super::*;

    fn shared(range: &str) -> SharedObject {
        let mut json = manifest::parse_value(range).expect("YAML");
        json["kind"] = "LimitRange".into();
        let range = Object::from_json(minipod_proto::Kind::LimitRange, json).expect("a LimitRange");
        SharedObject::from(range)
    }

    #[test]
    fn a_claim_is_refused_for_its_request() {
        let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c}, \
                     spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}}";
        let mut claim = manifest::parse(claim).expect("a claim").remove(0);
        let range = "spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Gi}}]}";
        let range = shared(range);
        let found = apply(&mut claim, &[range]).expect_err("the claim is too large");
        let want = "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 5Gi - the claim: \
                    requests.storage: found 5Gi: want at most 1Gi";
        assert!(found.starts_with(want), "{found}");
    }

    #[test]
    fn defaults_and_bounds() {
        for (item, given, want) in [
            ("type: Container, default: {cpu: '2'}, defaultRequest: {cpu: '1'}", "", "1 2"),
            ("type: Container, max: {cpu: '3'}", "", "3 3"),
            ("type: Container, default: {cpu: '2'}", "requests: {cpu: 100m}", "100m 2"),
            (
                "type: Container, max: {cpu: '1'}",
                "limits: {cpu: 2}",
                "maximum cpu usage per Container is 1, but limit is 2 - container c: limits.cpu: found 2: \
                 want at most 1",
            ),
            (
                "type: Container, min: {cpu: '1'}",
                "requests: {cpu: 5m}",
                "minimum cpu usage per Container is 1, but request is 5m - container c: requests.cpu: found 5m: \
                 want at least 1",
            ),
            (
                "type: Pod, max: {cpu: '1'}",
                "",
                "maximum cpu usage per Pod is 1.  No limit is specified - the pod: limits.cpu: found none",
            ),
            (
                "type: Container, max: {cpu: '1', memory: 500Mi}",
                "limits: {cpu: 2, memory: 750Mi}",
                "[maximum cpu usage per Container is 1, but limit is 2, maximum memory usage per Container is 500Mi, \
                 but limit is 750Mi] - container c: limits.cpu",
            ),
            (
                "type: Container, maxLimitRequestRatio: {cpu: '2'}",
                "requests: {cpu: 0}, limits: {cpu: 1}",
                "cpu max limit to request ratio per Container is 2, but no request is specified or request is 0 - ",
            ),
            ("type: Container, maxLimitRequestRatio: {cpu: '2'}", "requests: {cpu: 1}, limits: {cpu: 2}", "1 2"),
            (
                "type: Container, maxLimitRequestRatio: {cpu: '2'}",
                "requests: {cpu: 1}, limits: {cpu: 3}",
                "cpu max limit to request ratio per Container is 2, but provided ratio is 3.000000 - container c: \
                 limits.cpu: found 3",
            ),
        ] {
            let pod = format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: i, resources: {{{given}}}}}]}}}}"
            );
            let mut pod = manifest::parse(&pod).expect("a pod").remove(0);
            let range = shared(&format!("spec: {{limits: [{{{item}}}]}}"));
            let found = apply(&mut pod, &[range]).err().unwrap_or_else(|| {
                let resources = &pod.to_json()["spec"]["containers"][0]["resources"];
                format!("{} {}", text(&resources["requests"]["cpu"]), text(&resources["limits"]["cpu"]))
            });
            assert!(found.starts_with(want), "{item}, {given}: {found}");
        }
    }

    #[test]
    fn an_update_is_refused_only_for_the_amounts_that_it_changes() {
        let claim =
            |size: &str| format!("kind: PersistentVolumeClaim, spec: {{resources: {{requests: {{storage: {size}}}}}}}");
        let pod = |size: &str| {
            format!("kind: Pod, spec: {{containers: [{{name: c, resources: {{limits: {{memory: {size}}}}}}}]}}")
        };

        let whole_pod = |size: &str| format!("kind: Pod, spec: {{resources: {{limits: {{memory: {size}}}}}}}");
        let ranges = [
            shared("spec: {limits: [{type: Pod, max: {memory: 2Gi}}]}"),
            shared(
                "spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 2Gi}}, \
                 {type: Container, max: {memory: 2Gi}}]}",
            ),
        ];

        for (old, new, is_allowed) in [("1Gi", "2Gi", true), ("1Gi", "3Gi", false), ("3Gi", "3Gi", true)] {
            for (kind, pair) in [
                (minipod_proto::Kind::PersistentVolumeClaim, [old, new].map(claim)),
                (minipod_proto::Kind::Pod, [old, new].map(pod)),
                (minipod_proto::Kind::Pod, [old, new].map(whole_pod)),
            ] {
                let [before, after] = pair.map(|fields| {
                    let json = manifest::parse_value(&format!("{{{fields}}}")).expect("YAML");
                    Object::from_json(kind, json).expect("an object")
                });
                assert_eq!(check_update(&before, &after, &ranges).is_ok(), is_allowed, "{kind}: {old} to {new}");
            }
        }
    }
}
