//! Finds the restrictions on a Service, a route or a pod that minipod cannot honour. Such an object is not published.

use minipod_proto::{
    Resource,
    problem::{Problem, near},
    publishing::{ADDRESS_ANNOTATION, NODES_ANNOTATION, Publication, pod_requests_ports},
    v1::{ObjectMeta, Pod},
};

const OWN_PREFIX: &str = "minipod.dev/";
/// All keys that minipod reads or writes on any kind, without their prefix. Charts put one set of annotations on all
/// their objects, so a key of another kind is no mistake. `tests/tests/structure.rs` checks that none is missing.
const OWN_KEYS: &str = include_str!("own_keys.txt");

/// The annotations and labels that may have been meant to restrict an object, but have no effect, each with advice.
/// minipod cannot tell what an unknown key of its own was meant for, so each counts.
#[must_use]
pub fn mistakes_in(meta: &ObjectMeta) -> Vec<String> {
    let mistakes = Publication::mistakes_in(meta);
    if !mistakes.is_empty() {
        return mistakes;
    }

    let names = meta.annotations.keys().filter_map(|key| key.strip_prefix(OWN_PREFIX));
    names.filter(|name| !OWN_KEYS.lines().any(|known| known == *name)).map(describe_unknown).collect()
}

fn describe_unknown(name: &str) -> String {
    let advice = match near(name, OWN_KEYS.lines()) {
        Some(meant) => format!("did you mean {OWN_PREFIX}{meant}?"),
        None => "remove it".to_owned(),
    };
    format!("metadata.annotations[{OWN_PREFIX}{name}] is unknown, so nothing is published: {advice}")
}

/// The problem of a pod whose host ports ask for a restriction that only Services and routes have.
#[must_use]
pub fn host_port_problem(pod: &Pod) -> Option<Problem> {
    pod.spec().host_ports().next()?;

    let meta = pod.meta();
    let chooses_nodes = meta.annotations.contains_key(NODES_ANNOTATION) && !pod_requests_ports(meta);
    let chooses_address = meta.annotations.contains_key(ADDRESS_ANNOTATION);
    let rule = format!(
        "a hostPort is open on the pod's node: choose its address with hostIP and its nodes with nodeSelector. The \
         pod's {NODES_ANNOTATION} may only be \"*\", and it may have no {ADDRESS_ANNOTATION} and no unknown minipod.dev annotation"
    );

    let is_restricted = chooses_nodes || chooses_address || !mistakes_in(meta).is_empty();
    is_restricted.then(|| Problem::forbidden("metadata.annotations", rule))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, ContainerPort};

    use super::*;

    fn annotated(key: &str, value: &str) -> ObjectMeta {
        ObjectMeta { annotations: [(key.to_owned(), value.to_owned())].into(), ..ObjectMeta::default() }
    }

    #[test]
    fn an_unknown_key_of_minipod_is_a_mistake() {
        for (key, advice) in [
            ("minipod.dev/publish-on", ""),
            ("minipod.dev/sleep-after", ""),
            ("example.com/source-ranges", ""),
            ("minipod.dev/publishOn", "did you mean minipod.dev/publish-on?"),
            ("minipod.dev/shared-adress", "did you mean minipod.dev/shared-address?"),
            ("minipod.dev/allowlist-source-range", "remove it"),
        ] {
            let found = mistakes_in(&annotated(key, "a")).concat();
            assert!(found.ends_with(advice) && found.is_empty() == advice.is_empty(), "{key}: {found}");
        }
    }

    #[test]
    fn a_host_port_accepts_no_restriction_that_would_not_hold() {
        for (key, value, host_port, is_refused) in [
            (NODES_ANNOTATION, "*", 80, false),
            (NODES_ANNOTATION, "disk=ssd", 80, true),
            (NODES_ANNOTATION, "disk=ssd", 0, false),
            (ADDRESS_ANNOTATION, "127.0.0.1", 80, true),
            ("minipod.dev/publishAt", "127.0.0.1", 80, true),
            ("minipod.dev/source-ranges", "192.0.2.0/24", 80, true),
        ] {
            let mut pod = Pod { metadata: Some(annotated(key, value)), ..Pod::default() };
            let ports = vec![ContainerPort { host_port, ..ContainerPort::default() }];
            pod.spec.get_or_insert_default().containers.push(Container { ports, ..Container::default() });

            assert_eq!(host_port_problem(&pod).is_some(), is_refused, "{key}: {value}");
        }
    }
}
