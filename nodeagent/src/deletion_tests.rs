//! Tests that when the agent deletes user data, it leaves similar-looking files alone.

use std::fs;
use std::path::{Path, PathBuf};

use minipod_proto::v1::ClaimRemoveRequest;

use crate::kubelet_dirs::{KubeletDirs, View};
use crate::manifest::Uid;
use crate::paths::Paths;
use crate::pod::recover::pod_log_dirs;
use crate::reset::{remove_data_dir, remove_run_dir};
use crate::volumes::claims;
use crate::volumes::removal::remove_pod_data;

const NONE: [&str; 0] = [];

fn create_files(dir: &Path, names: &[&str]) {
    for name in names {
        let file = dir.join(name);
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(file, "data").expect("a file");
    }
}

fn surviving<'a>(dir: &Path, names: &[&'a str]) -> Vec<&'a str> {
    names.iter().copied().filter(|name| dir.join(name).exists()).collect()
}

#[test]
fn pvc_removal_preserves_other_uids_names_and_namespaces() {
    let dir = tempfile::tempdir().expect("a directory");
    let paths = Paths::new(dir.path(), dir.path());
    let own = ["shop_db_u1/file", ".disks/u1.img", ".disks/2.u1.img"];
    let similar = ["shop_db_u11/file", "shop_db-2_u2/file", "shop2_db_u3/file", ".disks/u11.img", ".disks/2.uu1.img"];
    create_files(&paths.claims(), &own);
    create_files(&paths.claims(), &similar);

    let request = ClaimRemoveRequest {
        namespace: "shop".into(),
        name: "db".into(),
        uid: "u1".into(),
        ..ClaimRemoveRequest::default()
    };
    claims::remove(&paths, &request).expect("removed");

    assert_eq!(surviving(&paths.claims(), &own), NONE);
    assert_eq!(surviving(&paths.claims(), &similar), similar);
}

#[test]
fn pod_removal_preserves_its_pvc_and_a_similar_uid() {
    let dir = tempfile::tempdir().expect("a directory");
    let paths = Paths::new(dir.path(), dir.path());
    let files = ["pods/u1/volumes/cache/file", "pods/u11/volumes/cache/file", "claims/shop_db_u1/file"];
    create_files(dir.path(), &files);

    let pod = paths.pod(&Uid("u1".into()));
    claims::replace_link(&pod.volume("db"), &paths.claims().join("shop_db_u1")).expect("linked");
    remove_pod_data(&pod).expect("removed");

    assert_eq!(surviving(dir.path(), &files), files[1..]);
}

#[test]
fn third_party_logs_are_not_mistaken_for_pod_logs() {
    let dir = tempfile::tempdir().expect("a directory");
    let paths = Paths::new(dir.path(), dir.path());
    create_files(&paths.logs(), &["shop_web_u1/app/0.log", "nginx/access.log", "old_nginx/a.log", "ssl_access_log"]);
    create_files(&paths.logs(), &["shop_web_u1/.pod", "shop_web_u1/app/0.log.1"]);
    create_files(&paths.logs(), &["old_nginx_logs/access.log", "web_logs_2026/shop/2026-01-01.log"]);

    let expected: [(Uid, PathBuf); 1] = [(Uid("u1".into()), paths.logs().join("shop_web_u1"))];
    assert_eq!(pod_log_dirs(&paths, |_| true), expected);
}

#[test]
fn a_reset_deletes_volumes_only_on_request() {
    for volume in ["claims/shop_db_u1/file", "claims/.deleted-shop_db_u1/file", "claims/.disks/u1.img"] {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(&dir.path().join("run"), dir.path());
        let files = [volume, "starts", "node.conf"];
        create_files(dir.path(), &files);

        for (deletes_volumes, expected) in [(false, &files[..1]), (true, &[])] {
            remove_data_dir(&KubeletDirs::choose(View::Own, &paths), &paths, deletes_volumes).expect("reset");
            assert_eq!(surviving(dir.path(), &files), expected);
        }
    }
}

#[test]
fn a_reset_preserves_a_directory_that_no_agent_has_used() {
    let common_names = ["data/images/a.jpg", "data/logs/a.log", "data/var/lib/kubelet/pods/a", "run/sources/a.c"];
    let foreign = ["data/store/wal", "data/claims-saved/a", "run/other"];

    for traces_of_agent in
        [&[][..], &["run/agent.lock", "data/starts"], &["run/agent.lock", "data/pods/a", "data/claims/a"]]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let run_dir = dir.path().join("run");
        let paths = Paths::new(&run_dir, &dir.path().join("data"));
        let own = [traces_of_agent, &["data/node.conf"]].concat();
        for files in [&own[..], &common_names, &foreign] {
            create_files(dir.path(), files);
        }

        remove_run_dir(&run_dir, &paths).expect("reset");
        remove_data_dir(&KubeletDirs::choose(View::Own, &paths), &paths, false).expect("reset");

        let expected: &[&str] = if traces_of_agent.is_empty() { &common_names } else { &[] };
        assert_eq!(surviving(dir.path(), &common_names), expected, "{traces_of_agent:?}");
        assert_eq!(surviving(dir.path(), &foreign), foreign);
        assert_eq!(surviving(dir.path(), &own), NONE);
    }
}
