//! A value that tests put into Secrets, and then search for.

use std::fs;
use std::path::Path;

use minipod_proto::base64;

/// The value. The data in `testdata/0.1.0` has it too.
pub const VALUE: &str = "Planted-value-4f9c2e71b0";

/// The manifest of a Secret with the value. `minictl apply` puts a second copy into an annotation.
pub fn secret(name: &str) -> String {
    format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\ndata: {{password: {}}}\n", encoded())
}

/// The manifest of a pod on a node, with the Secret and the ConfigMap `source` in /secret and /map. They are optional,
/// because an agent empties such volumes when it takes their objects for missing.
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

/// Whether a text has the value, plain or in base64.
pub fn is_in(text: &str) -> bool {
    text.contains(VALUE) || text.contains(&encoded())
}

/// The files at or below a path that have the value.
pub fn search(path: &Path) -> Vec<String> {
    let mut grep = std::process::Command::new("grep");
    let found =
        grep.args(["-rlF", "-e", VALUE, "-e", &encoded()]).arg(path).env("LC_ALL", "C").output().expect("grep runs");
    assert!(matches!(found.status.code(), Some(0 | 1)), "{found:?}");
    String::from_utf8_lossy(&found.stdout).lines().map(str::to_owned).collect()
}

/// Calls `run` with the arguments with which minictl applies a manifest. The file is gone afterwards.
pub fn apply<T>(manifest: &str, run: impl FnOnce(&[&str]) -> T) -> T {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, manifest).expect("written");
    run(&["apply", "-f", &file.path().to_string_lossy()])
}
