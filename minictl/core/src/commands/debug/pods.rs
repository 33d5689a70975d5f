//! Builds the containers and pods for `debug` from the options. Pure functions.

use minipod_proto::v1::{
    Affinity, Capabilities, Container, EphemeralContainer, HostPathVolumeSource, NodeAffinity, NodeSelector,
    NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, SeccompProfile, SecurityContext, Toleration, Volume,
    VolumeMount,
};
use minipod_proto::{Resource, injected_sidecars};

use super::args::{DebugArgs, Profile};
use crate::args::environment;
use crate::error::CliError;

/// The user id of `nobody`, who normally owns no files.
const NOBODY: i64 = 65_534;
/// The path at which a node's debug pod sees the node's root directory.
const HOST: &str = "/host";

/// The privileges that `--profile` gives the container. As in kubectl, `general` adds SYS_PTRACE when debugging a pod,
/// but not when debugging a node.
fn security_context(profile: Profile, is_on_node: bool) -> SecurityContext {
    let more = |names: &[&str]| {
        let add = names.iter().map(|&name| name.to_owned()).collect();
        SecurityContext { capabilities: Some(Capabilities { add, ..Capabilities::default() }), ..Default::default() }
    };
    match profile {
        Profile::General if !is_on_node => more(&["SYS_PTRACE"]),
        Profile::General | Profile::Baseline => SecurityContext::default(),
        Profile::Netadmin => more(&["NET_ADMIN", "NET_RAW"]),
        Profile::Sysadmin => SecurityContext { privileged: Some(true), ..SecurityContext::default() },
        Profile::Restricted => SecurityContext {
            capabilities: Some(Capabilities { drop: vec!["ALL".to_owned()], ..Capabilities::default() }),
            run_as_non_root: Some(true),
            run_as_user: Some(NOBODY),
            allow_privilege_escalation: Some(false),
            seccomp_profile: Some(SeccompProfile { r#type: "RuntimeDefault".into(), ..SeccompProfile::default() }),
            ..SecurityContext::default()
        },
    }
}

/// A debug container for a running pod.
pub fn ephemeral(options: &DebugArgs, name: &str) -> Result<EphemeralContainer, CliError> {
    let made = container(options, name, false)?;
    Ok(EphemeralContainer {
        name: made.name,
        image: made.image,
        image_pull_policy: made.image_pull_policy,
        command: made.command,
        env: made.env,
        stdin: made.stdin,
        tty: made.tty,
        security_context: made.security_context,
        target_container_name: options.target.clone(),
        ..EphemeralContainer::default()
    })
}

/// The container that the options describe.
fn container(options: &DebugArgs, name: &str, is_on_node: bool) -> Result<Container, CliError> {
    let no_image = || CliError::usage("the new container has no image", "name one: --image=IMAGE");
    Ok(Container {
        name: name.to_owned(),
        image: options.image.clone().ok_or_else(no_image)?,
        image_pull_policy: options.image_pull_policy.clone(),
        command: options.command.clone(),
        env: environment(&options.env)?,
        stdin: options.stdin,
        tty: options.tty,
        security_context: Some(Box::new(security_context(options.profile, is_on_node))),
        ..Container::default()
    })
}

/// Creates a copy of a pod for debugging. Also returns the name of the container to debug in. This is either an
/// existing container, perhaps with another command, or an additional container with the name `new`. Unless the options
/// say otherwise, the copy has no labels, so that no selector matches it, and no probes, so that no probe kills its
/// containers. The copy has no injected sidecars (`helpers` in the API): the API server injects them again for the
/// Sidecar objects that select the copy.
pub fn copy(pod: &Pod, name: &str, options: &DebugArgs, new: &str) -> Result<(Pod, String), CliError> {
    let mut pod = pod.clone();
    injected_sidecars::edit(&mut pod, Vec::clear);
    let mut made = Pod::default();
    (made.meta_mut().name, made.meta_mut().namespace) = (name.to_owned(), pod.namespace().to_owned());
    let keep = &options.keep;
    if keep.keep_labels {
        made.meta_mut().labels.clone_from(&pod.meta().labels);
    }
    if keep.keep_annotations {
        made.meta_mut().annotations.clone_from(&pod.meta().annotations);
        made.meta_mut().annotations.retain(|key, _| minipod_proto::silences::parse_key(key).is_none());
    }

    let mut spec = pod.spec().clone();
    if !keep.keep_init_containers {
        spec.init_containers.clear();
    }

    if options.same_node
        && let Some(node) = pod.node_name()
    {
        spec.affinity = Some(Box::new(only_on(node)));
    }

    spec.node_name.clear();
    spec.ephemeral_containers.clear();

    // The server recomputes the priority from the priority class.
    spec.priority = None;
    spec.share_process_namespace = Some(options.share_processes);
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        for (probe, keeps_probe) in [
            (&mut container.liveness_probe, keep.keep_liveness),
            (&mut container.readiness_probe, keep.keep_readiness),
            (&mut container.startup_probe, keep.keep_startup),
        ] {
            *probe = probe.take().filter(|_| keeps_probe);
        }
    }

    set_images(&mut spec, options)?;
    let named = spec.containers.iter().position(|one| one.name == options.container);
    let chosen = if options.image.is_none() && options.container.is_empty() { Some(0) } else { named };
    let chosen = match chosen.and_then(|index| spec.containers.get_mut(index)) {
        Some(own) => {
            if !options.command.is_empty() {
                (own.command, own.args) = (options.command.clone(), Vec::new());
            }
            own.image = options.image.clone().unwrap_or_else(|| own.image.clone());
            own.env.extend(environment(&options.env)?);
            (own.stdin, own.tty) = (own.stdin || options.stdin, own.tty || options.tty);
            own.name.clone()
        }
        None => {
            spec.containers.push(container(options, new, false)?);
            new.to_owned()
        }
    };
    made.spec = Some(spec);
    Ok((made, chosen))
}

/// Applies `--set-image`: `CONTAINER=IMAGE`, or `*=IMAGE` for every container.
fn set_images(spec: &mut PodSpec, options: &DebugArgs) -> Result<(), CliError> {
    for pair in &options.set_images {
        let hint = "such as --set-image=app=minipod.local/app:debug, or *=IMAGE for all";
        let wrong = || CliError::usage(format!("--set-image {pair:?} has no CONTAINER=IMAGE"), hint);
        let (name, image) = pair.split_once('=').filter(|(_, image)| !image.is_empty()).ok_or_else(wrong)?;
        let mut is_there = false;
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            if name == "*" || container.name == name {
                image.clone_into(&mut container.image);
                is_there = true;
            }
        }

        if !is_there {
            return Err(CliError::usage(format!("--set-image {pair:?}: the pod has no container {name:?}"), hint));
        }
    }

    Ok(())
}

