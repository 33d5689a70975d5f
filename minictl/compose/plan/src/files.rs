//! Turns a Compose project's local files, `configs` and `secrets` into ConfigMaps and Secrets.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use minipod_compose_file::{
    ComposeContent, ComposeProblem, ContentMount, ContentSource, Located, MountSource, ServiceMount,
};
use minipod_proto::{
    Kind, base64,
    names::config_key,
    v1::{ConfigMapVolumeSource, Container, KeyToPath, SecretVolumeSource, Volume, VolumeMount},
};
use serde_json::{Value, json};
use sha2::Digest;

use crate::{
    bind_mounts::BindTranslator,
    data_layout::MountPlace,
    draft::{PodDraft, PodMember, ProjectDraft},
    local::{LocalEntry, LocalFiles},
    names::{label_of, mount_name, object_name, short_hash},
    unsupported_keys,
};

/// The maximum content size of one ConfigMap or Secret. The API server allows a little more, which the keys need.
const MAX_CONTENT_BYTES: u64 = 1_000_000;
/// The maximum number of entries in a directory that becomes a ConfigMap. Each file adds an item to the pod template.
const MAX_ENTRIES: usize = 200;
/// The data key under which a Compose config or secret is stored.
const CONTENT_KEY: &str = "content";

/// A file for a ConfigMap or a Secret.
pub(crate) struct SmallFile {
    /// Its path relative to the volume root.
    pub path: String,
    pub bytes: Vec<u8>,
    pub mode: u32,
}

pub(crate) fn unreadable(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "its path does not exist on this machine: create it".to_owned(),
        other => format!("cannot read its path on this machine: {other}"),
    }
}

impl SmallFile {
    /// The error is a message for the user.
    pub fn read(files: &dyn LocalFiles, path: &Path) -> Result<Self, String> {
        match files.describe(path).map_err(unreadable)? {
            LocalEntry::File { size_bytes, mode } if size_bytes <= MAX_CONTENT_BYTES => {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                Ok(Self { path: name, bytes: files.read(path).map_err(unreadable)?, mode })
            }
            LocalEntry::File { size_bytes, .. } => Err(format!(
                "its file has {size_bytes} bytes, want at most {MAX_CONTENT_BYTES}: mount its directory, or \
                 put it into the image"
            )),
            LocalEntry::Directory | LocalEntry::Special => Err("want a regular file".to_owned()),
        }
    }

    /// All files below a directory. `None` if they do not fit into one object.
    pub fn read_tree(files: &dyn LocalFiles, top: &Path) -> io::Result<Option<Vec<Self>>> {
        let mut found = Vec::new();
        let mut pending = files.list(top)?;
        let mut entries = pending.len();
        let mut total_bytes = 0_u64;
        while let Some(path) = pending.pop() {
            let relative = path.strip_prefix(top).ok().and_then(Path::to_str).filter(|path| !path.starts_with(".."));
            let Some(relative) = relative.filter(|_| entries <= MAX_ENTRIES) else { return Ok(None) };
            match files.describe(&path) {
                Ok(LocalEntry::File { size_bytes, mode }) => {
                    total_bytes = total_bytes.saturating_add(size_bytes);
                    if total_bytes > MAX_CONTENT_BYTES {
                        return Ok(None);
                    }
                    found.push(Self { path: relative.to_owned(), bytes: files.read(&path)?, mode });
                }
                Ok(LocalEntry::Directory) => {
                    let below = files.list(&path)?;
                    entries += below.len();
                    pending.extend(below);
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
                // Only an upload to a volume preserves dangling symlinks.
                Ok(LocalEntry::Special) | Err(_) => return Ok(None),
            }
        }

        found.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Some(found))
    }

    /// Whether the file belongs in a Secret, since anyone who can view a namespace can read its ConfigMaps.
    fn looks_secret(&self) -> bool {
        self.mode & 0o004 == 0
            || self.path.ends_with(".env")
            || String::from_utf8_lossy(&self.bytes).contains("PRIVATE KEY")
    }

    fn key(&self) -> String {
        if config_key(&self.path).is_ok() { self.path.clone() } else { short_hash(&self.path, 16) }
    }
}

fn kind_for(is_secret: bool) -> Kind {
    if is_secret { Kind::Secret } else { Kind::ConfigMap }
}

/// The fields of a ConfigMap or a Secret with these files.
fn fields_of(kind: Kind, files: &[SmallFile]) -> Value {
    let mut fields: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    for file in files {
        let (field, value) = match (kind, std::str::from_utf8(&file.bytes)) {
            (Kind::Secret, _) => ("data", base64::encode(&file.bytes)),
            (_, Ok(text)) if !text.contains('\0') => ("data", text.to_owned()),
            _ => ("binaryData", base64::encode(&file.bytes)),
        };
        fields.entry(field).or_default().insert(file.key(), value);
    }

    json!(fields)
}

