//! Gives the pods of a test restore a copy of their host paths. The PVC that stood for the paths is restored as an
//! ordinary one with the layout of their root, and each covered hostPath volume becomes a part of it. No I/O.

use std::path::Path;

use minipod_proto::Resource;
use minipod_proto::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodSpec, VolumeMount};
use minipod_volume_binding::host_claims::HostClaim;

/// `user` is the workload's key in a host claim. `saved` are the PVCs of the original namespace, whose records
/// the caller has checked.
pub fn use_copies(spec: &mut PodSpec, user: &str, saved: &[&PersistentVolumeClaim], changes: &mut Vec<String>) {
    let sources = spec.volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let referenced: Vec<String> = sources.map(|source| source.claim_name.clone()).collect();

    // Several nodes may have the same path.
    let mut host_claims: Vec<HostClaim> = saved.iter().filter_map(|claim| HostClaim::of(claim)).collect();
    host_claims.sort_by_key(|own| !own.users.contains_key(user));

    let named = saved.iter().copied().filter(|claim| referenced.iter().any(|name| name == claim.name()));
    for claim in named.chain(host_claims.iter().map(|own| &own.claim)) {
        let Ok(Some(paths)) = claim.host_paths() else { continue };
        let host_claim = HostClaim::of(claim);

        for volume in &mut spec.volumes {
            let local = volume.persistent_volume_claim.as_ref().zip(host_claim.as_ref());
            let local = local.and_then(|(source, own)| own.local_path(&source.claim_name)).map(str::to_owned);
            let covered = volume.host_path.take_if(|source| paths.covers(&source.path)).map(|source| source.path);
            let Some(path) = covered.or(local) else { continue };

            let claim_name = claim.name().to_owned();
            changes.push(format!("has the copy of {path} in PVC {claim_name}"));
            volume.persistent_volume_claim =
                Some(PersistentVolumeClaimVolumeSource { claim_name, ..Default::default() });

            let part = Path::new(&path).strip_prefix(&paths.root).unwrap_or(Path::new(""));
            let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
            for mount in containers.flat_map(|container| &mut container.volume_mounts) {
                if mount.name == volume.name {
                    prepend(&part.to_string_lossy(), mount);
                }
            }
        }
    }
}

fn prepend(part: &str, mount: &mut VolumeMount) {
    let own = if mount.sub_path_expr.is_empty() { &mut mount.sub_path } else { &mut mount.sub_path_expr };
    let names: Vec<&str> = [part, own.as_str()].into_iter().filter(|name| !name.is_empty()).collect();

    *own = names.join("/");
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;
    use minipod_proto::host_paths::HostPaths;

    use super::super::super::sanitize::tests::saved;
    use super::*;

    #[test]
    fn only_covered_host_paths_become_parts_of_the_claim() {
        let mut claim = saved(Kind::PersistentVolumeClaim, "", "spec: {}").as_claim().expect("a claim").clone();
        let paths = HostPaths { root: "/srv".into(), entries: vec!["data".into()] };
        claim.change_data(|data| data.host_paths = Some(paths)).expect("readable");
        let fields = "spec: {containers: [{name: c, image: i, volumeMounts: [{name: db, mountPath: /a}, {name: db, \
                      mountPath: /b, subPath: wal}, {name: other, mountPath: /c}]}], volumes: [{name: db, hostPath: \
                      {path: /srv/data/db}}, {name: other, hostPath: {path: /srv/other}}, {name: pin, \
                      persistentVolumeClaim: {claimName: a}}]}";
        let mut spec = saved(Kind::Pod, "", fields).as_pod().expect("a pod").spec().clone();

        use_copies(&mut spec, "Pod/a", &[&claim], &mut Vec::new());

        let parts = Vec::from_iter(spec.containers[0].volume_mounts.iter().map(|mount| mount.sub_path.as_str()));
        assert_eq!(parts, ["data/db", "data/db/wal", ""]);
        assert_eq!(Vec::from_iter(spec.volumes.iter().map(|volume| volume.host_path.is_some())), [false, true, false]);
        assert_eq!(spec.volumes[0].persistent_volume_claim, spec.volumes[2].persistent_volume_claim);
    }
}