/// Builds a debug pod for this node. The pod tolerates all taints. The profiles `general`, `netadmin` and `sysadmin`
/// use the node's namespaces. `general` and `sysadmin` also mount the node's file system at `/host`.
pub fn on_node(node: &str, namespace: &str, options: &DebugArgs, name: &str) -> Result<Pod, CliError> {
    let container_name = if options.container.is_empty() { "debugger" } else { &options.container };
    let mut container = container(options, container_name, true)?;
    let sees_node = matches!(options.profile, Profile::General | Profile::Netadmin | Profile::Sysadmin);
    let mut volumes = Vec::new();
    if matches!(options.profile, Profile::General | Profile::Sysadmin) {
        let root = HostPathVolumeSource { path: "/".into(), ..HostPathVolumeSource::default() };
        volumes.push(Volume { name: "host-root".into(), host_path: Some(root), ..Volume::default() });
        let mount = VolumeMount { name: "host-root".into(), mount_path: HOST.into(), ..VolumeMount::default() };
        container.volume_mounts.push(mount);
    }

    let mut pod = Pod::default();
    (pod.meta_mut().name, pod.meta_mut().namespace) = (name.to_owned(), namespace.to_owned());
    pod.spec = Some(PodSpec {
        containers: vec![container],
        volumes,
        restart_policy: "Never".into(),
        affinity: Some(Box::new(only_on(node))),
        tolerations: vec![Toleration { operator: "Exists".into(), ..Toleration::default() }],
        host_network: sees_node,
        host_pid: sees_node,
        host_ipc: sees_node,
        ..PodSpec::default()
    });
    Ok(pod)
}

