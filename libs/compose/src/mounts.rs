//! Translates the mounts of a Compose service: `volumes`, `volumes_from`, `tmpfs`, `shm_size` and `devices`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    path::Path,
};

use minipod_compose_file::{ComposeProject, Located, MountSource, ServiceMount};
use minipod_proto::{
    fill::FillSource,
    quantity::Quantity,
    v1::{Container, EmptyDirVolumeSource, HostPathVolumeSource, ImageVolumeSource, Volume, VolumeMount},
};

use crate::{
    claims,
    draft::{PodDraft, PodMember, ProjectDraft},
    extension::VolumeExtension,
    files::{self, SmallContent, SmallFile},
    local::LocalEntry,
    names::{directory_claim, mount_name, object_name, short_hash},
    plan::PlannedUpload,
    resources::NODE_LABEL,
    unsupported_keys::NO_DOCKER,
};

/// An empty PersistentVolumeClaim (PVC) that pins services with host paths to one node. `minipod_volume_binding`
/// recognizes it by this name and never moves it to another node.
pub const NODE_CLAIM: &str = "node-paths";
/// Paths that exist on every node and hold no application data.
const SYSTEM_PATHS: [&str; 9] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/usr/share/zoneinfo",
    "/var/run",
];
const RUNTIME_SOCKETS: [&str; 3] = ["docker.sock", "podman.sock", "containerd.sock"];

/// Volume information shared by all services of a project.
pub(crate) struct SharedVolumes<'a> {
    claims: BTreeMap<&'a str, String>,
    /// The relative paths that a service mounts without `ro`.
    writable: BTreeSet<&'a Path>,
}

impl<'a> SharedVolumes<'a> {
    pub fn of(draft: &mut ProjectDraft<'a>) -> Self {
        let mounts = draft.project.services.values().flat_map(|service| &service.mounts);
        let writable = mounts.filter_map(|mount| match &mount.value.source {
            MountSource::Bind { path, is_relative: true, .. } if !mount.value.read_only => Some(path.as_path()),
            _ => None,
        });
        Self { writable: writable.collect(), claims: claims::of_named_volumes(draft) }
    }
}

/// Mounts the volumes of one service.
pub(crate) struct MountTranslator<'a, 'b> {
    pub draft: &'a mut ProjectDraft<'b>,
    pub shared: &'a SharedVolumes<'b>,
    pub member: &'a PodMember<'b>,
    pub container: &'a mut Container,
    pub pod: &'a mut PodDraft,
}

/// A service's mounts, including those inherited through `volumes_from`, keyed by target. Each comes with the name of
/// the service that declares it.
fn with_inherited<'a>(
    project: &'a ComposeProject,
    name: &'a str,
) -> BTreeMap<&'a str, (&'a str, Located<ServiceMount>)> {
    let mut mounts = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![(name, false)];
    while let Some((owner, is_read_only)) = pending.pop() {
        let Some(service) = project.services.get(owner).filter(|_| seen.insert(owner)) else { continue };
        for mount in &service.mounts {
            if owner == name || !matches!(mount.value.source, MountSource::Tmpfs { .. }) {
                let mut inherited = mount.clone();
                inherited.value.read_only |= is_read_only;
                mounts.entry(mount.value.target.as_str()).or_insert((owner, inherited));
            }
        }

        for source in &service.volumes_from {
            let (other, mode) = source.value.split_once(':').unwrap_or((&source.value, ""));
            pending.push((other, is_read_only || mode == "ro"));
        }
    }

    mounts
}

fn in_memory(name: String, size_bytes: Option<u64>) -> Volume {
    let size_limit = size_bytes.filter(|size| *size > 0).map(|size| Quantity::from_size(size).to_string());
    let source = EmptyDirVolumeSource { medium: "Memory".to_owned(), size_limit: size_limit.unwrap_or_default() };
    Volume { name, empty_dir: Some(source), ..Volume::default() }
}

/// A hostPath volume. It has no type, so the node creates a missing directory, as Docker does.
fn of_node(name: String, path: &str) -> Volume {
    Volume {
        name,
        host_path: Some(HostPathVolumeSource { path: path.to_owned(), ..Default::default() }),
        ..Volume::default()
    }
}

