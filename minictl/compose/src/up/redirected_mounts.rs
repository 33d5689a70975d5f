//! Keeps `up` from turning the restored copy of a host path back into that path. A test restore mounts such a copy from
//! a PVC, with a `subPath`. `up` would replace the PVC and keep the `subPath`, and so write into the original's data.

use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_proto::templates;
use minipod_proto::v1::{Object, Pod};

use super::super::changes::find_by_kind_and_name;

/// `accepted` has the planned objects as they would be stored.
pub fn check<'a>(planned: impl Iterator<Item = &'a Object>, accepted: &[Object]) -> Result<(), CliError> {
    for workload in planned {
        let result = find_by_kind_and_name(accepted, workload).and_then(templates::pod_of);
        let Some((wanted, result)) = templates::pod_of(workload).zip(result) else { continue };

        if let Some(path) = redirected_path(&wanted, &result) {
            let name = &workload.meta().name;
            let message = format!("service {name} has a copy of {path}, as after a test restore, and would lose it");
            let hint = "to mount the path itself, make sure that no other project uses it, and run `down` first";
            return Err(CliError::failed(text::line(&message), hint));
        }
    }

    Ok(())
}

/// A host path that `result` mounts with a `subPath`, unlike `wanted`.
fn redirected_path<'a>(wanted: &'a Pod, result: &Pod) -> Option<&'a str> {
    for container in wanted.spec().all_containers() {
        let Some(stored) = result.spec().container(&container.name) else { continue };

        for mount in &container.volume_mounts {
            let is_redirected = stored
                .volume_mounts
                .iter()
                .any(|other| other.mount_path == mount.mount_path && other.sub_path != mount.sub_path);
            let volume = wanted.spec().volumes.iter().find(|volume| volume.name == mount.name);

            if is_redirected && let Some(source) = volume.and_then(|volume| volume.host_path.as_ref()) {
                return Some(&source.path);
            }
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;
    use serde_json::json;

    use super::*;

    fn deployment(sub_path: &str) -> Object {
        let mount = json!({"name": "media", "mountPath": "/media", "subPath": sub_path});
        let pod = json!({
            "containers": [{"name": "web", "volumeMounts": [mount]}],
            "volumes": [{"name": "media", "hostPath": {"path": "/srv/media"}}],
        });
        let json = json!({"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": {"spec": pod}}});

        Object::from_json(Kind::Deployment, json).expect("a Deployment")
    }

    #[test]
    fn a_host_path_gets_no_sub_path_that_the_files_lack() {
        let planned = [deployment("")];
        check(planned.iter(), &planned).expect("the planned mount");

        let error = check(planned.iter(), &[deployment("srv/media")]).expect_err("a restored copy");
        assert!(error.to_string().contains("service web has a copy of /srv/media"), "{error}");
    }
}
