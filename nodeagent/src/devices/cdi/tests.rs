//! Tests of resolving devices from Container Device Interface (CDI) specs.

use super::*;

/// A spec of the kind `a.com/b`, whose device `x` has these edits.
fn spec(edits: &str) -> String {
    format!(
        "cdiVersion: 0.7.0\nkind: a.com/b\ncontainerEdits: {{env: [ALL=1]}}\ndevices:\n\
         - {{name: x, containerEdits: {{{edits}}}}}\n- {{name: z, containerEdits: {{env: [Z=1]}}}}"
    )
}

fn resolved(files: &[(&str, &str)], names: &str) -> Result<DeviceEdits, String> {
    let top = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        let path = top.path().join(name);
        fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(path, content)).expect("a file");
    }
    let names: Vec<String> = names.split(' ').map(|name| format!("a.com/b={name}")).collect();
    let mut edits = DeviceEdits::default();
    resolve(&["etc", "run"].map(|dir| top.path().join(dir)), &names, &mut edits).map(|()| edits)
}

#[test]
fn each_edit_counts_once_and_the_later_directory_wins() {
    let yaml = spec("env: [X=etc]");
    let json = r#"{"cdiVersion":"0.3.0","kind":"a.com/b","devices":[{"name":"x","containerEdits":{"env":["X=run"]}}]}"#;
    let env = |files: &[(&str, &str)], names| resolved(files, names).map(|edits| edits.env.join(" "));
    assert_eq!(env(&[("etc/a.yaml", &yaml), ("etc/bad.json", "{")], "x z x").expect("found"), "ALL=1 X=etc Z=1");
    assert_eq!(env(&[("etc/a.yaml", &yaml), ("run/a.json", json)], "x").expect("found"), "X=run");
    assert!(env(&[("etc/a.yaml", &yaml), ("etc/a.json", json)], "x").expect_err("twice").ends_with("remove one"));
    let missing = env(&[("etc/a.old", &yaml), ("etc/bad.json", "{")], "x").expect_err("missing");
    assert!(missing.contains("no spec in") && missing.contains("bad.json is unusable"), "{missing}");
}

#[test]
fn unsupported_cdi_edits_are_errors() {
    for (edits, wanted) in [
        ("intelRdt: {closID: a}", "containerEdits has \"intelRdt\""),
        ("env: [A]", "env \"A\""),
        ("deviceNodes: [{path: dev/a}]", "deviceNodes.path \"dev/a\""),
        ("deviceNodes: [{path: /a, type: p}]", "deviceNodes.type \"p\""),
        ("deviceNodes: [{path: /a, permissions: x}]", "deviceNodes.permissions \"x\""),
        ("deviceNodes: [{path: /a, permission: r}]", "unknown field `permission`"),
        ("mounts: [{containerPath: /a}]", "mounts.hostPath \"\""),
        ("mounts: [{containerPath: /a, type: nfs}]", "mounts.type \"nfs\""),
        ("mounts: [{containerPath: /a, hostPath: /a, options: [rshared]}]", "mounts.options has \"rshared\""),
        ("hooks: [{hookName: poststop, path: /a}]", "hooks.hookName \"poststop\""),
    ] {
        let error = resolved(&[("etc/a.yaml", &spec(edits))], "x").expect_err(edits);
        assert!(error.contains(wanted) && error.contains("a.yaml"), "{error}");
    }
}
