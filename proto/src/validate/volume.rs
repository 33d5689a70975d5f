//! Checks the volumes of a pod.

use super::{
    container::{exactly_one, field_ref, resource_ref},
    walk::{Walk, absolute, any_name, relative},
};
use crate::{
    Resource,
    accounts::LIFE_S,
    claims,
    names::{config_key, dns_label, dns_subdomain},
    quantity::Quantity,
    v1::{Container, DownwardApiVolumeFile, KeyToPath, Pod, PodSpec, ProjectedVolumeSource, Volume},
};

/// Fields of the pod that a file in a downward API volume can contain.
const FILE_FIELDS: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

pub(super) fn all(walk: &mut Walk, spec: &PodSpec) {
    walk.each("volumes", &spec.volumes, |walk, one| volume(walk, one, spec));
    walk.unique("volumes", "name", spec.volumes.iter().map(|volume| volume.name.as_str()));
}

/// Checks the names that the claims of ephemeral volumes get from the pod's name.
pub(super) fn ephemeral_claims(walk: &mut Walk, pod: &Pod) {
    if pod.name().is_empty() || pod.spec().volumes.iter().all(|volume| volume.ephemeral.is_none()) {
        return;
    }

    walk.each("volumes", &pod.spec().volumes, |walk, volume| {
        let Some(claim) = claims::of_volume(pod, volume) else { return };
        if volume.ephemeral.is_none() {
            if claims::is_ephemeral(pod, &claim) {
                walk.bad("persistentVolumeClaim.claimName", &claim, "want no claim of the pod's ephemeral volumes");
            }
        } else if let Err(wanted) = dns_subdomain(&claim) {
            walk.bad("name", &volume.name, format!("gives the claim the name {claim:?}: {wanted}"));
        }
    });
}

/// Checks the block devices of a container.
pub(super) fn devices(walk: &mut Walk, container: &Container, spec: &PodSpec) {
    let devices = &container.volume_devices;
    walk.each("volumeDevices", devices, |walk, device| {
        match spec.volumes.iter().find(|volume| volume.name == device.name) {
            None => walk.not_found("name", &device.name, "want a volume of the pod"),
            Some(volume) if volume.persistent_volume_claim.is_none() && volume.ephemeral.is_none() => {
                walk.bad("name", &device.name, "want a volume of the type persistentVolumeClaim or ephemeral");
            }
            Some(_) => {}
        }

        let path = &device.device_path;
        walk.form("devicePath", path, if path.starts_with('/') { absolute } else { relative });
        if container.volume_mounts.iter().any(|mount| mount.name == device.name) {
            walk.bad("name", &device.name, "must not already exist in volumeMounts");
        }
        if container.volume_mounts.iter().any(|mount| mount.mount_path == *path) {
            walk.bad("devicePath", path, "must not already exist as a path in volumeMounts");
        }
    });
    walk.unique("volumeDevices", "name", devices.iter().map(|device| device.name.as_str()));
    walk.unique("volumeDevices", "devicePath", devices.iter().map(|device| device.device_path.as_str()));
    if !devices.is_empty() && spec.has_own_users() {
        walk.forbidden("volumeDevices", "may not be set with hostUsers: false");
    }
}