impl MountTranslator<'_, '_> {
    pub fn mount_all(&mut self) {
        let member = self.member;
        let service = self.member.service;
        for source in service.volumes_from.iter().filter(|source| source.value.starts_with("container:")) {
            self.draft.diagnostics.want(source, member.key("volumes_from"), "a service of this project");
        }

        let mounts = with_inherited(self.draft.project, member.name);
        for (owner, mount) in mounts.values() {
            self.mount(owner, mount);
        }

        if let Some(size) =
            service.shm_size_bytes.as_ref().filter(|size| size.value > 0 && !mounts.contains_key("/dev/shm"))
        {
            self.attach_at(in_memory(mount_name(&member.id, "/dev/shm"), Some(size.value)), "/dev/shm");
        }

        let is_privileged = service.privileged.as_ref().is_some_and(|privileged| privileged.value);
        for Located { value: device, location, .. } in &service.devices {
            if !is_privileged || !device.source.starts_with('/') {
                let message = "only a privileged container can open a device of the node: name a path and add \
                               `privileged: true`, or use `gpus`";
                self.draft.diagnostics.refuse(location, member.key("devices"), message);
            } else if !mounts.contains_key(device.target.as_str()) {
                // A privileged container already sees all host devices at their original paths.
                if device.source != device.target {
                    self.attach_at(of_node(mount_name(&member.id, &device.target), &device.source), &device.target);
                }
                self.pod.is_exclusive = true;
            }
        }
    }

    fn attach_at(&mut self, volume: Volume, target: &str) {
        self.pod.mount(self.container, volume, VolumeMount { mount_path: target.to_owned(), ..Default::default() });
    }

    fn attach(&mut self, volume: Volume, mount: &ServiceMount, sub_path: Option<&String>) {
        let mount_path = mount.target.clone();
        let sub_path = sub_path.cloned().unwrap_or_default();
        let mount = VolumeMount { mount_path, sub_path, read_only: mount.read_only, ..VolumeMount::default() };
        self.pod.mount(self.container, volume, mount);
    }

    fn note(&mut self, mount: &Located<ServiceMount>, message: &str) {
        self.draft.diagnostics.note(&mount.location, self.member.key("volumes"), message);
    }

    fn refuse(&mut self, mount: &Located<ServiceMount>, message: &str) {
        self.draft.diagnostics.refuse(&mount.location, self.member.key("volumes"), message);
    }

    fn mount(&mut self, owner: &str, mount: &Located<ServiceMount>) {
        let own_name = mount_name(&self.member.id, &mount.value.target);
        match &mount.value.source {
            MountSource::Volume { name, subpath, nocopy } => {
                let volume = match name {
                    Some(name) => claims::volume_of(self.shared.claims.get(name.as_str()).unwrap_or(name)),
                    None => self.anonymous(owner, mount),
                };
                if !nocopy && subpath.is_none() {
                    self.pod.fill.insert(volume.name.clone(), FillSource::Image);
                }
                self.attach(volume, &mount.value, subpath.as_ref());
            }
            MountSource::Bind { path, is_relative, create_host_path } => {
                let is_socket = |path: &Path| RUNTIME_SOCKETS.iter().any(|socket| path.ends_with(socket));
                if is_socket(path) || is_socket(Path::new(&mount.value.target)) {
                    self.refuse(mount, &format!("Docker's socket is not supported: {NO_DOCKER}"));
                } else if *is_relative {
                    self.local_path(mount, path, *create_host_path);
                } else {
                    self.node_path(mount, path);
                }
            }
            MountSource::Tmpfs { size_bytes, mode, options } => {
                if mode.is_some() || !options.is_empty() {
                    self.note(
                        mount,
                        "of a tmpfs's options only the size has an effect: every user may write and run files there",
                    );
                }
                self.attach(in_memory(own_name, *size_bytes), &mount.value, None);
            }
            MountSource::Image { image, subpath } => {
                let image =
                    Some(ImageVolumeSource { reference: image.clone(), pull_policy: "IfNotPresent".to_owned() });
                self.attach(Volume { name: own_name, image, ..Volume::default() }, &mount.value, subpath.as_ref());
            }
            MountSource::Other { .. } => self.refuse(mount, "want the type volume, bind, tmpfs or image"),
        }
    }