fn volume_of(kind: Kind, name: String, object: &str, items: Vec<KeyToPath>) -> Volume {
    let mut volume = Volume { name, ..Volume::default() };
    match kind {
        Kind::Secret => {
            volume.secret = Some(SecretVolumeSource { secret_name: object.to_owned(), items, ..Default::default() })
        }
        _ => volume.config_map = Some(ConfigMapVolumeSource { name: object.to_owned(), items, ..Default::default() }),
    }
    volume
}

fn read_only_mount(target: &str, sub_path: String) -> VolumeMount {
    VolumeMount { mount_path: target.to_owned(), sub_path, read_only: true, ..VolumeMount::default() }
}

/// The content of a read-only bind mount with a relative path.
pub(crate) enum SmallContent {
    File(SmallFile),
    Directory(Vec<SmallFile>),
}

impl SmallContent {
    /// The content of a file or directory. `None` if it is unreadable or does not fit into one object.
    pub fn read(files: &dyn LocalFiles, path: &Path) -> Option<Self> {
        match files.describe(path).ok()? {
            LocalEntry::Directory => SmallFile::read_tree(files, path).ok()?.map(SmallContent::Directory),
            _ => SmallFile::read(files, path).ok().map(SmallContent::File),
        }
    }

    /// Whether other users may not read one of the files.
    pub fn has_private_file(&self) -> bool {
        let files = match self {
            SmallContent::File(file) => std::slice::from_ref(file),
            SmallContent::Directory(files) => files,
        };

        files.iter().any(|file| file.mode & 0o004 == 0)
    }

    /// Whether a copy shows all that the path has. A copy lacks empty directories, and an empty path is usually waiting
    /// for its content.
    pub fn is_complete(&self, files: &dyn LocalFiles, path: &Path) -> bool {
        match self {
            SmallContent::File(file) => !file.bytes.is_empty(),
            SmallContent::Directory(_) => !has_empty_directory(files, path),
        }
    }
}

/// Call it only for a tree that [`SmallFile::read_tree`] accepts, which limits its size.
fn has_empty_directory(files: &dyn LocalFiles, path: &Path) -> bool {
    if !matches!(files.describe(path), Ok(LocalEntry::Directory)) {
        return false;
    }

    let entries = files.list(path).unwrap_or_default();
    entries.is_empty() || entries.iter().any(|entry| has_empty_directory(files, entry))
}

pub(crate) fn mount_local(
    draft: &mut ProjectDraft,
    member: &PodMember,
    (mount, content): (&Located<ServiceMount>, SmallContent),
    (container, pod): (&mut Container, &mut PodDraft),
) {
    let (sub_path, files) = match content {
        SmallContent::File(file) => (file.path.clone(), vec![file]),
        SmallContent::Directory(files) => (String::new(), files),
    };
    let kind = kind_for(files.iter().any(SmallFile::looks_secret));
    let name = mount_name(&member.id, &mount.value.target);

    // The mounted files belong to root instead of their local owner, so they must be world-readable.
    let items = files.iter().map(|file| KeyToPath {
        key: file.key(),
        path: file.path.clone(),
        mode: (file.mode & 0o100 != 0).then_some(0o755),
    });
    pod.mount(
        container,
        volume_of(kind, name.clone(), &name, items.collect()),
        read_only_mount(&mount.value.target, sub_path),
    );

    let fields = fields_of(kind, &files);
    pod.contents.update(fields.to_string());
    draft.add_service_object(member, kind, &name, (&mount.location, "volumes"), fields);
}

/// An entry of the project's `configs` or `secrets`.
pub(crate) enum ContentObject {
    /// The kind and name of an object managed outside the project.
    External(Kind, String),
    /// The kind and fields of each service's own copy. Changing a shared object would roll out all its services at
    /// once, ignoring `depends_on`.
    Copied(Kind, Value),
}

/// Reads the project's `configs` and `secrets`, keyed by paths such as `secrets.token`.
pub(crate) fn content_objects(draft: &mut ProjectDraft) -> BTreeMap<String, ContentObject> {
    let project = draft.project;
    // A secret that only a build uses must not go to the cluster.
    let mut mounted = BTreeSet::new();
    for service in project.services.values() {
        mounted.extend(service.configs.iter().map(|mount| ("configs", &mount.value.source)));
        mounted.extend(service.secrets.iter().map(|mount| ("secrets", &mount.value.source)));
    }

    let mut objects = BTreeMap::new();
    for (section, entries) in [("configs", &project.configs), ("secrets", &project.secrets)] {
        for (name, content) in entries.iter().filter(|(name, _)| mounted.contains(&(section, *name))) {
            objects.extend(
                content_object(draft, section, name, content).map(|object| (format!("{section}.{name}"), object)),
            );
        }
    }

    objects
}

