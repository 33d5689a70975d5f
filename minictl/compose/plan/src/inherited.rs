//! Works out the mounts that a service really has: it resolves `volumes_from`, and the volumes whose `driver_opts`
//! describe a bind mount or a tmpfs.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProject, ComposeVolume, Located, MountSource, ServiceMount};

use crate::data_layout::normalized;

/// A service whose mounts a container gets.
pub(crate) struct MountOwner<'a> {
    pub name: &'a str,
    /// A `volumes_from` on the way to it has `ro`.
    pub is_read_only: bool,
}

/// The service itself, and then those from which it inherits, in order of precedence.
pub(crate) fn owners<'a>(project: &'a ComposeProject, name: &'a str) -> Vec<MountOwner<'a>> {
    let mut owners = Vec::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![MountOwner { name, is_read_only: false }];

    while let Some(owner) = pending.pop() {
        let Some(service) = project.services.get(owner.name) else { continue };
        if !seen.insert(owner.name) {
            continue;
        }

        for source in &service.volumes_from {
            let (other, mode) = source.value.split_once(':').unwrap_or((&source.value, ""));
            pending.push(MountOwner { name: other, is_read_only: owner.is_read_only || mode == "ro" });
        }
        owners.push(owner);
    }

    owners
}

/// A service's mounts, including the inherited ones, keyed by target. Each comes with the name of the service that
/// declares it.
pub(crate) fn mounts<'a>(
    project: &'a ComposeProject,
    name: &'a str,
) -> BTreeMap<&'a str, (&'a str, Located<ServiceMount>)> {
    let mut mounts = BTreeMap::new();

    for owner in owners(project, name) {
        for mount in &project.services[owner.name].mounts {
            if owner.name == name || !matches!(mount.value.source, MountSource::Tmpfs { .. }) {
                let mut inherited = mount.clone();
                inherited.value.read_only |= owner.is_read_only;
                if let Some(source) = source_behind_volume(project, &mount.value.source) {
                    inherited.value.source = source;
                }
                mounts.entry(mount.value.target.as_str()).or_insert((owner.name, inherited));
            }
        }
    }

    mounts
}

fn source_behind_volume(project: &ComposeProject, source: &MountSource) -> Option<MountSource> {
    let MountSource::Volume { name: Some(key), subpath, .. } = source else { return None };
    let mut source = source_of_options(project, key, project.volumes.get(key)?)?;

    if let (MountSource::Bind { path, .. }, Some(subpath)) = (&mut source, subpath) {
        *path = normalized(&path.join(subpath));
    }
    Some(source)
}

/// What Docker's `local` driver mounts for a volume's `driver_opts`, if a pod can do the same. Pods cannot share a
/// tmpfs.
pub(crate) fn source_of_options(project: &ComposeProject, key: &str, volume: &ComposeVolume) -> Option<MountSource> {
    if volume.external || volume.driver.as_ref().is_some_and(|driver| driver.value != "local") {
        return None;
    }

    let option = |name: &str| volume.driver_opts.get(name).map(|option| option.value.as_str());
    let flags: Vec<&str> = option("o").unwrap_or_default().split(',').filter(|flag| !flag.is_empty()).collect();
    let is_bind = |flag: &&str| ["bind", "rbind"].contains(flag);

    if flags.iter().any(is_bind) && flags.iter().all(|flag| is_bind(flag) || *flag == "rw") {
        let device = option("device").filter(|device| device.starts_with(['/', '.']))?;
        let path = normalized(&project.directory.join(device));
        return Some(MountSource::Bind { path, is_relative: !device.starts_with('/'), create_host_path: true });
    }

    let is_of_volume = |mount: &&Located<ServiceMount>| matches!(&mount.value.source, MountSource::Volume { name: Some(name), .. } if name == key);
    let users = project.services.values().flat_map(|service| &service.mounts).filter(is_of_volume).count();
    let options = flags.into_iter().map(str::to_owned).collect();
    (option("type") == Some("tmpfs") && users <= 1).then_some(MountSource::Tmpfs {
        size_bytes: None,
        mode: None,
        options,
    })
}
