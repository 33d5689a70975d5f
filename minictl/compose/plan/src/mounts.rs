//! Translates the mounts of a Compose service: `volumes`, `volumes_from`, `tmpfs` and `shm_size`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use minipod_compose_file::{Located, MountSource, ServiceMount};
use minipod_proto::{
    Kind,
    fill::FillSource,
    quantity::Quantity,
    v1::{Container, EmptyDirVolumeSource, ImageVolumeSource, Volume, VolumeMount},
};

use crate::{
    bind_mounts::BindTranslator,
    claims,
    data_layout::{IMAGE_VOLUME_OF, anonymous_claim},
    devices,
    draft::{PodDraft, PodMember, ProjectDraft},
    extension::VolumeExtension,
    image_facts, inherited,
    names::mount_name,
    unsupported_keys::NO_DOCKER,
};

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

fn in_memory(name: String, size_bytes: Option<u64>) -> Volume {
    let size_limit = size_bytes.filter(|size| *size > 0).map(|size| Quantity::from_size(size).to_string());
    let source = EmptyDirVolumeSource { medium: "Memory".to_owned(), size_limit: size_limit.unwrap_or_default() };
    Volume { name, empty_dir: Some(source), ..Volume::default() }
}

impl MountTranslator<'_, '_> {
    pub fn mount_all(&mut self) {
        let member = self.member;
        let service = self.member.service;
        for source in service.volumes_from.iter().filter(|source| source.value.starts_with("container:")) {
            self.draft.diagnostics.want(source, member.key("volumes_from"), "a service of this project");
        }

        let mounts = inherited::mounts(self.draft.project, member.name);
        for (owner, mount) in mounts.values() {
            self.mount(owner, mount);
        }
        self.mount_image_volumes(mounts.keys().map(|target| (*target).to_owned()).collect());

        if let Some(size) =
            service.shm_size_bytes.as_ref().filter(|size| size.value > 0 && !mounts.contains_key("/dev/shm"))
        {
            self.attach_at(in_memory(mount_name(&member.id, "/dev/shm"), Some(size.value)), "/dev/shm");
        }

        devices::mount_all(self.draft, member, self.container, self.pod);
    }

    /// Gives each `VOLUME` of the image an anonymous volume, unless its path is one of `targets`.
    fn mount_image_volumes(&mut self, mut targets: BTreeSet<String>) {
        let project = self.draft.project;

        for owner in inherited::owners(project, self.member.name) {
            for target in image_facts::anonymous_volumes_of(self.draft, owner.name) {
                if !targets.insert(target.clone()) {
                    continue;
                }

                let claim = anonymous_claim(owner.name, &target);
                let source = MountSource::Volume { name: None, subpath: None, nocopy: false };
                let value = ServiceMount { source, target, read_only: owner.is_read_only };
                let location = project.services[owner.name].location.clone();

                self.mount(owner.name, &Located { value, location, from_variable: false });
                self.draft.objects.annotate(Kind::PersistentVolumeClaim, &claim, IMAGE_VOLUME_OF, owner.name);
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
            MountSource::Bind { path, .. } => {
                let is_socket = |path: &Path| RUNTIME_SOCKETS.iter().any(|socket| path.ends_with(socket));
                if is_socket(path) || is_socket(Path::new(&mount.value.target)) {
                    self.refuse(mount, &format!("Docker's socket is not supported: {NO_DOCKER}"));
                } else {
                    let Self { draft, shared, member, container, pod } = self;
                    let has_writer = shared.writable.contains(path.as_path());
                    BindTranslator { draft, member, container, pod, mount, path, has_writer }.translate();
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
        let name = anonymous_claim(owner, &mount.value.target);
        if self.member.service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1) {
            let message = "with several replicas, an anonymous volume ends with its pod. Use a named one for data";
            self.draft.diagnostics.warn(&mount.location, self.member.key("volumes"), message);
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
}
