//! Frees memory that decoders reserve and do not use.

use crate::v1::{Container, Object, Pod, PodSpec, PodStatus, object};

impl Object {
    /// Like [`Pod::shrink_to_fit`]. Other kinds stay as they are.
    pub fn shrink_to_fit(&mut self) {
        if let Some(object::Kind::Pod(pod)) = &mut self.kind {
            pod.shrink_to_fit();
        }
    }
}

impl Pod {
    /// Frees the unused capacity of the pod's lists. Call this for long-lived pods.
    ///
    /// A decoder pushes items one by one, and the first push makes a `Vec` reserve space for four. So a pod with one
    /// container wastes the space of three more.
    pub fn shrink_to_fit(&mut self) {
        if let Some(spec) = &mut self.spec {
            shrink_spec(spec);
        }

        if let Some(PodStatus { conditions, init_container_statuses, container_statuses, pod_ips, host_ips, .. }) =
            &mut self.status
        {
            conditions.shrink_to_fit();
            init_container_statuses.shrink_to_fit();
            container_statuses.shrink_to_fit();
            pod_ips.shrink_to_fit();
            host_ips.shrink_to_fit();
        }
    }
}

fn shrink_spec(spec: &mut PodSpec) {
    spec.containers.shrink_to_fit();
    spec.init_containers.shrink_to_fit();
    spec.volumes.shrink_to_fit();
    spec.tolerations.shrink_to_fit();
    for projected in spec.volumes.iter_mut().flat_map(|volume| &mut volume.projected) {
        projected.sources.shrink_to_fit();
        for source in &mut projected.sources {
            if let Some(map) = &mut source.config_map {
                map.items.shrink_to_fit();
            }
            if let Some(fields) = &mut source.downward_api {
                fields.items.shrink_to_fit();
            }
        }
    }

    for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
        let Container { command, args, ports, env, env_from, volume_mounts, .. } = container;
        command.shrink_to_fit();
        args.shrink_to_fit();
        ports.shrink_to_fit();
        env.shrink_to_fit();
        env_from.shrink_to_fit();
        volume_mounts.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1::{ContainerPort, EnvVar, Pod};

    #[test]
    fn shrinking_frees_excess_capacity_and_preserves_the_value() {
        let mut pod = Pod::default();
        let container = Container {
            ports: vec![ContainerPort { container_port: 80, ..ContainerPort::default() }],
            env: vec![EnvVar { name: "A".into(), ..EnvVar::default() }],
            ..Container::default()
        };
        pod.spec_mut().containers = vec![container];

        let bytes = Object::from(pod).encode_to_vec();
        let [original, mut shrunk] = std::array::from_fn(|_| Object::decode(bytes.as_slice()).expect("decodes"));
        let capacity = |object: &Object| {
            let container = &object.as_pod().expect("a pod").spec().containers;
            (container.capacity(), container[0].ports.capacity(), container[0].env.capacity())
        };
        assert!(capacity(&shrunk) > (1, 1, 1), "decoding leaves room, or this is not needed any more");

        shrunk.shrink_to_fit();
        assert_eq!(capacity(&shrunk), (1, 1, 1));
        assert_eq!(shrunk, original);
    }

    #[test]
    fn rare_pod_fields_cost_one_pointer_when_unset() {
        // Caches keep many versions of every pod, so large fields that few pods have are boxed (BOXED in build.rs).
        assert!(size_of::<Container>() <= 640, "{}", size_of::<Container>());
        assert!(size_of::<Object>() <= 2_048, "{}", size_of::<Object>());
    }
}
