//! Restores a namespace after the cluster is lost, from only its backups and either the namespace's or the cluster's
//! backup password. These steps are part of a test in `backups.rs`.

use std::fs;
use std::process::Command;

use minipod_tests::cluster::text;

use super::repository::Destination;
use super::user::{User, assert_has, both};

const RESTORE: &str = "backup restore latest --from default -n shop";

/// Restores the deleted namespace `shop` with its own password, and checks that nothing changes the old backups. `node`
/// hosts the backup destination `default`.
pub fn restore_with_saved_password(user: &User, destination: &Destination, node: &str) {
    let printed = user.run("backup password");
    assert_has(&text(&printed.stderr), &["opens only", "backup password --from default --cluster"]);
    let of_shop = password_option(destination, "shop.txt", &text(&printed.stdout));
    let of_cluster = password_option(destination, "cluster.txt", &user.ok("backup password --cluster"));
    let wrong = password_option(destination, "wrong.txt", &"0".repeat(64));
    let files = checksums(destination);

    let path = destination.path().display().to_string();
    let fetch = format!("fetch {}", destination.beside("store.db").display());
    for password in [&of_shop, &of_cluster] {
        let advice =
            format!("--directory NODE:{path} {password} && minictl backup restore latest --from default -n shop");
        user.refused(&format!("backup {fetch} --directory {path} {password}"), &advice);
    }

    let define = format!("backup destination default --directory {node}:{path}");
    forget_destination(user);
    assert_has(&both(&user.run(&format!("{define} {of_cluster}"))), &["0 backups of the cluster", RESTORE]);

    // Simulate a first attempt at which the network share was not mounted.
    forget_destination(user);
    let unmounted = destination.beside("unmounted");
    fs::create_dir(&unmounted).expect("a directory");
    user.ok(&format!("backup destination default --directory {node}:{} {of_shop}", unmounted.display()));
    assert_has(&both(&user.run(&format!("{define} {of_shop}"))), &["read-only", RESTORE]);

    // The user may have copied only the namespace's directory.
    forget_destination(user);
    fs::rename(destination.path().join("cluster"), destination.beside("cluster")).expect("moved");
    user.refused(&format!("{define} {wrong}"), "the password is wrong");
    assert_has(&both(&user.run(&format!("{define} {of_shop}"))), &["read-only", RESTORE]);
    fs::rename(destination.beside("cluster"), destination.path().join("cluster")).expect("moved");

    user.refused(&format!("{define} {wrong}"), "the password is wrong");
    user.refused("backup restore latest --cluster", "backup restore latest --from default -n NAMESPACE");
    user.in_namespace("bank").refused("backup password", "lacks the password of namespace bank");
    let restored = user.ok("backup restore latest");
    assert!(!restored.contains(&format!("on node {node}")), "the data is beside its backups: {restored}");

    let listed = user.ok("backup list");
    let backup = listed.lines().last().and_then(|row| row.split(' ').next()).expect("a backup");
    for command in ["create", "create --cluster", "prune", &format!("delete {backup}")] {
        user.refused(&format!("backup {command}"), "is read-only");
    }

    let empty = destination.beside("empty");
    fs::create_dir(&empty).expect("a directory");
    user.ok(&format!("backup destination default --directory {node}:{}", empty.display()));
    user.ok("backup create");
    user.refused(&define, "the password is wrong");
    assert_eq!(checksums(destination), files);
}

fn password_option(destination: &Destination, name: &str, password: &str) -> String {
    let file = destination.beside(name);
    fs::write(&file, password).expect("written");
    format!("--password-file {}", file.display())
}

/// Afterwards the cluster knows as little about the backups as a new one.
fn forget_destination(user: &User) {
    user.ok("delete backupdestination default");
    user.in_namespace("kube-system").ok("delete secret backup-password-default");
}

fn checksums(destination: &Destination) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-c", "find cluster namespaces -type f -exec cksum {} + | sort"]).current_dir(destination.path());
    let listing = text(&shell.output().expect("a shell").stdout);

    assert_has(&listing, &["namespaces/shop/config"]);
    listing
}
