//! A known value that tests put ("plant") into Secrets. If a search then finds it in a file or log, a Secret was
//! written there without encryption.

use std::fs;
use std::path::Path;

use minipod_proto::base64;

/// The planted value. It must stay the same, because the recorded datastore in `testdata/0.1.0` contains it.
pub const VALUE: &str = "Planted-value-4f9c2e71b0";

/// The manifest of a Secret with the value. `minictl apply` puts a second copy into an annotation.
pub fn secret(name: &str) -> String {
    format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\ndata: {{password: {}}}\n", encoded())
}

/// The manifest of a pod on `node` that mounts the Secret named `source` at /secret and the ConfigMap of that name at
/// /map. Both volumes are optional: the node's agent empties such a volume if it believes that the object is missing,
/// so a test can see this mistake.
pub fn pod(name: &str, node: &str, source: &str) -> String {
    format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  terminationGracePeriodSeconds: 1
  volumes:
    - {{name: secret, secret: {{secretName: {source}, optional: true}}}}
    - {{name: map, configMap: {{name: {source}, optional: true}}}}
  containers:
    - name: main
      image: minipod.local/busybox
      imagePullPolicy: IfNotPresent
      command: [sleep, '3600']
      volumeMounts: [{{name: secret, mountPath: /secret}}, {{name: map, mountPath: /map}}]
"
    )
}

/// The value in base64.
pub fn encoded() -> String {
    base64::encode(VALUE.as_bytes())
}

/// Whether a string contains the value, either verbatim or in base64.
pub fn is_in(text: &str) -> bool {
    text.contains(VALUE) || text.contains(&encoded())
}

/// The files at or below a path that contain the value.
pub fn search(path: &Path) -> Vec<String> {
    let mut grep = std::process::Command::new("grep");
    let found =
        grep.args(["-rlF", "-e", VALUE, "-e", &encoded()]).arg(path).env("LC_ALL", "C").output().expect("grep runs");
    // A running server may rename or delete a snapshot during the search.
    let errors = String::from_utf8_lossy(&found.stderr);
    let is_renamed = !errors.is_empty()
        && errors.lines().all(|line| line.contains("/snapshots/") && line.ends_with("No such file or directory"));
    assert!(matches!(found.status.code(), Some(0 | 1)) || is_renamed, "{found:?}");
    String::from_utf8_lossy(&found.stdout).lines().map(str::to_owned).collect()
}

/// The number of files with the value, apart from the automatic datastore snapshots, whose content depends on their
/// timing.
pub fn count_outside_snapshots(path: &Path) -> usize {
    search(path).iter().filter(|file| !file.contains("/snapshots/")).count()
}

/// Calls `run` with the arguments with which minictl applies a manifest. The file is gone afterwards.
pub fn apply<T>(manifest: &str, run: impl FnOnce(&[&str]) -> T) -> T {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, manifest).expect("written");
    run(&["apply", "-f", &file.path().to_string_lossy()])
}
