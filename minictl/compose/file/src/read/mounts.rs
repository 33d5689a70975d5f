//! Reads the volumes, configs, secrets and devices of a Compose service.

use std::collections::BTreeSet;

use super::field::{FieldReader, MapReader, last_of_each};
use crate::{
    model::{ComposeService, ContentMount, DeviceMapping, Located, MountSource, ServiceMount, UntypedValue},
    syntax::{amounts, paths::in_container},
};

pub(super) fn read_mounts(fields: &MapReader, service: &mut ComposeService) {
    service.mounts = last_of_each(fields.list("volumes", &mount), |mount| mount.target.clone());
    let targets: BTreeSet<String> = service.mounts.iter().map(|mount| mount.value.target.clone()).collect();
    let in_memory = fields.list("tmpfs", &|item| match tmpfs(item)? {
        mount if targets.contains(&mount.target) => item.fail_expecting("a path that no entry of volumes has"),
        mount => Some(mount),
    });
    service.mounts.extend(last_of_each(in_memory, |mount| mount.target.clone()));
    service.volumes_from = fields.texts("volumes_from");
    service.configs = content_mounts(fields, "configs", Some("/"));
    service.secrets = content_mounts(fields, "secrets", Some("/run/secrets"));
    service.devices = last_of_each(fields.list("devices", &device), |device| device.target.clone());
    service.shm_size_bytes = fields.located("shm_size", &FieldReader::bytes).filter(|size| size.value > 0);
}

fn mount(item: &FieldReader) -> Option<ServiceMount> {
    if item.node.map().is_some() { item.fields(long_mount) } else { short_mount(item) }
}

fn short_mount(item: &FieldReader) -> Option<ServiceMount> {
    let text = item.text()?;
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [drive, path, ref rest @ ..]
            if drive.len() == 1
                && drive != "."
                && (path.starts_with('\\') || rest.first().is_some_and(|next| next.starts_with('/'))) =>
        {
            return item.fail_expecting("a path without a drive of Windows, such as ./data:/data");
        }
        [target] if !target.is_empty() => (None, target, ""),
        [source, target] if !parts.contains(&"") => (Some(source), target, ""),
        [source, target, options] if !parts.contains(&"") => (Some(source), target, options),
        _ => return item.fail_expecting("[SOURCE:]TARGET[:OPTIONS], such as data:/var/lib/data or ./site:/srv:ro"),
    };

    let mut read_only = false;
    let mut nocopy = false;
    for option in options.split(',').filter(|option| !option.is_empty()) {
        item.owner.loading.charge(&item.node.location(), 1, 0)?;
        let keep = |key| item.owner.keep(key, item.node.located(UntypedValue::Text(option.to_owned())));
        match option {
            "ro" | "rw" => read_only = option == "ro",
            "nocopy" => nocopy = true,
            "z" | "Z" => keep("volumes.bind.selinux"),
            "shared" | "rshared" | "slave" | "rslave" | "private" | "rprivate" => keep("volumes.bind.propagation"),
            "cached" | "delegated" | "consistent" => keep("volumes.consistency"),
            _ => item
                .warn(format!("the option {} has no effect; ro makes a mount read-only", item.node.part_shown(option))),
        }
    }

    let source = match source {
        Some(path) if path.starts_with(['.', '/', '~']) => bind(item, path, true)?,
        name => MountSource::Volume { name: name.map(str::to_owned), subpath: None, nocopy },
    };
    Some(ServiceMount { source, target: in_container("/", target), read_only })
}

fn bind(field: &FieldReader, path: &str, create_host_path: bool) -> Option<MountSource> {
    Some(MountSource::Bind { path: field.path_of(path)?, is_relative: !path.starts_with('/'), create_host_path })
}

