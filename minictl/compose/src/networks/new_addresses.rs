//! Finds the services whose name is about to lead to another kind of address. No I/O.
//!
//! That happens when a Service gains or loses its cluster IP, as when a replica count crosses 1.

use minipod_proto::Kind;
use minipod_proto::v1::Object;

use crate::changes::{find_by_kind_and_name, has_no_replicas, needs_new_service};
use crate::stored::service_of;

/// One warning for each planned Service that replaces a stored one while other services of the project run.
pub fn address_warnings<'a>(planned: impl Iterator<Item = &'a Object>, stored: &[Object]) -> Vec<String> {
    let mut warnings = Vec::new();
    for service in planned {
        let name = &service.meta().name;
        let is_own_name = service_of(service.meta()) == Some(name.as_str());
        let is_replaced = find_by_kind_and_name(stored, service).is_some_and(|old| needs_new_service(old, service));

        let mut deployments = stored.iter().filter(|object| object.kind_of() == Some(Kind::Deployment));
        if is_own_name && is_replaced && deployments.any(|other| other.meta().name != *name && !has_no_replicas(other))
        {
            warnings.push(format!(
                "service {name} gets a new address. Afterwards, restart each service that has resolved its name only \
                 once, as nginx does: minictl compose restart SERVICE"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daily::tests::{plan_of, project_of};

    fn objects(services: &str) -> Vec<Object> {
        let plan = plan_of(&project_of(&format!("services: {{{services}}}")));
        plan.objects.into_iter().map(|planned| planned.object).collect()
    }

    #[test]
    fn only_a_replaced_address_with_possible_clients_gets_a_warning() {
        const PROXY: &str = "proxy: {image: a, scale: 1}";

        for (before, after, other, count) in [
            ("scale: 1", "scale: 2", PROXY, 1),
            ("scale: 2", "scale: 1", PROXY, 1),
            ("scale: 2", "scale: 3", PROXY, 0),
            ("scale: 1", "scale: 2, deploy: {endpoint_mode: vip}", PROXY, 0),
            ("scale: 1", "scale: 2", "proxy: {image: a, scale: 0}", 0),
            ("scale: 1", "scale: 2", "", 0),
        ] {
            let [stored, planned] = [before, after].map(|keys| objects(&format!("app: {{image: a, {keys}}}, {other}")));
            assert_eq!(address_warnings(planned.iter(), &stored).len(), count, "{before} to {after} with {other}");
        }
    }
}