fn content_object(
    draft: &mut ProjectDraft,
    section: &str,
    name: &str,
    content: &ComposeContent,
) -> Option<ContentObject> {
    let key = format!("{section}.{name}");
    for untyped in &content.untyped {
        unsupported_keys::report_key(
            unsupported_keys::PROJECT_KEYS,
            &format!("{key}."),
            untyped,
            &mut draft.diagnostics,
        );
    }

    let is_secret = section == "secrets" || content.source.from_variable;
    let file = match &content.source.value {
        ContentSource::External => {
            let kind = kind_for(section == "secrets");
            let name = object_name(content.name.as_ref().map_or(name, |name| &name.value));
            let lower = kind.name().to_ascii_lowercase();
            let advice = format!(
                "is external: want the {kind} {name} with the key `{CONTENT_KEY}`. See `minictl create {lower} --help`"
            );
            draft.objects.add_external(kind, &name, ComposeProblem::new(&content.location, key, advice), &[]);
            return Some(ContentObject::External(kind, name));
        }
        ContentSource::Text(text) => SmallFile { path: String::new(), bytes: text.clone().into_bytes(), mode: 0o444 },
        ContentSource::File(path) => SmallFile::read(draft.files, path)
            .map_err(|message| draft.diagnostics.refuse(&content.source.location, &key, message))
            .ok()?,
    };

    if let Some(own_name) = &content.name {
        draft.diagnostics.without_effect(
            &own_name.location,
            format!("{key}.name"),
            "the object is named after the key",
        );
    }

    let kind = kind_for(is_secret || file.looks_secret());
    let fields = fields_of(kind, &[SmallFile { path: CONTENT_KEY.to_owned(), ..file }]);
    Some(ContentObject::Copied(kind, fields))
}

/// The name of a service's own copy of an entry in the section `configs` or `secrets`.
pub(crate) fn content_copy_name(container: &str, section: &str, source: &str) -> String {
    label_of(&[container, section.trim_end_matches('s'), source])
}

/// Mounts the `configs` and `secrets` of a service.
pub(crate) fn mount_contents<'a>(
    draft: &mut ProjectDraft<'a>,
    member: &PodMember<'a>,
    objects: &BTreeMap<String, ContentObject>,
    (container, pod): (&mut Container, &mut PodDraft),
) {
    for (section, mounts) in [("configs", &member.service.configs), ("secrets", &member.service.secrets)] {
        for Located { value: ContentMount { source, target, uid, gid, mode }, location, .. } in mounts {
            let facts = draft.facts;
            let placed = facts.data.mount_at(member.name, target);
            if let Some(placed) = placed.filter(|placed| placed.is_config && placed.place != MountPlace::Copy) {
                let path = &placed.source;
                let source = MountSource::Bind { path: path.clone(), is_relative: true, create_host_path: false };
                let value = ServiceMount { source, target: target.clone(), read_only: true };
                let mount = &Located { value, location: location.clone(), from_variable: false };

                BindTranslator { draft, member, container, pod, mount, path, has_writer: false }.translate();
                continue;
            }

            let key = format!("{section}.{source}");
            let (kind, name) = match objects.get(&key) {
                None => continue,
                Some(ContentObject::External(kind, name)) => {
                    draft.objects.add_users(*kind, name, &[member.name]);
                    (*kind, name.clone())
                }
                Some(ContentObject::Copied(kind, fields)) => {
                    let name = content_copy_name(&member.id, section, source);
                    pod.contents.update(short_hash(&fields.to_string(), 64));
                    draft.add_service_object(member, *kind, &name, (location, &key), fields.clone());
                    (*kind, name)
                }
            };

            let mut mode = mode.unwrap_or(0o444) & 0o777;
            if [uid, gid].into_iter().flatten().any(|id| *id != 0) {
                let message =
                    "uid and gid have no effect: the file belongs to root, and every user of the container may read it";
                draft.diagnostics.note(location, member.key(section), message);
                mode |= 0o044;
            }

            let item =
                KeyToPath { key: CONTENT_KEY.to_owned(), path: CONTENT_KEY.to_owned(), mode: i32::try_from(mode).ok() };
            let volume = volume_of(kind, mount_name(&member.id, target), &name, vec![item]);
            pod.mount(container, volume, read_only_mount(target, CONTENT_KEY.to_owned()));
        }
    }
}
