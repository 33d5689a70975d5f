//! Checks the volumes of a pod.

use super::{
    container::{exactly_one, field_ref, resource_ref},
    validator::{Validator, absolute, any_name, relative},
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

pub(super) fn all(validator: &mut Validator, spec: &PodSpec) {
    validator.each("volumes", &spec.volumes, |validator, one| volume(validator, one, spec));
    validator.unique("volumes", "name", spec.volumes.iter().map(|volume| volume.name.as_str()));
}

/// Checks the PVC names that ephemeral volumes derive from the pod's name.
pub(super) fn ephemeral_claims(validator: &mut Validator, pod: &Pod) {
    if pod.name().is_empty() || pod.spec().volumes.iter().all(|volume| volume.ephemeral.is_none()) {
        return;
    }

    validator.each("volumes", &pod.spec().volumes, |validator, volume| {
        let Some(claim) = claims::of_volume(pod, volume) else { return };
        if volume.ephemeral.is_none() {
            if claims::is_ephemeral(pod, &claim) {
                validator.invalid(
                    "persistentVolumeClaim.claimName",
                    &claim,
                    "want no PVC of the pod's ephemeral volumes",
                );
            }
        } else if let Err(wanted) = dns_subdomain(&claim) {
            validator.invalid("name", &volume.name, format!("gives the PVC the name {claim:?}: {wanted}"));
        }
    });
}

/// Checks the block devices of a container.
pub(super) fn devices(validator: &mut Validator, container: &Container, spec: &PodSpec) {
    let devices = &container.volume_devices;
    validator.each("volumeDevices", devices, |validator, device| {
        match spec.volumes.iter().find(|volume| volume.name == device.name) {
            None => validator.not_found("name", &device.name, "want a volume of the pod"),
            Some(volume) if volume.persistent_volume_claim.is_none() && volume.ephemeral.is_none() => {
                validator.invalid("name", &device.name, "want a volume of the type persistentVolumeClaim or ephemeral");
            }
            Some(_) => {}
        }

        let path = &device.device_path;
        validator.check_format("devicePath", path, if path.starts_with('/') { absolute } else { relative });
        if container.volume_mounts.iter().any(|mount| mount.name == device.name) {
            validator.invalid("name", &device.name, "must not already exist in volumeMounts");
        }
        if container.volume_mounts.iter().any(|mount| mount.mount_path == *path) {
            validator.invalid("devicePath", path, "must not already exist as a path in volumeMounts");
        }
    });
    validator.unique("volumeDevices", "name", devices.iter().map(|device| device.name.as_str()));
    validator.unique("volumeDevices", "devicePath", devices.iter().map(|device| device.device_path.as_str()));
    if !devices.is_empty() && spec.has_own_users() {
        validator.forbidden("volumeDevices", "may not be set with hostUsers: false");
    }
}

fn volume(validator: &mut Validator, volume: &Volume, spec: &PodSpec) {
    validator.check_format("name", &volume.name, dns_label);
    let kinds = volume.source_types();

    // A volume without a type is an emptyDir.
    if kinds.iter().any(|(_, set)| *set) {
        exactly_one(validator, &kinds);
    }

    if let Some(source) = &volume.empty_dir {
        // An unsupported medium is reported later, by the node.
        match source.size_limit.parse::<Quantity>() {
            Ok(limit) if limit.sign() < 0 => {
                validator.invalid("emptyDir.sizeLimit", &source.size_limit, "want 0 or more")
            }
            Err(error) if !source.size_limit.is_empty() => validator.report("emptyDir.sizeLimit", error.to_string()),
            _ => {}
        }
    }

    if let Some(source) = &volume.host_path {
        validator.check_format("hostPath.path", &source.path, absolute);
        let types = ["DirectoryOrCreate", "Directory", "FileOrCreate", "File", "Socket", "CharDevice", "BlockDevice"];
        validator.word("hostPath.type", &source.r#type, &types);
    }

    if let Some(source) = &volume.secret {
        validator.check_format("secret.secretName", &source.secret_name, any_name);
        validator.within("secret", |validator| files(validator, &source.items, source.default_mode));
    }
    if let Some(source) = &volume.config_map {
        validator.check_format("configMap.name", &source.name, any_name);
        validator.within("configMap", |validator| files(validator, &source.items, source.default_mode));
    }

    validator.if_set("downwardAPI", volume.downward_api.as_ref(), |validator, source| {
        mode(validator, "defaultMode", source.default_mode);
        validator.each("items", &source.items, |validator, item| downward(validator, item, spec));
    });
    validator.if_set("projected", volume.projected.as_ref(), |validator, source| projected(validator, source, spec));

    if let Some(source) = &volume.csi {
        validator.check_format("csi.driver", &source.driver.to_ascii_lowercase(), dns_subdomain);
        if let Some(secret) = &source.node_publish_secret_ref {
            validator.check_format("csi.nodePublishSecretRef.name", &secret.name, dns_subdomain);
        }
    }

    if let Some(source) = &volume.nfs {
        if source.server.is_empty() {
            validator.missing("nfs.server", "want the name or the address of the server");
        }
        if source.path.is_empty() {
            validator.missing("nfs.path", "want the path that the server exports");
        } else if !source.path.starts_with('/') {
            validator.invalid("nfs.path", &source.path, "must be an absolute path");
        }
    }

    if let Some(source) = &volume.ephemeral {
        validator.within("ephemeral.volumeClaimTemplate", |validator| match &source.volume_claim_template {
            Some(template) => super::claim::template(validator, template),
            None => validator.missing("", "want the spec of a PVC"),
        });
    }

    if let Some(source) = &volume.image {
        if source.reference.is_empty() {
            validator.missing("image.reference", "want an image");
        }
        validator.word("image.pullPolicy", &source.pull_policy, &["Always", "IfNotPresent", "Never"]);
    }

    if let Some(source) = &volume.persistent_volume_claim {
        validator.check_format("persistentVolumeClaim.claimName", &source.claim_name, dns_subdomain);
    }
}

fn mode(validator: &mut Validator, field: &str, mode: Option<i32>) {
    if let Some(mode) = mode
        && !(0..=0o777).contains(&mode)
    {
        // The user may have written 644 instead of 0644. Without the leading 0, the number is decimal.
        let meant = i32::from_str_radix(&mode.to_string(), 8).ok().filter(|meant| (0..=0o777).contains(meant));
        let hint = meant.map(|meant| format!(", did you mean 0{mode}, which is {meant}?")).unwrap_or_default();
        validator.invalid(field, mode, format!("want 0 to 511 (0777){hint}"));
    }
}

fn files(validator: &mut Validator, items: &[KeyToPath], default_mode: Option<i32>) {
    mode(validator, "defaultMode", default_mode);
    // If two items have the same path, the later one wins.
    keys(validator, items);
}

fn projected_keys(validator: &mut Validator, items: &[KeyToPath]) {
    keys(validator, items);
    validator.unique("items", "path", items.iter().map(|item| item.path.as_str()));
}

fn keys(validator: &mut Validator, items: &[KeyToPath]) {
    validator.each("items", items, |validator, item| {
        validator.check_format("key", &item.key, config_key);
        validator.check_format("path", &item.path, relative);
        mode(validator, "mode", item.mode);
    });
}

fn downward(validator: &mut Validator, item: &DownwardApiVolumeFile, spec: &PodSpec) {
    validator.check_format("path", &item.path, relative);
    mode(validator, "mode", item.mode);
    exactly_one(
        validator,
        &[("fieldRef", item.field_ref.is_some()), ("resourceFieldRef", item.resource_field_ref.is_some())],
    );
    validator.if_set("fieldRef", item.field_ref.as_ref(), |validator, field| field_ref(validator, field, &FILE_FIELDS));

    if let Some(field) = &item.resource_field_ref {
        if field.container_name.is_empty() {
            validator.missing("resourceFieldRef.containerName", "want the name of a container of the pod");
        }
        validator.within("resourceFieldRef", |validator| resource_ref(validator, field, spec));
    }
}

fn projected(validator: &mut Validator, source: &ProjectedVolumeSource, spec: &PodSpec) {
    mode(validator, "defaultMode", source.default_mode);
    validator.each("sources", &source.sources, |validator, one| {
        exactly_one(
            validator,
            &[
                ("secret", one.secret.is_some()),
                ("downwardAPI", one.downward_api.is_some()),
                ("configMap", one.config_map.is_some()),
                ("serviceAccountToken", one.service_account_token.is_some()),
            ],
        );

        if let Some(token) = &one.service_account_token {
            validator.check_format("serviceAccountToken.path", &token.path, relative);
            if let Some(seconds) = token.expiration_seconds.filter(|seconds| !LIFE_S.contains(seconds)) {
                let wanted = format!("want {} to {}", LIFE_S.start(), LIFE_S.end());
                validator.invalid("serviceAccountToken.expirationSeconds", seconds, wanted);
            }
        }

        if let Some(secret) = &one.secret {
            validator.check_format("secret.name", &secret.name, any_name);
            validator.within("secret", |validator| projected_keys(validator, &secret.items));
        }
        if let Some(map) = &one.config_map {
            validator.check_format("configMap.name", &map.name, any_name);
            validator.within("configMap", |validator| projected_keys(validator, &map.items));
        }

        validator.if_set("downwardAPI", one.downward_api.as_ref(), |validator, fields| {
            validator.each("items", &fields.items, |validator, item| downward(validator, item, spec));
        });
    });
}
