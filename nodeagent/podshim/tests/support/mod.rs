//! Test harness: a pod on the real kernel. The tests start the compiled supervisor and send it requests over its
//! socket, as the node agent does.
//!
//! The *supervisor* (`minipod-podshim`) runs the containers of one pod. A *spare* is a supervisor that has no pod yet.
//! The *sandbox* is the set of namespaces that the containers share, and a *run* is one execution of a container.

#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use minipod_podshim::assignment::{READY, SHARED_MEMORY, SPARE, encode};
use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::protocol::*;
use minipod_podshim::{cleanup, fd_passing};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, socketpair};

/// The timeout for every wait.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_CAPABILITIES: u64 = 0xa804_25fb;

/// A pod's supervisor and its directories. Dropping this value removes everything, even if the test panics.
pub struct Pod {
    /// The run directory. Like the agent's, it is in memory.
    pub dir: tempfile::TempDir,
    /// The directory of root file systems and logs. Like the agent's, it is on a disk.
    pub data: tempfile::TempDir,
    pub uid: String,
    pub root: String,
    pub shim: Child,
    pub agent: Agent,
    /// The network namespace that a spare supervisor had prepared.
    pub network: Option<File>,
}

/// A connection to a supervisor.
pub struct Agent {
    stream: UnixStream,
    bytes: Vec<u8>,
    events: VecDeque<Event>,
    next_id: u64,
}

impl Agent {
    pub fn connect(dir: &Path) -> Self {
        let stream = UnixStream::connect(dir.join(files::SOCKET)).expect("connect to the supervisor");
        stream.set_read_timeout(Some(TIMEOUT)).expect("timeout");
        Self { stream, bytes: Vec::new(), events: VecDeque::new(), next_id: 1 }
    }

    /// Another handle on the same connection.
    pub fn try_clone(&self) -> Self {
        let stream = self.stream.try_clone().expect("clone");
        Self { stream, bytes: Vec::new(), events: VecDeque::new(), next_id: 1 << 32 }
    }

    pub fn send_input(&mut self, input: Input) {
        self.send(RequestKind::ExecInput(ExecInput { input: Some(input) }));
    }

    pub fn send(&mut self, request: RequestKind) -> u64 {
        self.next_id += 1;
        let mut bytes = Vec::new();
        put_frame(&Request { id: self.next_id, kind: Some(request) }, &mut bytes).expect("short");
        self.stream.write_all(&bytes).expect("send");
        self.next_id
    }

    /// The next response. `None` at EOF.
    pub fn next(&mut self) -> Option<Response> {
        loop {
            if let Some(response) = take_frame(&mut self.bytes).expect("a frame") {
                return Some(response);
            }
            let mut chunk = [0; 65536];
            let count = self.stream.read(&mut chunk).expect("an answer in time");
            if count == 0 {
                return None;
            }
            self.bytes.extend_from_slice(&chunk[..count]);
        }
    }

    pub fn request(&mut self, request: RequestKind) -> ResponseKind {
        let id = self.send(request);
        loop {
            let response = self.next().expect("the supervisor is there");
            match response.kind.expect("something") {
                ResponseKind::Event(event) => self.events.push_back(event),
                say => {
                    assert_eq!(response.id, id);
                    return say;
                }
            }
        }
    }

    pub fn state(&mut self) -> State {
        match self.request(RequestKind::State(Empty {})) {
            ResponseKind::State(state) => state,
            other => panic!("no state: {other:?}"),
        }
    }

    pub fn subscribe(&mut self) -> State {
        match self.request(RequestKind::Subscribe(Empty {})) {
            ResponseKind::State(state) => state,
            other => panic!("no state: {other:?}"),
        }
    }

    pub fn event(&mut self) -> Event {
        if let Some(event) = self.events.pop_front() {
            return event;
        }
        match self.next().expect("the supervisor is there").kind {
            Some(ResponseKind::Event(event)) => event,
            other => panic!("no event: {other:?}"),
        }
    }

    /// Waits for a run to exit. Events of other runs are kept for later calls.
    pub fn ended(&mut self, name: &str) -> Ended {
        let mut others = VecDeque::new();
        loop {
            match self.event() {
                Event { kind: Some(EventKind::Ended(ended)), .. } if ended.name == name => {
                    others.append(&mut self.events);
                    self.events = others;
                    return ended;
                }
                other => others.push_back(other),
            }
        }
    }
}

