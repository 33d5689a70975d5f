//! Tests of the kubelet-compatible directories under `/var/lib/kubelet` and `/var/log`. A node that shares its machine
//! has private versions of them, called its *view*.

use std::io::Write as _;
use std::os::unix::net::{UnixListener, UnixStream};

use nix::sched::{CloneFlags, unshare};

use super::log_links::LogLink;
use super::*;

const LOG: &str = "shop_web_u1/app/0.log";

fn create(path: &Path) -> File {
    fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
    File::create(path).expect("a file")
}

/// Runs a test with an empty directory, on a thread with its own mount namespace.
fn with_private_mounts(test: impl FnOnce(&Path, Paths) + Send) {
    let dir = tempfile::tempdir().expect("a directory");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace (needs root)");
            let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
            mount(None::<&str>, "/", None::<&str>, private, None::<&str>).expect("private mounts");
            test(dir.path(), Paths::new(dir.path(), &dir.path().join("data")));
        });
    });
}

#[test]
fn only_the_kubelets_paths_are_in_the_view() {
    let exists = |path: &Path| !path.ends_with("new");
    for path in ["/var/lib/kubelet", "/var//lib/kubelet/pods/", "/var/log/", "/var/log/pods/a", "/var/log/new/a"] {
        assert!(is_in_view(Path::new(path), exists), "{path}");
    }
    for path in ["/", "/var/lib", "/var/lib/kubelet2", "/var/logs", "/var/log/journal/new", "var/log"] {
        assert!(!is_in_view(Path::new(path), exists), "{path}");
    }

    let paths = Paths::new(Path::new("/r"), Path::new("/d"));
    assert_eq!(KubeletDirs::choose(View::Own, &paths).kubelet(), Path::new("/d/var/lib/kubelet"));
    assert_eq!(KubeletDirs::choose(View::Machine, &paths).kubelet(), Path::new("/var/lib/kubelet"));
}

#[test]
fn open_logs_of_an_earlier_release_appear_in_var_log_on_any_file_system() {
    for is_other_file_system in [false, true] {
        with_private_mounts(|root, paths| {
            let location = below(root, POD_LOGS);
            fs::create_dir_all(below(root, LOG_DIR)).expect("a directory");
            if is_other_file_system {
                mount(Some("tmpfs"), &below(root, LOG_DIR), Some("tmpfs"), MsFlags::empty(), None::<&str>)
                    .expect("tmpfs");
            }

            // Simulate an agent that died while moving the logs.
            std::os::unix::fs::symlink(&location, &location).expect("a link");
            let mut open = create(&paths.logs().join(LOG));
            for _ in 0..2 {
                log_location::establish(&paths, &location).expect("established");
                open.write_all(b"x").expect("written");
            }

            assert_eq!(fs::read(location.join(LOG)).expect("the log"), b"xx");
            assert!(log_location::is_same(&paths.logs(), &location) && !location.is_symlink());
            assert_eq!(is_mount_point(&location), is_other_file_system);
            assert!(!has_kubelet(root, &paths.logs()));
        });
    }
}

#[test]
fn a_kubelet_installed_later_keeps_its_logs() {
    with_private_mounts(|root, paths| {
        let location = below(root, POD_LOGS);
        create(&paths.logs().join(LOG));
        create(&paths.pods_run().join("u1/spec"));
        log_location::establish(&paths, &location).expect("established");
        create(&location.join("other_pod_u2/app/0.log"));
        let sign = below(root, KUBELET_DIR).join("cpu_manager_state");
        create(&sign);
        assert!(has_kubelet(root, &paths.logs()));

        let own = KubeletDirs::choose(View::Own, &paths);
        own.open(&paths).expect("opened");
        assert_eq!(entries(&location).collect::<Vec<_>>(), ["other_pod_u2"]);
        assert_eq!(entries(&own.pod_logs()).collect::<Vec<_>>(), ["shop_web_u1"]);
        assert_eq!(entries(&own.container_logs()).count(), 1);
        fs::remove_file(sign).expect("removed");
        assert!(has_kubelet(root, &paths.logs()), "its logs are a sign too");
        assert!(log_location::establish(&paths, &location).is_err() && paths.logs().join(LOG).exists());
    });
}

#[test]
fn the_first_plugin_gets_a_shared_mount() {
    with_private_mounts(|_, paths| {
        let dirs = KubeletDirs::choose(View::Own, &paths);
        dirs.open(&paths).expect("opened");
        dirs.prepare_host_path(Path::new(LOG_DIR)).expect("prepared");
        assert!(!dirs.kubelet().exists());
        let pods = dirs.prepare_host_path(Path::new("/var/lib/kubelet/pods")).expect("prepared");
        assert!(is_on_shared_mount(&pods).expect("a mount"));
        let first = mount_id(&pods).expect("a mount");
        KubeletDirs::choose(View::Own, &paths).open(&paths).expect("opened again");
        assert_eq!(mount_id(&pods).expect("a mount"), first);
    });
}

#[test]
fn links_have_the_kubelets_names() {
    let link = |log: &str| LogLink::to(Path::new(log));
    let first = link(LOG).expect("a link");
    assert_eq!(first.target, Path::new(POD_LOGS).join(LOG));
    assert_eq!(first.name.strip_prefix("web_shop_app-").map(str::len), Some(64 + ".log".len()));
    assert_ne!(link("shop_web_u1/app/1.log").expect("a link").name, first.name);
    assert_eq!(link("shop_web_u1/app/0.log.1"), None);
    assert_eq!(link(&format!("n_{}_u/app/0.log", "p".repeat(200))).expect("a link").name.len(), 255);
}

#[test]
fn a_socket_may_have_a_long_path() {
    let dir = tempfile::Builder::new().prefix(&"d".repeat(120)).tempdir().expect("a directory");
    let socket = SocketPath::new(&dir.path().join("s")).expect("a path");
    let _listener = UnixListener::bind(socket.path()).expect("bound");
    UnixStream::connect(socket.path()).expect("connected");
}
