//! Runs the Debian package's purge script on a temporary directory, in a mount namespace of its own.

use std::fs;
use std::process::Command;

const POSTRM: &str = include_str!("../../deploy/package/postrm");

/// The script with its paths moved below `root`.
fn script_below(root: &str) -> String {
    let mut script = POSTRM.to_owned();
    for top in ["/var/", "/etc/", "/run/", "/usr/", "/opt/"] {
        script = script.replace(top, &format!("@ROOT@{top}"));
    }

    // A path that is added to the script later must not reach the machine that runs this test.
    for path in script.split_whitespace().map(|word| word.trim_matches(['"', '\'', ';'])) {
        assert!(!path.starts_with('/') || path == "/proc/mounts", "redirect {path} too");
    }
    script.replace("@ROOT@", root)
}

#[test]
fn a_purge_preserves_mounts_similar_directories_and_a_kubelet() {
    purge_beside("var/lib/minipod-saved/b");
}

#[test]
fn a_purge_preserves_volumes() {
    for volume in ["shop_db_u1/a", ".deleted-shop_db_u1/a", ".disks/u1.img"] {
        purge_beside(&format!("var/lib/minipod/claims/{volume}"));
    }
    purge_beside("var/lib/minipod-local/1/n0/claims/shop_db_u1/a");
}

/// Checks that a purge deletes minipod's own files, but neither foreign ones nor `kept`.
fn purge_beside(kept: &str) {
    let root = tempfile::tempdir().expect("a directory");
    let own = ["var/lib/minipod/logs/a", "var/lib/minipod/my disks/.hidden", "etc/minipod/options"];
    let foreign =
        ["backups/a", "var/lib/minipod-saved/a", "var/lib/kubelet/config.yaml", "var/lib/kubelet/pods/a", kept];
    for name in own.iter().chain(&foreign) {
        let file = root.path().join(name);
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(file, "data").expect("a file");
    }
    fs::write(root.path().join("postrm"), script_below(root.path().to_str().expect("UTF-8"))).expect("a file");

    let purge = r#"mkdir "$0" && mount --bind backups "$0" && sh postrm purge"#;
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", purge, "var/lib/minipod/my disks/nas"])
        .current_dir(root.path())
        .output()
        .expect("unshare starts");

    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && messages.contains("my disks/nas stays"), "{messages}");
    assert_eq!(own.map(|name| root.path().join(name).exists()), [false; 3]);
    assert_eq!(foreign.map(|name| root.path().join(name).exists()), [true; 5]);
}
