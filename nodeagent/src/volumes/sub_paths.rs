//! Detects mistyped `subPath` values. If a volume has no such file, the container gets an empty directory instead, as
//! in Kubernetes. The agent reports such a mistake as an event.

use std::path::Path;

use minipod_podshim::protocol::Mount;
use minipod_proto::v1::{Pod, Volume};

use super::projection::is_projection;
use super::publish::{contains, names};
use crate::paths::PodPaths;

/// Returns a message for each mounted `subPath` that its volume does not contain. The message lists the names that the
/// volume does contain. Checks only volumes with generated files (configMap, secret and so on), because containers fill
/// other volumes themselves.
#[must_use]
pub fn missing_sub_paths(pod: &Pod, paths: &PodPaths, mounts: &[Mount]) -> Vec<String> {
    let mut missing = Vec::new();
    for volume in pod.spec().ordinary_volumes().filter(|volume| is_projection(volume)) {
        let dir = paths.volume(&volume.name);
        let parts = mounts.iter().filter(|mount| !mount.sub_path.is_empty() && Path::new(&mount.source) == dir);
        missing.extend(
            parts.filter(|mount| !contains(&dir, &mount.sub_path)).map(|mount| describe(volume, mount, &names(&dir))),
        );
    }
    missing
}

fn describe(volume: &Volume, mount: &Mount, names: &[String]) -> String {
    let source = match (&volume.config_map, &volume.secret) {
        (Some(map), _) => format!(" (configmap {:?})", map.name),
        (_, Some(secret)) => format!(" (secret {:?})", secret.secret_name),
        _ => String::new(),
    };

    let has = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
    format!(
        "subPath {:?}: volume {:?}{source} has no such file, so an empty directory is mounted on {}; the volume has {has}",
        mount.sub_path, volume.name, mount.target
    )
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ConfigMapVolumeSource, EmptyDirVolumeSource, PodSpec};

    use super::*;
    use crate::manifest::Uid;
    use crate::paths::Paths;
    use crate::volumes::publish::{File, Files, Owner, publish};

    #[test]
    fn a_missing_sub_path_is_reported_with_the_existing_names() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(&dir.path().join("run"), &dir.path().join("data")).pod(&Uid("u".to_owned()));
        let map = ConfigMapVolumeSource { name: "greeting".into(), ..ConfigMapVolumeSource::default() };
        let words = Volume { name: "words".into(), config_map: Some(map), ..Volume::default() };
        let empty = Some(EmptyDirVolumeSource::default());
        let own = Volume { name: "own".into(), empty_dir: empty, ..Volume::default() };
        let pod = Pod { spec: Some(PodSpec { volumes: vec![words, own], ..PodSpec::default() }), ..Pod::default() };
        let volume = paths.volume("words");
        std::fs::create_dir_all(&volume).expect("a volume");

        let file = File { bytes: b"word=old".to_vec(), mode: 0o644 };
        let mut files = Files::from([("hello.ini".to_owned(), file.clone()), ("a/b".to_owned(), file.clone())]);
        publish(&volume, &files, Owner::default()).expect("published");

        // Starting a container has created this directory for a missing `subPath`.
        std::fs::create_dir_all(volume.join("made/below")).expect("a directory");
        let missing = |name: &str, sub_path: &str| {
            let source = paths.volume(name).to_string_lossy().into_owned();
            let sub_path = sub_path.to_owned();
            let mount = Mount { source, sub_path, target: "/etc/hello.ini".into(), ..Mount::default() };
            missing_sub_paths(&pod, &paths, &[mount]).pop()
        };
        for good in ["hello.ini", "a", "a/b", "./hello.ini", ""] {
            assert_eq!(missing("words", good), None, "{good}");
        }
        for bad in ["helo.ini", "a/c", "made", "made/below"] {
            assert!(missing("words", bad).is_some(), "{bad}");
        }

        assert_eq!(missing("own", "helo.ini"), None);
        let want = "subPath \"helo.ini\": volume \"words\" (configmap \"greeting\") has no such file, so an empty directory is \
                    mounted on /etc/hello.ini; the volume has a, hello.ini";
        assert_eq!(missing("words", "helo.ini").as_deref(), Some(want));

        // A file that was added later is found at the next start.
        files.insert("made".to_owned(), file);
        publish(&volume, &files, Owner::default()).expect("published");
        assert_eq!(missing("words", "made"), None);
    }
}
