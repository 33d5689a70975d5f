//! Tests of the plaintext port's access rule. Those with real connections need root, bash and a writable
//! /sys/fs/cgroup.

use std::{
    fs,
    net::{Ipv4Addr, Shutdown},
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::Duration,
};

use netlink_packet_sock_diag::constants::{TCP_ESTABLISHED, TCP_LISTEN};
use tokio::{net::TcpListener, time::timeout};

use super::*;

/// A pod's uid.
const UID: &str = "0b9d2c1e-55aa-4f0e-8d3c-0123456789ab";

#[test]
fn only_an_open_socket_of_root_outside_of_pods_is_admitted() {
    let open = ClientSocket { state: TCP_ESTABLISHED, uid: 0, inode: 7, cgroup: None };
    let local = IpAddr::from(Ipv4Addr::LOCALHOST);
    let mapped = IpAddr::from(Ipv4Addr::LOCALHOST.to_ipv6_mapped());
    let remote = IpAddr::from([192, 0, 2, 1]);
    let found = |socket| Ok(Some(socket));
    let failed = || io::Error::other("no");
    let cases = [
        (local, found(open), Ok(true), Ok(())),
        (mapped, found(open), Ok(true), Ok(())),
        (remote, found(open), Ok(true), Err(Reason::Remote(remote))),
        (local, Ok(None), Ok(true), Err(Reason::Closed)),
        // The client has closed its socket: state FIN_WAIT2.
        (local, found(ClientSocket { state: 5, inode: 0, ..open }), Ok(true), Err(Reason::Closed)),
        (local, found(ClientSocket { inode: 0, ..open }), Ok(true), Err(Reason::Closed)),
        (local, found(ClientSocket { state: TCP_LISTEN, ..open }), Ok(true), Err(Reason::Closed)),
        (local, found(ClientSocket { uid: 1000, ..open }), Ok(true), Err(Reason::User(1000))),
        (local, found(open), Ok(false), Err(Reason::Hidden)),
        (local, Err(failed()), Ok(true), Err(Reason::Unknown("no".into()))),
        (local, found(open), Err(failed()), Err(Reason::Unknown("no".into()))),
    ];
    for (client, socket, is_outside, wanted) in cases {
        let case = format!("{client} {socket:?} {is_outside:?}");
        assert_eq!(decide(client, socket, |_| is_outside), wanted, "{case}");
    }

    let text = PlaintextAccessError(Reason::User(1000)).to_string();
    assert!(text.contains("only processes of root outside of pods, and this client runs as user 1000; use "), "{text}");
}

#[tokio::test]
async fn root_is_admitted_with_both_address_families() {
    for (server, client) in [
        ("127.0.0.1", "127.0.0.1"),
        ("127.0.0.1", "::ffff:127.0.0.1"),
        ("::1", "::1"),
        // A listener at [::] sees an IPv4 client with such a mapped address.
        ("::ffff:127.0.0.1", "127.0.0.1"),
    ] {
        let listener = TcpListener::bind((server, 0)).await.expect("listen");
        let port = listener.local_addr().expect("an address").port();
        let client = TcpStream::connect((client, port)).await.expect("connect");
        let accepted = accept(&listener).await;
        assert_eq!(admits(&accepted).await, Ok(()), "{client:?}: run this test as root, outside of pods");
        // A child that another test has just forked has a copy of the socket, so a close alone may leave it open.
        client.into_std().and_then(|client| client.shutdown(Shutdown::Both)).expect("shut the socket down");
        assert_eq!(admits(&accepted).await, Err(PlaintextAccessError(Reason::Closed)), "{server}");
    }
}

#[tokio::test]
async fn other_users_are_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let _client = connect(&listener, 1000, None);
    assert_eq!(admits(&accept(&listener).await).await, Err(PlaintextAccessError(Reason::User(1000))));
}

