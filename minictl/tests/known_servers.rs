//! Tests that minictl remembers a cluster's API servers, and uses them when the kubeconfig's server is lost.

use std::time::Instant;

use crate::support::home::{Home, assert_fails};
use crate::support::secure::SecureCluster;
use crate::support::{WAIT_TIMEOUT, ok};

const WHOAMI: &str = "--kubeconfig conf auth whoami";

/// Repeats a command until the cache satisfies `is_expected`. On a busy machine, a command may exit before the update.
fn run_until_cache(home: &Home, is_expected: impl Fn(&str) -> bool) {
    let start = Instant::now();
    loop {
        ok(&home.run(WHOAMI));

        let files = std::fs::read_dir(home.path(".cache/minipod/servers")).into_iter().flatten().flatten();
        let cache: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
        if is_expected(&cache) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "the cache has {cache:?}");
    }
}

#[test]
fn a_kubeconfig_outlives_its_only_server() {
    let cluster = SecureCluster::new();
    let [first, second, third] = [(); 3].map(|()| cluster.start_server());
    let first_url = first.url.clone();
    let home = Home::new();
    home.write("conf", cluster.kubeconfig(&first_url));
    run_until_cache(&home, |cache| cache.contains(&third.url));

    cluster.state().servers.retain(|url| *url != third.url);
    run_until_cache(&home, |cache| !cache.contains(&third.url));

    drop(first);
    assert!(ok(&home.run(WHOAMI)).contains("anna"));
    run_until_cache(&home, |cache| cache.contains(&format!("\"lastUsed\":\"{}\"", second.url)));
    assert_eq!(home.read("conf"), cluster.kubeconfig(&first_url));

    assert_fails(&home.run(&format!("--server {first_url} {WHOAMI}")), "no API server responds");
}

#[test]
fn another_cluster_does_not_get_the_remembered_servers() {
    let cluster = SecureCluster::new();
    let [first, second, copy] = [(); 3].map(|()| cluster.start_server());
    let home = Home::new();
    home.write("conf", cluster.kubeconfig(&first.url));
    run_until_cache(&home, |cache| cache.contains(&second.url));

    // One has the same address, and the other the same CA, like a copy that was restored from a snapshot.
    let others = [SecureCluster::new().kubeconfig(&first.url), cluster.kubeconfig(&copy.url)];
    drop((first, copy));
    for kubeconfig in others {
        home.write("conf", kubeconfig);
        let output = home.run(WHOAMI);
        assert_fails(&output, "no API server responds");
        assert!(!output.stderr.contains(&second.url), "{}", output.stderr);
    }
}

#[test]
fn a_damaged_or_unwritable_cache_does_no_harm() {
    let cluster = SecureCluster::new();
    let server = cluster.start_server();
    let home = Home::new();
    home.write("conf", cluster.kubeconfig(&server.url));
    run_until_cache(&home, |cache| cache.contains(&server.url));

    for file in std::fs::read_dir(home.path(".cache/minipod/servers")).expect("a cache").flatten() {
        std::fs::write(file.path(), "{\"servers\": [").expect("a file");
    }
    run_until_cache(&home, |cache| cache.contains(&server.url));

    std::fs::remove_dir_all(home.path(".cache")).expect("a cache");
    home.write(".cache", "not a directory");
    let output = home.run(WHOAMI);
    assert_eq!((output.code, output.stderr.as_str()), (Some(0), ""));
}