fn volume(walk: &mut Walk, volume: &Volume, spec: &PodSpec) {
    walk.form("name", &volume.name, dns_label);
    let kinds = volume.source_types();

    // A volume without a type is an emptyDir.
    if kinds.iter().any(|(_, set)| *set) {
        exactly_one(walk, &kinds);
    }

    if let Some(source) = &volume.empty_dir {
        // The node reports a medium that it lacks.
        match source.size_limit.parse::<Quantity>() {
            Ok(limit) if limit.sign() < 0 => walk.bad("emptyDir.sizeLimit", &source.size_limit, "want 0 or more"),
            Err(error) if !source.size_limit.is_empty() => walk.wrong("emptyDir.sizeLimit", error.to_string()),
            _ => {}
        }
    }

    if let Some(source) = &volume.host_path {
        walk.form("hostPath.path", &source.path, absolute);
        let types = ["DirectoryOrCreate", "Directory", "FileOrCreate", "File", "Socket", "CharDevice", "BlockDevice"];
        walk.word("hostPath.type", &source.r#type, &types);
    }

    if let Some(source) = &volume.secret {
        walk.form("secret.secretName", &source.secret_name, any_name);
        walk.within("secret", |walk| files(walk, &source.items, source.default_mode));
    }
    if let Some(source) = &volume.config_map {
        walk.form("configMap.name", &source.name, any_name);
        walk.within("configMap", |walk| files(walk, &source.items, source.default_mode));
    }

    walk.given("downwardAPI", volume.downward_api.as_ref(), |walk, source| {
        mode(walk, "defaultMode", source.default_mode);
        walk.each("items", &source.items, |walk, item| downward(walk, item, spec));
    });
    walk.given("projected", volume.projected.as_ref(), |walk, source| projected(walk, source, spec));

    if let Some(source) = &volume.csi {
        walk.form("csi.driver", &source.driver.to_ascii_lowercase(), dns_subdomain);
        if let Some(secret) = &source.node_publish_secret_ref {
            walk.form("csi.nodePublishSecretRef.name", &secret.name, dns_subdomain);
        }
    }

    if let Some(source) = &volume.nfs {
        if source.server.is_empty() {
            walk.missing("nfs.server", "want the name or the address of the server");
        }
        if source.path.is_empty() {
            walk.missing("nfs.path", "want the path that the server exports");
        } else if !source.path.starts_with('/') {
            walk.bad("nfs.path", &source.path, "must be an absolute path");
        }
    }

    if let Some(source) = &volume.ephemeral {
        walk.within("ephemeral.volumeClaimTemplate", |walk| match &source.volume_claim_template {
            Some(template) => super::claim::template(walk, template),
            None => walk.missing("", "want the spec of a claim"),
        });
    }

    if let Some(source) = &volume.image {
        if source.reference.is_empty() {
            walk.missing("image.reference", "want an image");
        }
        walk.word("image.pullPolicy", &source.pull_policy, &["Always", "IfNotPresent", "Never"]);
    }

    if let Some(source) = &volume.persistent_volume_claim {
        walk.form("persistentVolumeClaim.claimName", &source.claim_name, dns_subdomain);
    }
}

fn mode(walk: &mut Walk, field: &str, mode: Option<i32>) {
    if let Some(mode) = mode
        && !(0..=0o777).contains(&mode)
    {
        // The user may have written 644 instead of 0644. Without the leading 0, the number is decimal.
        let meant = i32::from_str_radix(&mode.to_string(), 8).ok().filter(|meant| (0..=0o777).contains(meant));
        let hint = meant.map(|meant| format!(", did you mean 0{mode}, which is {meant}?")).unwrap_or_default();
        walk.bad(field, mode, format!("want 0 to 511 (0777){hint}"));
    }
}

fn files(walk: &mut Walk, items: &[KeyToPath], default_mode: Option<i32>) {
    mode(walk, "defaultMode", default_mode);
    // Of two items with the same path, the later one counts.
    keys(walk, items);
}

fn projected_keys(walk: &mut Walk, items: &[KeyToPath]) {
    keys(walk, items);
    walk.unique("items", "path", items.iter().map(|item| item.path.as_str()));
}

fn keys(walk: &mut Walk, items: &[KeyToPath]) {
    walk.each("items", items, |walk, item| {
        walk.form("key", &item.key, config_key);
        walk.form("path", &item.path, relative);
        mode(walk, "mode", item.mode);
    });
}

fn downward(walk: &mut Walk, item: &DownwardApiVolumeFile, spec: &PodSpec) {
    walk.form("path", &item.path, relative);
    mode(walk, "mode", item.mode);
    exactly_one(
        walk,
        &[("fieldRef", item.field_ref.is_some()), ("resourceFieldRef", item.resource_field_ref.is_some())],
    );
    walk.given("fieldRef", item.field_ref.as_ref(), |walk, field| field_ref(walk, field, &FILE_FIELDS));

    if let Some(field) = &item.resource_field_ref {
        if field.container_name.is_empty() {
            walk.missing("resourceFieldRef.containerName", "want the name of a container of the pod");
        }
        walk.within("resourceFieldRef", |walk| resource_ref(walk, field, spec));
    }
}

fn projected(walk: &mut Walk, source: &ProjectedVolumeSource, spec: &PodSpec) {
    mode(walk, "defaultMode", source.default_mode);
    walk.each("sources", &source.sources, |walk, one| {
        exactly_one(
            walk,
            &[
                ("secret", one.secret.is_some()),
                ("downwardAPI", one.downward_api.is_some()),
                ("configMap", one.config_map.is_some()),
                ("serviceAccountToken", one.service_account_token.is_some()),
            ],
        );

        if let Some(token) = &one.service_account_token {
            walk.form("serviceAccountToken.path", &token.path, relative);
            if let Some(seconds) = token.expiration_seconds.filter(|seconds| !LIFE_S.contains(seconds)) {
                let wanted = format!("want {} to {}", LIFE_S.start(), LIFE_S.end());
                walk.bad("serviceAccountToken.expirationSeconds", seconds, wanted);
            }
        }

        if let Some(secret) = &one.secret {
            walk.form("secret.name", &secret.name, any_name);
            walk.within("secret", |walk| projected_keys(walk, &secret.items));
        }
        if let Some(map) = &one.config_map {
            walk.form("configMap.name", &map.name, any_name);
            walk.within("configMap", |walk| projected_keys(walk, &map.items));
        }

        walk.given("downwardAPI", one.downward_api.as_ref(), |walk, fields| {
            walk.each("items", &fields.items, |walk, item| downward(walk, item, spec));
        });
    });
}