/// A root file system with busybox. It is created once, in cargo's directory for test files.
pub fn rootfs() -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("busybox-rootfs");
    if path.exists() {
        return path;
    }

    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("tempdir").keep();
    let busybox = ["/bin/busybox", "/usr/bin/busybox"].into_iter().find(|path| Path::new(path).exists());
    let busybox = busybox.expect("busybox is missing: apt-get install busybox-static");
    for name in ["bin", "etc", "tmp", "home"] {
        fs::create_dir_all(dir.join(name)).expect("make rootfs");
    }

    fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("mode");
    fs::copy(busybox, dir.join("bin/busybox")).expect("copy busybox");
    let list = Command::new(busybox).arg("--list").output().expect("list of applets");
    for applet in String::from_utf8_lossy(&list.stdout).lines().filter(|name| *name != "busybox") {
        std::os::unix::fs::symlink("busybox", dir.join("bin").join(applet)).expect("link");
    }

    fs::write(dir.join("etc/passwd"), "root:x:0:0::/:/bin/sh\n").expect("passwd");
    // The rename publishes the directory atomically. If another test won the race, its directory is used.
    if fs::rename(&dir, &path).is_err() {
        let _ = fs::remove_dir_all(&dir);
    }
    path
}

/// The infra container's binary, in the same directory as the supervisor's. It is built if it is missing, which happens
/// when cargo tests only this package.
pub fn pause() -> PathBuf {
    let path = Path::new(env!("CARGO_BIN_EXE_minipod-podshim")).with_file_name("minipod-pause");
    if !path.exists() {
        let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
        let mut build = Command::new(cargo);
        build.args(["build", "--package", "minipod-pause"]);
        if !cfg!(debug_assertions) {
            build.arg("--release");
        }
        assert!(build.status().expect("run cargo").success(), "build minipod-pause");
    }

    path
}

/// A supervisor that waits for a pod.
pub struct Spare {
    pub process: Child,
    pub socket: OwnedFd,
    /// The network namespace that it has prepared.
    pub network: Option<File>,
}

impl Spare {
    pub fn start() -> Self {
        let (socket, its) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
            .expect("a pair of sockets");
        let process = Command::new(env!("CARGO_BIN_EXE_minipod-podshim"))
            .args([SPARE, &" ".repeat(300)])
            .env_clear()
            .stdin(Stdio::from(its))
            .stdout(Stdio::null())
            .spawn()
            .expect("start a spare");

        let mut byte = [0];
        let (count, descriptors) = fd_passing::receive(&socket, &mut byte, MsgFlags::empty()).expect("a message");
        assert_eq!((count, byte), (1, [READY]));
        Self { process, socket, network: descriptors.into_iter().next().map(File::from) }
    }

    /// Assigns a pod to the supervisor, and then closes the sent descriptors, like the agent.
    pub fn assign(&self, dir: &Path, words: &[&str]) {
        let listener = UnixListener::bind(dir.join(files::SOCKET)).expect("bind");
        let lock = File::create(dir.join(files::LOCK)).expect("lock");
        lock.try_lock().expect("nobody else has the lock");
        let error_log = File::create(dir.join("shim.log")).expect("log");
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let bytes = encode(&words).expect("a short command line");
        fd_passing::send(&self.socket, &bytes, &[listener.as_fd(), lock.as_fd(), error_log.as_fd()]).expect("send");
    }
}

/// Whether this test binary tests spare supervisors that later got a pod.
const OF_SPARES: bool = matches!(env!("CARGO_CRATE_NAME").as_bytes(), b"containers_of_spares");

impl Pod {
    /// A supervisor without a sandbox.
    pub fn spawn() -> Self {
        if OF_SPARES { Self::of_spare() } else { Self::spawn_by(|dir, uid, root| (spawn_shim(dir, uid, root), None)) }
    }

    /// As [`Pod::spawn`], with a supervisor that was a spare first.
    pub fn of_spare() -> Self {
        Self::spawn_by(|dir, uid, root| {
            let spare = Spare::start();
            let path = dir.to_string_lossy();
            let pause = pause();
            let pause = pause.to_string_lossy();
            spare.assign(dir, &["--dir", &*path, "--uid", uid, "--cgroup-root", root, "--pause", &*pause]);
            (spare.process, spare.network)
        })
    }