fn long_mount(fields: &MapReader) -> Option<ServiceMount> {
    let kind =
        fields.required("type").and_then(|kind| kind.one_of(&["volume", "bind", "tmpfs", "image", "npipe", "cluster"]));
    let name = fields.value("source", &FieldReader::non_empty_text);
    let target = fields.required("target").and_then(|target| target.parsed("a path in the container", non_empty));
    let read_only = fields.is_set("read_only");
    let create_host_path = fields.nested("bind", |bind| bind.is_set("create_host_path")).unwrap_or(false);
    let volume = fields
        .nested("volume", |volume| (volume.value("subpath", &FieldReader::non_empty_text), volume.is_set("nocopy")));
    let tmpfs = fields
        .nested("tmpfs", |tmpfs| (tmpfs.value("size", &FieldReader::bytes), tmpfs.value("mode", &FieldReader::mode)));
    let image_subpath = fields.nested("image", |image| image.value("subpath", &FieldReader::non_empty_text)).flatten();
    let source = match (kind?.as_str(), name) {
        ("volume", name) => {
            let (subpath, nocopy) = volume.unwrap_or_default();
            MountSource::Volume { name, subpath, nocopy }
        }
        ("tmpfs", _) => {
            let (size_bytes, mode) = tmpfs.unwrap_or_default();
            MountSource::Tmpfs { size_bytes: size_bytes.filter(|size| *size > 0), mode, options: Vec::new() }
        }
        (kind, None) => return fields.field.fail(format!("want a source for a mount of the type {kind}")),
        ("bind", Some(path)) => bind(&fields.field, &path, create_host_path)?,
        ("image", Some(image)) => MountSource::Image { image, subpath: image_subpath },
        (kind, Some(_)) => MountSource::Other { kind: kind.to_owned() },
    };
    Some(ServiceMount { source, target: in_container("/", &target?), read_only })
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Reads `PATH[:OPTIONS]`.
fn tmpfs(item: &FieldReader) -> Option<ServiceMount> {
    let text = item.non_empty_text()?;
    let (target, written_options) = text.split_once(':').unwrap_or((&text, ""));
    let mut size_bytes = None;
    let mut mode = None;
    let mut read_only = false;
    let mut options = Vec::new();

    for option in written_options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("size", size)) if amounts::bytes(size).is_some() => size_bytes = amounts::bytes(size),
            Some(("mode", digits)) => {
                mode = Some(
                    u32::from_str_radix(digits, 8).ok().or_else(|| item.fail_expecting("a mode such as mode=1777"))?,
                );
            }
            None if matches!(option, "ro" | "rw") => read_only = option == "ro",
            _ => options.push(option.to_owned()),
        }
    }

    let source = MountSource::Tmpfs { size_bytes: size_bytes.filter(|size| *size > 0), mode, options };
    Some(ServiceMount { source, target: in_container("/", target), read_only })
}

/// Reads `configs` or `secrets`. Relative targets are resolved against `directory`. It is `None` for build secrets.
pub(super) fn content_mounts(
    fields: &MapReader,
    key: &'static str,
    directory: Option<&str>,
) -> Vec<Located<ContentMount>> {
    let mounts = fields.list(key, &|item| {
        let mut mount = content_mount(item)?;
        if let Some(directory) = directory {
            mount.target = in_container(directory, &mount.target);
        }
        Some(mount)
    });
    last_of_each(mounts, |mount| mount.target.clone())
}

fn content_mount(item: &FieldReader) -> Option<ContentMount> {
    if item.node.map().is_none() {
        let source = item.text()?;
        return Some(ContentMount { target: source.clone(), source, uid: None, gid: None, mode: None });
    }

    item.fields(|fields| {
        let uid = fields.value("uid", &FieldReader::count);
        let gid = fields.value("gid", &FieldReader::count);
        let target = fields.value("target", &FieldReader::non_empty_text);
        let mode = fields.value("mode", &FieldReader::mode);
        let source = fields.required("source")?.text()?;
        Some(ContentMount { target: target.unwrap_or_else(|| source.clone()), source, uid, gid, mode })
    })
}

fn device(item: &FieldReader) -> Option<DeviceMapping> {
    let (source, target, permissions) = match item.node.map() {
        Some(_) => item.fields(|fields| {
            let target = fields.value("target", &FieldReader::non_empty_text);
            let permissions = fields.value("permissions", &FieldReader::non_empty_text);
            Some((fields.required("source")?.text()?, target, permissions))
        })?,
        None => item.parsed("SOURCE[:TARGET[:PERMISSIONS]], such as /dev/ttyUSB0:/dev/ttyUSB0", |text| {
            let mut parts = text.split(':').map(non_empty);
            let device = (parts.next()??, parts.next().flatten(), parts.next().flatten());
            parts.next().is_none().then_some(device)
        })?,
    };

    // Docker also accepts /dev/snd:rw, with the permissions instead of a target.
    let (target, permissions) = match (target, permissions) {
        (Some(characters), None) if characters.chars().all(|character| "rwm".contains(character)) => {
            (None, Some(characters))
        }
        other => other,
    };
    let permissions = permissions.unwrap_or_else(|| "rwm".to_owned());
    Some(DeviceMapping { target: target.unwrap_or_else(|| source.clone()), source, permissions })
}
