//! Tests naming and version lookup for cluster images: images from `minictl image load`, replicated across nodes.

use minipod_proto::{Kind, v1::ClusterImageChanges};

use crate::{ImageRow, ImageTable, ImageVersion, object_name};

fn digest(letter: char) -> String {
    format!("sha256:{}", letter.to_string().repeat(64))
}

#[test]
fn each_image_has_one_valid_object_name() {
    assert_eq!(object_name("docker.io/library/web:latest"), object_name("web"));
    assert!(object_name("shop/web:1").starts_with("shop-web-1-"));
    let long = format!("{}:1", "a".repeat(255));
    let images = ["a/b:c", "a-b:c", "a/b:C", "[::1]:5000/a:_", "ä", "", &long, &long.replace(":1", ":2")];
    let names = std::collections::BTreeSet::from(images.map(object_name));
    assert_eq!(names.len(), images.len());
    for name in names {
        assert_eq!(Kind::ClusterImage.check_name(&name), Ok(()), "{name}");
    }
}

#[test]
fn a_reference_finds_the_version_for_the_node() {
    let version = |id, architecture: &str, load, current| ImageVersion {
        id: digest(id),
        architecture: architecture.into(),
        manifests: Vec::from_iter((id == 'a').then(|| digest('f'))),
        load,
        current,
        ..ImageVersion::default()
    };
    let versions =
        vec![version('a', "amd64", 1, false), version('b', "arm64", 1, true), version('c', "amd64", 2, true)];
    let row = ImageRow { image: "docker.io/library/web:latest".into(), versions };
    let mut table = ImageTable::default();
    table.apply(&ClusterImageChanges { rows: [("web".into(), row.encode())].into(), ..Default::default() });

    for (name, pin, architecture, wanted) in [
        ("web", None, "amd64", Some('c')),
        ("library/web:latest", None, "arm64", Some('b')),
        ("web", None, "riscv64", Some('c')),
        ("web:1", None, "amd64", None),
        ("web@", Some('a'), "amd64", Some('a')),
        ("web:1@", Some('a'), "arm64", Some('b')),
        ("docker.io/library/web@", Some('f'), "amd64", Some('a')),
        ("", Some('c'), "amd64", Some('c')),
        ("web@", Some('d'), "amd64", None),
        ("other@", Some('a'), "amd64", None),
    ] {
        let reference = format!("{name}{}", pin.map(digest).unwrap_or_default());
        let found = table.find(&reference, architecture).map(|(_, version)| version.id.clone());
        assert_eq!(found, wanted.map(digest), "{reference} on {architecture}");
    }

    table.apply(&ClusterImageChanges { is_complete: true, ..Default::default() });
    assert_eq!(table, ImageTable::default());
}