    /// Docker keeps an anonymous volume when it replaces the container, and gives each replica its own.
    fn anonymous(&mut self, owner: &str, mount: &Located<ServiceMount>) -> Volume {
        let name = mount_name(&object_name(owner), &mount.value.target);
        if self.member.service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1) {
            self.note(mount, "with several replicas, an anonymous volume ends with its pod. Use a named one for data");
            return Volume { name, empty_dir: Some(EmptyDirVolumeSource::default()), ..Volume::default() };
        }

        claims::add(
            self.draft,
            &name,
            (&mount.location, format!("services.{owner}.volumes")),
            &VolumeExtension::default(),
        );
        claims::volume_of(&name)
    }

    fn node_path(&mut self, mount: &Located<ServiceMount>, path: &Path) {
        self.attach(
            of_node(mount_name(&self.member.id, &mount.value.target), &path.to_string_lossy()),
            &mount.value,
            None,
        );
        if SYSTEM_PATHS.iter().any(|system| path.starts_with(system)) {
            return;
        }

        self.pod.is_exclusive |= !mount.value.read_only;
        if !self.pod.spec.node_selector.contains_key(NODE_LABEL) {
            let message = "this is a path of the service's node, which no backup has. The service stays on that node. \
                           With several nodes, choose one by `x-minipod: {node: NAME}`";
            self.note(mount, message);
            claims::add(
                self.draft,
                NODE_CLAIM,
                (&mount.location, "absolute paths".to_owned()),
                &VolumeExtension::default(),
            );
            self.pod.add_volume(claims::volume_of(NODE_CLAIM));
        }
    }

    fn local_path(&mut self, mount: &Located<ServiceMount>, path: &Path, may_be_missing: bool) {
        let files = self.draft.files;
        let content = match files.describe(path) {
            Ok(LocalEntry::Directory) if self.shared.writable.contains(path) => Ok(None),
            Ok(LocalEntry::Directory) => SmallFile::read_tree(files, path)
                .map(|tree| tree.map(SmallContent::Directory))
                .map_err(files::unreadable),
            Err(error) if error.kind() == ErrorKind::NotFound && may_be_missing => {
                self.note(mount, "the local path does not exist, so the volume begins as an empty directory");
                return self.directory(mount, path, false);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let relative = path.strip_prefix(&self.draft.project.directory).unwrap_or(path);
                let shown = if mount.from_variable { "its path".into() } else { relative.to_string_lossy() };
                Err(format!(
                    "{shown} does not exist on this machine: create it, or write `bind: {{create_host_path: true}}` \
                     for an empty directory"
                ))
            }
            _ => SmallFile::read(files, path).map(|file| Some(SmallContent::File(file))),
        };

        match content {
            Ok(Some(content)) => {
                if !mount.value.read_only {
                    self.note(
                        mount,
                        "the container can only read this file. If it must write, mount the file's directory",
                    );
                }
                files::mount_local(self.draft, self.member, (mount, content), (self.container, self.pod));
            }
            Ok(None) => {
                let advice = match self.shared.writable.contains(path) {
                    true => "With :ro, each `up` sends a small directory again",
                    false => "It is too large for a ConfigMap: put it into the image",
                };
                self.note(
                    mount,
                    &format!("the directory is copied once, at the first `up`, and nothing is copied back. {advice}"),
                );
                self.directory(mount, path, true);
            }
            Err(message) => self.refuse(mount, &message),
        }
    }

    fn directory(&mut self, mount: &Located<ServiceMount>, path: &Path, has_content: bool) {
        let claim = directory_claim(&self.draft.project.directory, path);
        // The path distinguishes directories that map to the same PVC. It is hashed because it may contain a variable's
        // value.
        let key = format!("a directory ({})", short_hash(&path.to_string_lossy(), 6));
        claims::add(self.draft, &claim, (&mount.location, key), &VolumeExtension::default());
        if has_content && self.pod.fill.insert(claim.clone(), FillSource::Upload).is_none() {
            self.pod.uploads.push(PlannedUpload { directory: path.to_owned(), volume: claim.clone() });
        }
        self.attach(claims::volume_of(&claim), &mount.value, None);
    }
}
