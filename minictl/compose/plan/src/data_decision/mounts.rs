//! Collects what the placement needs to know about the pods of a project, their bind mounts and their `configs`.

use std::{collections::BTreeMap, path::PathBuf};

use minipod_compose_file::{ComposeProject, ContentSource, FileLocation, Located, MountSource};

use crate::{
    data_layout::{NODE_LABEL, PathNames, PathOrigin},
    diagnostics::Diagnostics,
    draft::PodDraft,
    files, groups, inherited,
    names::{mount_name, object_name},
    resources,
};

/// The active services that share a pod.
pub(super) struct WantedPod<'a> {
    pub services: Vec<&'a str>,
    pub selector: BTreeMap<String, String>,
    /// Whether the files give it a named or an anonymous volume.
    pub has_volumes: bool,
    pub requests_device: bool,
}

/// A bind mount of an active service, as the files have it.
pub(super) struct WantedMount<'a> {
    pub service: &'a str,
    pub target: String,
    pub location: FileLocation,
    pub path: PathNames,
    pub is_absolute: bool,
    pub is_read_only: bool,
    /// Whether it is an entry of the service's `configs`.
    pub is_config: bool,
    /// The name of the ConfigMap or Secret that it has as a copy.
    pub copy_name: String,
    /// The node selector of the service's pod.
    pub selector: BTreeMap<String, String>,
}

impl WantedMount<'_> {
    /// The path on this machine.
    pub fn source(&self) -> &PathBuf {
        &self.path.absolute
    }

    /// The node that the service names.
    pub fn named_node(&self) -> Option<&str> {
        self.selector.get(NODE_LABEL).map(String::as_str)
    }

    pub fn key(&self) -> String {
        format!("services.{}.{}", self.service, if self.is_config { "configs" } else { "volumes" })
    }
}

pub(super) fn pods(project: &ComposeProject) -> Vec<WantedPod<'_>> {
    // The translation reports the problems of these keys.
    let mut ignored = Diagnostics::default();
    let mut pods = Vec::new();

    for group in groups::in_order(project, &mut ignored) {
        let mut pod = PodDraft::default();
        for member in &group.members {
            resources::select_nodes(member, &mut pod, &mut ignored);
        }

        let mut mounts = group.members.iter().flat_map(|member| inherited::mounts(project, member.name).into_values());
        pods.push(WantedPod {
            services: group.members.iter().map(|member| member.name).collect(),
            selector: pod.spec.node_selector,
            has_volumes: mounts.any(|(_, mount)| matches!(mount.value.source, MountSource::Volume { .. })),
            requests_device: group.members.iter().any(|member| !member.service.device_requests.is_empty()),
        });
    }

    pods
}

/// All bind mounts. A directory comes before the paths inside it.
pub(super) fn wanted<'a>(project: &'a ComposeProject, origin: PathOrigin) -> Vec<WantedMount<'a>> {
    let mut mounts = Vec::new();

    for pod in pods(project) {
        for service in pod.services {
            for (_, mount) in inherited::mounts(project, service).into_values() {
                let MountSource::Bind { path, is_relative, .. } = &mount.value.source else { continue };

                mounts.push(WantedMount {
                    service,
                    path: PathNames::new(path, origin, *is_relative || mount.from_variable),
                    is_absolute: !is_relative,
                    is_read_only: mount.value.read_only,
                    is_config: false,
                    copy_name: mount_name(&object_name(service), &mount.value.target),
                    selector: pod.selector.clone(),
                    target: mount.value.target,
                    location: mount.location,
                });
            }
        }
    }

    mounts.sort_by(|one, other| one.source().cmp(other.source()));
    mounts
}

/// The `configs` that could be real files: those from a file of the project directory that ask for no owner or mode.
/// A file that its service also has in `volumes` is left out, because the record could not tell the two apart.
pub(super) fn configs<'a>(project: &'a ComposeProject, origin: PathOrigin) -> Vec<WantedMount<'a>> {
    let bind_mounts = wanted(project, origin);
    let mut mounts = Vec::new();

    for pod in pods(project) {
        for service in pod.services {
            for Located { value: config, location, .. } in &project.services[service].configs {
                let source = project.configs.get(&config.source).map(|content| &content.source.value);
                let Some(ContentSource::File(file)) = source else { continue };

                let is_bound = bind_mounts.iter().any(|mount| mount.service == service && mount.source() == file);
                let has_settings = config.uid.or(config.gid).or(config.mode).is_some();
                if is_bound || has_settings || !file.starts_with(origin.project) {
                    continue;
                }

                mounts.push(WantedMount {
                    service,
                    path: PathNames::new(file, origin, true),
                    is_absolute: false,
                    is_read_only: true,
                    is_config: true,
                    copy_name: files::content_copy_name(&object_name(service), "configs", &config.source),
                    selector: pod.selector.clone(),
                    target: config.target.clone(),
                    location: location.clone(),
                });
            }
        }
    }

    mounts
}