#[tokio::test]
async fn root_in_a_pod_is_refused() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let hierarchy = mounted("cgroup", "pids").or_else(|| mounted("cgroup2", "")).expect("cgroups are mounted");
    for (name, wanted) in [(UID, Err(PlaintextAccessError(Reason::Hidden))), ("service", Ok(()))] {
        let group = Group::create(&hierarchy, "in", name);
        let _client = connect(&listener, 0, Some(&group));
        let accepted = accept(&listener).await;
        assert_eq!(admits(&accepted).await, wanted, "{name}");
        // Both lookup methods agree, whichever of them this machine uses.
        let socket = socket_of(&accepted);
        assert_eq!(cgroup::is_outside_by_process(socket.inode).expect("read /proc"), wanted.is_ok(), "{name}");
    }
}

#[tokio::test]
async fn the_cgroup_of_version_2_is_found_by_its_id() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let hierarchy = mounted("cgroup2", "").expect("cgroup version 2 is mounted, beside version 1 or alone");
    for (name, is_outside) in [(UID, false), ("service", true)] {
        let group = Group::create(&hierarchy, "by-id", name);
        let _client = connect(&listener, 0, Some(&group));
        let id = socket_of(&accept(&listener).await).cgroup.expect("Linux 5.7 or later tells the cgroup");
        assert_eq!(id, fs::metadata(&group.dir).expect("the cgroup is there").ino());
        // The second result for a cgroup outside of pods comes from the cache.
        for _ in 0..2 {
            assert_eq!(cgroup::is_outside_by_id(id).expect("read the mounts"), is_outside, "{name}");
        }
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    let accepted = timeout(Duration::from_secs(30), listener.accept()).await;
    accepted.expect("the client connects (this needs root, and bash with /dev/tcp)").expect("accept").0
}

fn socket_of(accepted: &TcpStream) -> ClientSocket {
    let client = accepted.peer_addr().expect("a client");
    let server = accepted.local_addr().expect("an address");
    client_socket(client, server).expect("ask the kernel").expect("the client is there")
}

/// A process that is connected until this value is dropped.
struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Connects to the listener from another process, which first joins `group`.
fn connect(listener: &TcpListener, uid: u32, group: Option<&Group>) -> Client {
    let script = "[ -z \"$GROUP\" ] || echo $$ > \"$GROUP/cgroup.procs\" || exit 1
        exec 3<> /dev/tcp/127.0.0.1/$PORT && read -r -u 3";
    let port = listener.local_addr().expect("an address").port();
    let mut command = Command::new("bash");
    command.args(["-c", script]).env("PORT", port.to_string()).stdin(Stdio::null()).uid(uid).gid(uid).current_dir("/");
    command.env("GROUP", group.map(|group| group.dir.as_os_str()).unwrap_or_default());
    Client(command.spawn().expect("start bash as another user (this needs root)"))
}

/// The mount point of a cgroup hierarchy.
fn mounted(kind: &str, controller: &str) -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("read the mounts");
    let mut mounts = mounts.lines().filter_map(|line| line.split_once(" - "));
    let is_it = |(_, tail): &(&str, &str)| {
        let mut fields = tail.split(' ');
        let is_kind = fields.next() == Some(kind);
        is_kind && (controller.is_empty() || tail.split([' ', ',']).any(|option| option == controller))
    };
    mounts.find(is_it)?.0.split(' ').nth(4).map(PathBuf::from)
}

/// A nested cgroup with its per-test parent cgroup. Dropping the value removes both.
struct Group {
    dir: PathBuf,
}

impl Group {
    fn create(hierarchy: &Path, test: &str, name: &str) -> Self {
        let dir = hierarchy.join(format!("minipod-plain-door-{test}-{}", std::process::id())).join(name);
        fs::create_dir_all(&dir).expect("make a cgroup (this needs root and a writable /sys/fs/cgroup)");
        Self { dir }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for dir in self.dir.ancestors().take(2) {
            // A process leaves its cgroup a moment after its parent has reaped it.
            for _ in 0..100 {
                if fs::remove_dir(dir).is_ok() {
                    break;
                }
                sleep(Duration::from_millis(10));
            }
        }
    }
}