/// An affinity that allows only this node. With `nodeName` instead, the API server would reject the pod if the node is
/// full. With an affinity the pod waits for free resources.
fn only_on(node: &str) -> Affinity {
    let requirement =
        NodeSelectorRequirement { key: "metadata.name".into(), operator: "In".into(), values: vec![node.to_owned()] };
    let term = NodeSelectorTerm { match_fields: vec![requirement], ..NodeSelectorTerm::default() };
    let required = Some(NodeSelector { node_selector_terms: vec![term] });
    let node_affinity =
        NodeAffinity { required_during_scheduling_ignored_during_execution: required, ..NodeAffinity::default() };
    Affinity { node_affinity: Some(node_affinity), ..Affinity::default() }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Object;
    use minipod_proto::{Kind, manifest};

    use super::*;
    use crate::args;

    fn options(words: &str) -> DebugArgs {
        args::parse(words).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn a_profile_is_a_security_context() {
        let made = |profile: &str| {
            let words = "p --image i --image-pull-policy Never --target t -i --env A=b=c";
            ephemeral(&options(&format!("{words} --profile {profile} -- sh")), "c").expect("made")
        };
        let general = made("general");
        assert_eq!((general.target_container_name.as_str(), general.stdin, general.tty), ("t", true, false));
        assert_eq!((general.env[0].name.as_str(), general.env[0].value.as_str()), ("A", "b=c"));

        let context = |profile| made(profile).security_context.expect("a context");
        assert_eq!(context("general").capabilities.expect("some").add, ["SYS_PTRACE"]);
        assert_eq!(*context("baseline"), SecurityContext::default());
        assert_eq!(context("netadmin").capabilities.expect("some").add, ["NET_ADMIN", "NET_RAW"]);
        assert_eq!(context("sysadmin").privileged, Some(true));

        let restricted = context("restricted");
        assert_eq!((restricted.run_as_user, restricted.run_as_non_root), (Some(NOBODY), Some(true)));
    }

    const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: default, labels: {app: web}, uid: u}
spec:
  nodeName: node-a
  priority: 7
  containers:
  - {name: app, image: x, command: [run], args: [fast], livenessProbe: {exec: {command: [\"true\"]}}}
  - {name: log, image: y}
  initContainers: [{name: before, image: x}]
status: {phase: Running}
";

    fn copied(words: &str) -> Result<(Pod, String), CliError> {
        let objects = manifest::parse(POD).unwrap_or_else(|problems| panic!("{problems}"));
        let pod = objects.first().and_then(Object::as_pod).expect("a pod");
        copy(pod, "copy", &options(&format!("web --copy-to copy {words}")), "debugger-x")
    }

    #[test]
    fn a_copy_has_no_labels_or_probes_by_default() {
        let (pod, container) = copied("--image busybox -it").expect("made");
        assert_eq!((pod.name(), container.as_str(), pod.meta().labels.len()), ("copy", "debugger-x", 0));
        assert!(pod.uid().is_empty() && pod.status.is_none());
        let spec = pod.spec();
        assert_eq!((spec.node_name.as_str(), spec.priority, spec.share_process_namespace), ("", None, Some(true)));
        assert!(spec.containers[0].liveness_probe.is_none() && spec.containers[0].command == ["run"]);
        assert!(spec.containers[2].image == "busybox" && spec.containers[2].tty);

        let (pod, container) =
            copied("--set-image *=z,app=a:debug --share-processes=false --same-node -- sh").expect("made");
        let spec = pod.spec();
        let images: Vec<&str> = spec.containers.iter().map(|one| one.image.as_str()).collect();
        assert_eq!((container.as_str(), images), ("app", vec!["a:debug", "z"]), "no other container is wanted");
        assert!(spec.containers[0].command == ["sh"] && spec.containers[0].args.is_empty());
        assert!(spec.share_process_namespace == Some(false) && spec.affinity.is_some());

        let (pod, container) = copied("-c log --image new").expect("made");
        assert_eq!((container.as_str(), pod.spec().containers[1].image.as_str()), ("log", "new"));

        let (pod, _) = copied("--keep-labels --keep-liveness --keep-init-containers=false").expect("made");
        let spec = pod.spec();
        assert!(pod.meta().labels.len() == 1 && spec.containers[0].liveness_probe.is_some());
        assert!(spec.init_containers.is_empty());
        for (wrong, part) in [
            ("--set-image none=x", "no container"),
            ("--set-image app", "has no CONTAINER=IMAGE"),
            ("-c new", "no image"),
        ] {
            assert!(copied(wrong).is_err_and(|error| error.to_string().contains(part)), "{wrong}");
        }
    }

    #[test]
    fn a_copy_has_no_injected_sidecars() {
        let pod = crate::view::injected_sidecars::fixture::pod_with_overlapping_sidecars();
        let (made, _) = copy(&pod, "copy", &options("web --copy-to copy --keep-annotations"), "new").expect("made");
        let spec = made.spec();
        assert!(spec.helpers.is_empty() && spec.init_containers.is_empty() && spec.volumes.is_empty(), "{spec:?}");
        assert!(made.meta().annotations.is_empty());
    }

    #[test]
    fn a_node_debug_pod_is_a_valid_manifest() {
        for (profile, sees_node, mounts) in [
            ("general", true, 1),
            ("baseline", false, 0),
            ("restricted", false, 0),
            ("netadmin", true, 0),
            ("sysadmin", true, 1),
        ] {
            let pod =
                on_node("node-a", "default", &options(&format!("node/node-a --image x --profile {profile}")), "d");
            let pod = pod.expect("made");
            let spec = pod.spec();
            assert_eq!(
                (spec.host_pid, spec.host_network, spec.volumes.len()),
                (sees_node, sees_node, mounts),
                "{profile}"
            );

            let mut object = Object::from(pod);
            minipod_proto::defaults::apply(&mut object);
            assert_eq!(object.kind_of(), Some(Kind::Pod));

            let problems = minipod_proto::validate::create(&object);
            assert!(problems.is_empty(), "{profile}: {problems:?}");
        }
    }
}
