//! Tests that `minictl upgrade` explains a wrong argument.

use std::fs;

use crate::support::*;

#[tokio::test]
async fn each_mistake_is_named_before_anything_changes() {
    let fake = fake().await;
    let dir = tempfile::tempdir().expect("a directory");
    let folder = dir.path().to_str().expect("a path");
    let refusal = async |words: &str| {
        let line = format!("upgrade {words}").replace("FOLDER", folder);
        let ran = minictl(&fake, &Vec::from_iter(line.split(' '))).await;
        assert_ne!(ran.code, Some(0), "{line}");
        ran.stderr
    };

    for (words, expected) in [
        ("rollback", "undo (to roll back)"),
        ("--dry-run finish", "put it first"),
        ("FOLDER --timeout=0s", "want at least 1s"),
        ("FOLDER", "has no SHA256SUMS"),
    ] {
        let error = refusal(words).await;
        assert!(error.contains(expected), "{words}: {error}");
    }

    for (file, content, words, expected) in [
        ("SHA256SUMS", "<html>", "FOLDER", "line 1"),
        ("SHA256SUMS", "# version 0.2.0\n# levels 1 1\n", "FOLDER", "only signed releases"),
        ("minipod.tar.gz", "", "FOLDER/minipod.tar.gz", "only signed releases"),
        ("SHA256SUMS.sig", "", "FOLDER", "the cluster's level"),
    ] {
        fs::write(dir.path().join(file), content).expect("written");
        let error = refusal(words).await;
        assert!(error.contains(expected), "{file}: {error}");
    }
}