    fn spawn_by(start: impl FnOnce(&Path, &str, &str) -> (Child, Option<File>)) -> Self {
        assert!(nix::unistd::geteuid().is_root(), "these tests need root");
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let uid = format!("pod-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let root = format!("minipod-test-shim-{}-{uid}", std::process::id());
        let dir = tempfile::Builder::new().prefix("minipod-test-").tempdir_in("/run").expect("a directory in /run");
        let data = tempfile::tempdir().expect("tempdir");
        let (shim, network) = start(dir.path(), &uid, &root);
        let mut agent = Agent::connect(dir.path());
        agent.subscribe();
        Self { dir, data, uid, root, shim, agent, network }
    }

    /// A supervisor with a sandbox.
    pub fn new() -> Self {
        Self::with(SandboxSpec::default())
    }

    pub fn with(spec: SandboxSpec) -> Self {
        let mut pod = Self::spawn();
        let spec = SandboxSpec { attempt: 1, hostname: "the-pod".into(), ..spec };
        pod.create_sandbox(spec);
        pod
    }

    /// Creates a sandbox with shared memory, like the agent.
    pub fn create_sandbox(&mut self, mut spec: SandboxSpec) -> u32 {
        let root = spec.users.map_or(0, |users| users.first);
        spec.shared_memory = match root {
            0 => SHARED_MEMORY.to_owned(),
            root => format!("{SHARED_MEMORY},uid={root},gid={root}"),
        };
        match self.agent.request(RequestKind::CreateSandbox(spec)) {
            ResponseKind::SandboxStarted(started) => started.pause_pid,
            other => panic!("no sandbox: {other:?}"),
        }
    }

    /// A container that runs a shell script, with the agent's default settings.
    pub fn spec(&self, name: &str, script: &str) -> ContainerSpec {
        self.spec_of(name, 0, &["sh", "-c", script])
    }

    pub fn spec_of(&self, name: &str, attempt: u32, argv: &[&str]) -> ContainerSpec {
        let at = |what: &str| self.data.path().join(format!("{name}.{attempt}.{what}"));
        for what in ["upper", "work", "target"] {
            fs::create_dir_all(at(what)).expect("make directories");
        }

        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let mount =
            |kind: MountKind, target: &str| Mount { kind: kind.into(), target: target.into(), ..Mount::default() };
        let capabilities = DEFAULT_CAPABILITIES;
        ContainerSpec {
            name: name.into(),
            attempt,
            argv: argv.iter().map(|word| (*word).to_owned()).collect(),
            env: vec!["PATH=/bin".into(), "GREETING=hello".into()],
            user: Some(User::default()),
            capabilities: Some(Capabilities {
                bounding: capabilities,
                permitted: capabilities,
                effective: capabilities,
                ..Capabilities::default()
            }),
            root: Some(Rootfs {
                lowers: vec![text(rootfs())],
                upper: text(at("upper")),
                work: text(at("work")),
                target: text(at("target")),
                readonly: false,
                devices: false,
            }),
            mounts: vec![
                mount(MountKind::Proc, "/proc"),
                mount(MountKind::Dev, "/dev"),
                mount(MountKind::SharedMemory, "/dev/shm"),
                mount(MountKind::Mqueue, "/dev/mqueue"),
                Mount { readonly: true, ..mount(MountKind::Sysfs, "/sys") },
            ],
            masked_paths: vec!["/proc/interrupts".into(), "/sys/firmware".into(), "/proc/nonexistent".into()],
            readonly_paths: vec!["/proc/sys".into()],
            log: Some(LogSpec { path: text(at("log")), max_bytes: 0, max_files: 1 }),
            ..ContainerSpec::default()
        }
    }

    pub fn try_start(&mut self, spec: ContainerSpec) -> Result<Started, Refused> {
        match self.agent.request(RequestKind::Start(Box::new(spec))) {
            ResponseKind::Started(started) => Ok(started),
            ResponseKind::Refused(refused) => Err(refused),
            other => panic!("neither started nor refused: {other:?}"),
        }
    }

    pub fn start(&mut self, spec: ContainerSpec) -> Started {
        self.try_start(spec).unwrap_or_else(|refused| panic!("not started: {refused:?}\n{}", self.error_log()))
    }

    /// Runs a script to completion. Returns the result and the output.
    pub fn run(&mut self, name: &str, script: &str) -> (Ended, String) {
        let spec = self.spec(name, script);
        self.run_spec(spec)
    }

    pub fn run_spec(&mut self, spec: ContainerSpec) -> (Ended, String) {
        let name = spec.name.clone();
        let attempt = spec.attempt;
        self.start(spec);
        let ended = self.agent.ended(&name);
        (ended, self.output(&name, attempt))
    }

    /// The current output of a run, without the timestamps, stream names and tags of the CRI log format.
    pub fn output(&self, name: &str, attempt: u32) -> String {
        let log = fs::read_to_string(self.data.path().join(format!("{name}.{attempt}.log"))).unwrap_or_default();
        let mut text = String::new();

        // The supervisor may be in the middle of writing the last line.
        let complete = &log[..log.rfind('\n').map_or(0, |end| end + 1)];
        for line in complete.lines() {
            let mut parts = line.splitn(4, ' ').skip(2);
            let tag = parts.next().expect("a tag");
            let content = parts.next().unwrap_or("");
            text.push_str(content);
            if tag == "F" {
                text.push('\n');
            }
        }

        text
    }

    pub fn kill(&mut self, name: &str, attempt: u32, signal: i32, grace_ms: u64) {
        let kill = Kill { name: name.into(), attempt, signal, grace_ms };
        assert_eq!(self.agent.request(RequestKind::Kill(kill)), ResponseKind::Done(Empty {}));
    }

    pub fn stop(&mut self) {
        assert_eq!(self.agent.request(RequestKind::Stop(Empty {})), ResponseKind::Done(Empty {}));
        let status = self.shim.wait().expect("wait");
        assert!(status.success(), "{status}: {}", self.error_log());
        self.check_nothing_left();
    }

    pub fn exec(&self, name: &str, argv: &[&str], stdin: bool) -> Result<Process, Refused> {
        self.exec_on(name, argv, stdin, None)
    }

    pub fn exec_on(
        &self,
        name: &str,
        argv: &[&str],
        stdin: bool,
        terminal: Option<Window>,
    ) -> Result<Process, Refused> {
        let argv = argv.iter().map(|word| (*word).to_owned()).collect();
        self.begin(Exec { name: name.into(), argv, stdin, terminal, ..Exec::default() })
    }

    /// Runs a script as a probe.
    pub fn probe(&self, name: &str, script: &str) -> Result<Process, Refused> {
        let argv = ["sh", "-c", script].map(str::to_owned).into();
        self.begin(Exec { name: name.into(), argv, is_probe: true, ..Exec::default() })
    }

    fn begin(&self, exec: Exec) -> Result<Process, Refused> {
        let mut agent = Agent::connect(self.dir.path());
        agent.send(RequestKind::Exec(exec));
        match agent.next().and_then(|response| response.kind) {
            Some(ResponseKind::ExecOutput(ExecOutput { output: Some(Output::Started(pid)) })) => {
                Ok(Process { agent, pid })
            }
            Some(ResponseKind::Refused(refused)) => Err(refused),
            other => panic!("neither started nor refused: {other:?}"),
        }
    }

    /// Attaches to a container's streams.
    pub fn attach(&self, name: &str, stdin: bool, window: Option<Window>) -> Result<Process, Refused> {
        self.attach_as(Attach { name: name.into(), stdin, window, ..Attach::default() })
    }

    pub fn attach_as(&self, attach: Attach) -> Result<Process, Refused> {
        let mut agent = Agent::connect(self.dir.path());
        agent.send(RequestKind::Attach(attach));
        match agent.next().and_then(|response| response.kind) {
            Some(ResponseKind::ExecOutput(ExecOutput { output: Some(Output::Started(pid)) })) => {
                Ok(Process { agent, pid })
            }
            Some(ResponseKind::Refused(refused)) => Err(refused),
            other => panic!("neither started nor refused: {other:?}"),
        }
    }

    /// Whether the supervisor burns CPU although it has nothing to do.
    pub fn is_busy_looping(&self) -> bool {
        let ticks = || -> u64 {
            let stat = fs::read_to_string(format!("/proc/{}/stat", self.shim.id())).expect("stat");
            // utime and stime are fields 14 and 15 of 52.
            stat.rsplit(' ').skip(52 - 15).take(2).map(|ticks| ticks.parse::<u64>().expect("ticks")).sum()
        };
        let before = ticks();
        std::thread::sleep(Duration::from_millis(300));
        ticks() - before >= 10
    }

    /// The supervisor's error messages.
    pub fn error_log(&self) -> String {
        fs::read_to_string(self.dir.path().join("shim.log")).unwrap_or_default()
    }

    /// Checks that the pod has left no process, mount, cgroup or supervisor file behind.
    pub fn check_nothing_left(&self) {
        for name in [files::SOCKET, files::LOCK, files::STATE, files::EVENTS] {
            assert!(!self.dir.path().join(name).exists(), "{name} is left");
        }
        let cgroups = Cgroups::detect().expect("cgroups").pod(&self.root, &self.uid);
        assert!(cgroups.directories().is_empty(), "cgroups are left: {:?}", cgroups.directories());
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
        for dir in [&self.dir, &self.data] {
            assert!(!mounts.contains(&*dir.path().to_string_lossy()), "mounts are left");
        }
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        let _ = self.shim.kill();
        let _ = self.shim.wait();
        if let Err(error) = cleanup::clean_up(self.dir.path(), &self.root, &self.uid) {
            eprintln!("clean up: {error}");
        }
        if let Ok(cgroups) = Cgroups::detect() {
            let _ = cgroups.pod(&self.root, "").remove_when_empty();
        }
        if std::thread::panicking() {
            eprintln!("supervisor's complaints: {}", self.error_log());
        }
    }
}

/// An exec or attach session.
pub struct Process {
    pub agent: Agent,
    pub pid: u32,
}

impl Process {
    pub fn input(&mut self, input: Input) {
        self.agent.send(RequestKind::ExecInput(ExecInput { input: Some(input) }));
    }

