//! Renders the kubelet endpoint ("page") `/pods`: the node's pods, as last received from the API server.

use minipod_proto::injected_sidecars;
use minipod_proto::v1::Pod;
use serde::Serialize;

use crate::manifest::sidecars::{public_name, volumes_of};
use crate::pod::state::PodStates;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PodList {
    kind: &'static str,
    api_version: &'static str,
    metadata: ListMeta,
    items: Vec<Pod>,
}

#[derive(Serialize)]
struct ListMeta {}

pub(super) fn page(states: &PodStates) -> serde_json::Result<String> {
    let known = states.all().into_iter().filter(|(_, state)| state.pod.spec.is_some());
    let items = known.map(|(_, state)| with_public_names(&state.pod)).collect();
    serde_json::to_string(&PodList { kind: "PodList", api_version: "v1", metadata: ListMeta {}, items })
}

/// Restores the user-visible names of injected sidecars (`helpers` in the API), undoing `use_versioned_names`. On the
/// node, their container names include a version.
fn with_public_names(on_node: &Pod) -> Pod {
    let own = on_node.spec();
    let mut pod = on_node.clone();
    let spec = pod.spec_mut();
    for sidecar in &own.helpers {
        spec.init_containers.retain(|container| container.name != sidecar.run_name);
        spec.volumes.retain(|volume| volumes_of(own, Some(sidecar)).all(|it| it.name != volume.name));
    }
    for debug in &mut spec.ephemeral_containers {
        debug.target_container_name = public_name(own, &debug.target_container_name).to_owned();
    }

    injected_sidecars::show(&mut pod);
    pod
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, PodSidecar, Volume};

    use super::*;
    use crate::manifest::sidecars::use_versioned_names;

    #[test]
    fn an_injected_sidecar_has_its_public_name() {
        let sidecar = PodSidecar {
            run_name: "proxy-x7k2qb".into(),
            container: Some(Container { name: "proxy".into(), ..Container::default() }),
            volumes: vec![Volume { name: "cache".into(), ..Volume::default() }],
            ..PodSidecar::default()
        };

        let mut public = Pod::default();
        injected_sidecars::edit(&mut public, |all| all.push(sidecar));
        let mut on_node = public.clone();
        use_versioned_names(&mut on_node);
        assert_ne!(on_node, public);
        assert_eq!(with_public_names(&on_node), public);
    }
}
