//! Translates a bind mount according to its [`MountPlace`]. Without a cluster, as for `compose config`, it has no place:
//! small files are then copied, and each directory gets a PVC.

use std::{io::ErrorKind, path::Path};

use minipod_compose_file::{Located, MountSource, ServiceMount};
use minipod_proto::{
    fill::FillSource,
    v1::{Container, HostPathVolumeSource, Volume, VolumeMount},
};

use crate::{
    claims,
    data_layout::{MountPlace, NODE_CLAIM, NODE_LABEL, PROJECT_PATHS_CLAIM, PathKind, is_system_path},
    draft::{PodDraft, PodMember, ProjectDraft},
    extension::VolumeExtension,
    files::{self, SmallContent, SmallFile},
    local::LocalEntry,
    names::{directory_claim, mount_name, short_hash},
    path_claims,
    plan::PlannedUpload,
    real_files,
};

/// A hostPath volume. Without a type, the node creates a missing directory, as Docker does.
fn of_node(name: String, path: &str, kind: Option<PathKind>) -> Volume {
    let path_type = match kind {
        Some(PathKind::Directory) => "Directory",
        Some(PathKind::File) => "File",
        Some(PathKind::Any) | None => "",
    };

    let source = HostPathVolumeSource { path: path.to_owned(), r#type: path_type.to_owned() };
    Volume { name, host_path: Some(source), ..Volume::default() }
}

/// Translates one bind mount.
pub(crate) struct BindTranslator<'a, 'b> {
    pub draft: &'a mut ProjectDraft<'b>,
    pub member: &'a PodMember<'b>,
    pub container: &'a mut Container,
    pub pod: &'a mut PodDraft,
    pub mount: &'a Located<ServiceMount>,
    /// The mount's source on this machine.
    pub path: &'a Path,
    /// Some service mounts the same relative path without `ro`.
    pub has_writer: bool,
}

impl BindTranslator<'_, '_> {
    pub fn translate(&mut self) {
        let MountSource::Bind { is_relative, create_host_path, .. } = self.mount.value.source else { return };
        let placed = self.draft.facts.data.mount_at(self.member.name, &self.mount.value.target);

        match placed.map(|placed| &placed.place) {
            Some(MountPlace::Local { path, .. }) => {
                self.on_home_node(path);
                if placed.is_some_and(|placed| placed.is_real_file) {
                    real_files::add_snapshot(self.draft, self.member, (self.mount, path), (self.container, self.pod));
                }
            }
            Some(MountPlace::NodePath { path }) => self.on_own_node(path),
            Some(MountPlace::Uploaded { claim, sub_path }) => self.in_uploaded_tree(claim, sub_path),
            Some(MountPlace::Claim { claim, sub_path }) => self.in_directory_claim(claim, sub_path),
            Some(MountPlace::Copy) => self.copied(),
            None if is_relative => self.without_place(create_host_path),
            None => self.on_own_node(self.path),
        }
    }

    fn warn(&mut self, message: &str) {
        self.draft.diagnostics.warn(&self.mount.location, self.member.key("volumes"), message);
    }

    fn refuse(&mut self, message: &str) {
        self.draft.diagnostics.refuse(&self.mount.location, self.member.key("volumes"), message);
    }

    fn attach(&mut self, volume: Volume, sub_path: &Path) {
        let mount = VolumeMount {
            mount_path: self.mount.value.target.clone(),
            sub_path: sub_path.to_string_lossy().into_owned(),
            read_only: self.mount.value.read_only,
            ..VolumeMount::default()
        };

        self.pod.mount(self.container, volume, mount);
    }

    fn attach_host_path(&mut self, path: &Path) {
        let name = mount_name(&self.member.id, &self.mount.value.target);
        let placed = self.draft.facts.data.mount_at(self.member.name, &self.mount.value.target);
        let kind = placed.and_then(|placed| placed.kind);
        self.attach(of_node(name, &path.to_string_lossy(), kind), Path::new(""));

        let named_node = self.pod.spec.node_selector.get(NODE_LABEL).map(String::as_str);
        for claim in path_claims::add_backed_up(self.draft, path, named_node, &self.mount.location) {
            self.pod.add_volume(claims::volume_of(claim));
        }
    }

    fn on_home_node(&mut self, path: &Path) {
        self.attach_host_path(path);
        self.pod.has_data |= !self.mount.value.read_only;

        if path_claims::add_project_paths(self.draft, path, &self.mount.location) {
            self.pod.add_volume(claims::volume_of(PROJECT_PATHS_CLAIM));
        } else {
            self.add_node_claim();
        }
    }

    fn on_own_node(&mut self, path: &Path) {
        self.attach_host_path(path);
        if is_system_path(path) {
            return;
        }

        self.pod.has_data |= !self.mount.value.read_only;
        if self.pod.spec.node_selector.contains_key(NODE_LABEL) {
            return;
        }

        // `up` says where the path is if it knows the node.
        let layout = &self.draft.facts.data;
        if layout.cluster.node_of_claim(NODE_CLAIM).or(layout.node_for_absolute_paths()).is_none() {
            self.warn(
                "this is a path of the service's node, so the service stays on that node. With several nodes, \
                 choose one by `x-minipod: {node: NAME}`",
            );
        }

        self.add_node_claim();
    }

    fn add_node_claim(&mut self) {
        let key = "absolute paths".to_owned();
        claims::add(self.draft, NODE_CLAIM, (&self.mount.location, key), &VolumeExtension::default());
        self.pod.add_volume(claims::volume_of(NODE_CLAIM));
    }

    fn in_uploaded_tree(&mut self, claim: &str, sub_path: &Path) {
        let key = "the uploaded files".to_owned();
        claims::add(self.draft, claim, (&self.mount.location, key), &VolumeExtension::default());

        self.attach(claims::volume_of(claim), sub_path);
    }

    /// The first pod waits until `up` has uploaded the PVC's whole directory.
    fn in_directory_claim(&mut self, claim: &str, sub_path: &Path) {
        let directory = self.path.ancestors().nth(sub_path.components().count()).unwrap_or(self.path);

        // The path distinguishes directories that map to the same PVC. It is hashed because it may contain a variable's
        // value.
        let key = format!("a directory ({})", short_hash(&directory.to_string_lossy(), 6));
        claims::add(self.draft, claim, (&self.mount.location, key), &VolumeExtension::default());

        let has_content = self.draft.files.describe(directory).is_ok();
        if has_content && self.pod.fill.insert(claim.to_owned(), FillSource::Upload).is_none() {
            self.pod.uploads.push(PlannedUpload { directory: directory.to_owned(), volume: claim.to_owned() });
        }
        self.attach(claims::volume_of(claim), sub_path);
    }

    fn copied(&mut self) {
        match self.small_content() {
            Ok(Some(content)) => {
                if !self.mount.value.read_only {
                    self.warn("the container can only read this file. If it must write, mount the file's directory");
                }
                self.attach_copy(content);
            }
            Ok(None) => self.refuse("the directory has grown meanwhile: try again"),
            Err(message) => self.refuse(&message),
        }
    }

    fn attach_copy(&mut self, content: SmallContent) {
        files::mount_local(self.draft, self.member, (self.mount, content), (self.container, self.pod));
    }

    /// `None` for a directory that is too large. The error is a message for the user.
    fn small_content(&self) -> Result<Option<SmallContent>, String> {
        let files = self.draft.files;

        if matches!(files.describe(self.path), Ok(LocalEntry::Directory)) {
            let tree = SmallFile::read_tree(files, self.path).map_err(files::unreadable)?;
            return Ok(tree.map(SmallContent::Directory));
        }
        SmallFile::read(files, self.path).map(|file| Some(SmallContent::File(file)))
    }

    fn without_place(&mut self, may_be_missing: bool) {
        let content = match self.draft.files.describe(self.path) {
            Ok(LocalEntry::Directory) if self.has_writer => Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound && may_be_missing => Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound => return self.refuse_missing(),
            _ => self.small_content(),
        };

        match content {
            Ok(Some(content)) => self.attach_copy(content),
            Ok(None) => {
                let claim = directory_claim(&self.draft.project.directory, self.path);
                self.in_directory_claim(&claim, Path::new(""));
            }
            // Only the path itself can serve a large file, a socket, or what the user cannot read.
            Err(_) => self.attach_host_path(self.path),
        }
    }

    fn refuse_missing(&mut self) {
        let relative = self.path.strip_prefix(&self.draft.project.directory).unwrap_or(self.path);
        let shown = if self.mount.from_variable { "its path".into() } else { relative.to_string_lossy() };

        self.refuse(&format!(
            "{shown} does not exist on this machine: create it, or write `bind: {{create_host_path: true}}` for an \
             empty directory"
        ));
    }
}