    pub fn next(&mut self) -> Output {
        match self.agent.next().and_then(|response| response.kind) {
            Some(ResponseKind::ExecOutput(ExecOutput { output: Some(output) })) => output,
            other => panic!("no output: {other:?}"),
        }
    }

    /// Reads stdout until it contains `until`.
    pub fn read_until(&mut self, until: &str) -> String {
        let mut text = String::new();
        while !text.contains(until) {
            match self.next() {
                Output::Stdout(data) => text.push_str(&String::from_utf8_lossy(&data)),
                other => panic!("{other:?} instead of {until:?} after {text:?}"),
            }
        }
        text
    }

    /// Reads everything until the process exits: stdout, stderr and the exit code.
    pub fn finish(&mut self) -> (Vec<u8>, Vec<u8>, i32) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        loop {
            match self.next() {
                Output::Stdout(data) => out.extend(data),
                Output::Stderr(data) => err.extend(data),
                Output::Exited(code) => return (out, err, code),
                Output::Started(_) => panic!("started twice"),
            }
        }
    }
}

/// Starts a supervisor as the agent does.
pub fn spawn_shim(dir: &Path, uid: &str, root: &str) -> Child {
    let socket = dir.join(files::SOCKET);
    let _ = fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket).expect("bind");
    let lock = File::create(dir.join(files::LOCK)).expect("lock");
    lock.try_lock().expect("nobody else has the lock");

    let error_log = File::options().create(true).append(true).open(dir.join("shim.log")).expect("log");
    Command::new(env!("CARGO_BIN_EXE_minipod-podshim"))
        .arg("--dir")
        .arg(dir)
        .args(["--uid", uid, "--cgroup-root", root, "--pause"])
        .arg(pause())
        .env_clear()
        .stdin(Stdio::from(OwnedFd::from(listener)))
        .stdout(Stdio::from(lock))
        .stderr(Stdio::from(error_log))
        .spawn()
        .expect("start the supervisor")
}

/// Polls `observe` until its result satisfies `good`. Panics with the last result on timeout.
pub fn until<T: std::fmt::Debug>(what: &str, mut observe: impl FnMut() -> T, good: impl Fn(&T) -> bool) -> T {
    let began = Instant::now();
    loop {
        let seen = observe();
        if good(&seen) {
            return seen;
        }
        assert!(began.elapsed() < TIMEOUT, "{what}: last seen {seen:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Whether a process exists and is not a zombie.
pub fn alive(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim_start().starts_with(['Z', 'X']))
}
