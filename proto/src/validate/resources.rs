//! Checks quantities, requests and limits.
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use std::collections::BTreeMap;

use super::validator::Validator;
use crate::{
    names::qualified_name,
    quantity::Quantity,
    resources::{CPU, EPHEMERAL_STORAGE, MEMORY, Resources, container_limits, container_requests, pod_requests},
    v1::{Container, PodSpec, ResourceRequirements},
};

fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Whether a node can overcommit this resource: the limits of its pods may add up to more than the node has.
fn can_overcommit(name: &str) -> bool {
    matches!(name, CPU | MEMORY | EPHEMERAL_STORAGE)
}

/// Checks the names and the quantities in a map of resources, such as `limits`.
pub(super) fn quantities<'a>(
    validator: &mut Validator,
    field: &str,
    amounts: impl IntoIterator<Item = (&'a String, &'a String)>,
) {
    for (name, text) in amounts {
        let path = || format!("{field}.{name}");
        if !can_overcommit(name) && !is_huge_pages(name) && (qualified_name(name).is_err() || !name.contains('/')) {
            validator.invalid(
                field,
                name,
                "want cpu, memory, ephemeral-storage, hugepages-SIZE or a name such as example.com/gpu",
            );
        }

        let amount = match text.parse::<Quantity>() {
            Ok(amount) => amount,
            Err(error) => {
                validator.report(&path(), error.to_string());
                continue;
            }
        };

        if amount.sign() < 0 {
            validator.invalid(&path(), text, "must be greater than or equal to 0");
        } else if name == CPU && !amount.is_whole_in(1000) {
            validator.invalid(&path(), text, "want no finer than 1m");
        } else if !can_overcommit(name) && !amount.is_whole_in(1) {
            validator.invalid(&path(), text, "want a whole number");
        }
    }
}

fn requirements(validator: &mut Validator, resources: &ResourceRequirements) {
    quantities(validator, "limits", &resources.limits);
    // Defaulting copies a limit to a missing request. The limit was already checked, so an equal request is skipped.
    let own = resources.requests.iter().filter(|(name, text)| resources.limits.get(*name) != Some(*text));
    quantities(validator, "requests", own);

    let parsed = |map: &BTreeMap<String, String>, name: &str| map.get(name)?.parse::<Quantity>().ok();
    for (name, text) in &resources.requests {
        let request = parsed(&resources.requests, name);
        let limit = parsed(&resources.limits, name);
        let path = || format!("requests.{name}");
        match (request, limit) {
            (Some(request), Some(limit)) if request > limit => {
                validator.invalid(&path(), text, format!("must be less than or equal to {name} limit of {limit}"));
            }
            (Some(request), Some(limit)) if request != limit && !can_overcommit(name) => {
                validator.invalid(
                    &path(),
                    text,
                    format!("want the limit of {limit}, there is no more of {name} than there is"),
                );
            }
            (Some(_), None) if !can_overcommit(name) => {
                validator
                    .missing(&format!("limits.{name}"), "a resource of this kind wants a limit equal to its request");
            }
            _ => {}
        }
    }
}

/// Checks the resources of a container.
pub(super) fn container(validator: &mut Validator, container: &Container) {
    validator.if_set("resources", container.resources.as_ref(), |validator, resources| {
        requirements(validator, resources);
        let all = || resources.requests.keys().chain(resources.limits.keys());
        if all().any(|name| is_huge_pages(name)) && !all().any(|name| name == CPU || name == MEMORY) {
            validator.report("", "huge pages want cpu or memory beside them");
        }
    });
    validator.each("resizePolicy", &container.resize_policy, |validator, policy| {
        validator.must_be("resourceName", &policy.resource_name, &[CPU, MEMORY]);
        validator.must_be("restartPolicy", &policy.restart_policy, &["NotRequired", "RestartContainer"]);
    });
    validator.unique(
        "resizePolicy",
        "resourceName",
        container.resize_policy.iter().map(|policy| policy.resource_name.as_str()),
    );
}

/// Checks the pod-level resources (`spec.resources`) and the overhead. Also checks that the sum of the pod's requests
/// does not overflow.
pub(super) fn pod(validator: &mut Validator, spec: &PodSpec) {
    quantities(validator, "overhead", &spec.overhead);
    if let Err(error @ crate::resources::ResourceError::Overflow { .. }) = pod_requests(spec) {
        validator.report("", error.to_string());
    }

    let Some(resources) = &spec.resources else { return };
    validator.within("resources", |validator| {
        requirements(validator, resources);
        for (field, map) in [("limits", &resources.limits), ("requests", &resources.requests)] {
            for name in map.keys().filter(|name| *name != CPU && *name != MEMORY && !is_huge_pages(name)) {
                validator.invalid(field, name, "want cpu, memory or hugepages-SIZE for the pod as a whole");
            }
        }

        let containers = PodSpec { resources: None, overhead: BTreeMap::new(), ..spec.clone() };
        let (Ok(sum), Ok(own)) = (pod_requests(&containers), Resources::from_map(&resources.requests)) else { return };
        for (name, text) in &resources.requests {
            if sum.get(name) > own.get(name) {
                let amount = crate::resources::amount_text(name, sum.get(name));
                validator.invalid(
                    &format!("requests.{name}"),
                    text,
                    format!("want at least the {amount} of its containers"),
                );
            }
        }

        let Ok(limits) = Resources::from_map(&resources.limits) else { return };
        for container in spec.all_containers() {
            let Ok(limit) =
                container_limits(container).and_then(|limit| Ok(limit.max(&container_requests(container)?)))
            else {
                continue;
            };

            for (name, text) in &resources.limits {
                if limit.get(name) > limits.get(name) {
                    validator.invalid(
                        &format!("limits.{name}"),
                        text,
                        format!("want at least that of container {:?}", container.name),
                    );
                }
            }
        }
    });
}
