//! Tests of loading multi-architecture image archives.

use serde_json::json;
use tar::Builder;

use crate::ImageError;
use crate::record::architecture;
use crate::tests::{FILE, header, load, sha, store};

const NAME: &str = "minipod.local/x:1";

/// An OCI layout with an image named [`NAME`] for each architecture and variant. The index specifies the platform only
/// together with a variant. Each image's command is its variant.
pub(super) fn archive(platforms: &[(&str, &str)]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    let mut add = |name: Option<&str>, content: serde_json::Value| {
        let bytes = content.to_string().into_bytes();
        let mut header = header(FILE, "", "");
        header.set_size(bytes.len() as u64);
        let blob = format!("blobs/sha256/{}", sha(&bytes).hex());
        tar.append_data(&mut header, name.unwrap_or(&blob), bytes.as_slice()).expect("append");
        json!({"digest": sha(&bytes).as_str(), "size": bytes.len()})
    };

    let mut entries = Vec::new();
    for (architecture, variant) in platforms {
        let config = json!({"architecture": architecture, "os": "linux", "config": {"Cmd": [variant]}, "rootfs": {}});
        let config = add(None, config);
        let mut entry = add(None, json!({"config": config, "layers": []}));
        entry["annotations"] = json!({"org.opencontainers.image.ref.name": NAME});
        if !variant.is_empty() {
            entry["platform"] = json!({"architecture": architecture, "os": "linux", "variant": variant});
        }
        entries.push(entry);
    }

    add(Some("oci-layout"), json!({"imageLayoutVersion": "1.0.0"}));
    add(Some("index.json"), json!({"manifests": entries}));
    tar.into_inner().expect("a tar")
}

#[test]
fn an_image_for_another_platform_does_not_replace_a_native_one() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let own = archive(&[(architecture(), "")]);
    let foreign = archive(&[("riscv64", "")]);
    load(&store, dir.path(), &foreign, "").expect("the name is free");
    load(&store, dir.path(), &own, "").expect("the right image takes the name");
    let error = load(&store, dir.path(), &foreign, "").expect_err("the name is taken");
    assert!(matches!(error, ImageError::WouldNotRun { .. }) && error.to_string().contains("linux/riscv64"), "{error}");
    assert_eq!(store.get(NAME).expect("an image").platform_warning(), None);
}

#[test]
fn the_baseline_cpu_variant_wins_in_any_order() {
    let own = architecture();
    let baseline = if architecture() == "arm64" { "v8" } else { "v1" };
    for platforms in
        [[(own, baseline), (own, "v9"), ("riscv64", "v1")], [("riscv64", "v1"), (own, "v9"), (own, baseline)]]
    {
        let dir = tempfile::tempdir().expect("tempdir");
        let store = store(dir.path());
        assert_eq!(load(&store, dir.path(), &archive(&platforms), "").expect("load").len(), 1);
        assert_eq!(store.get(NAME).expect("an image").config.cmd, [baseline]);
    }
}

#[test]
fn the_error_for_an_index_without_a_matching_platform_lists_its_platforms() {
    let dir = tempfile::tempdir().expect("tempdir");
    let error = load(&store(dir.path()), dir.path(), &archive(&[("arm", "v7")]), "").expect_err("nothing fits");
    assert!(error.to_string().contains(r#"only for ["linux/arm/v7"]"#), "{error}");
}
