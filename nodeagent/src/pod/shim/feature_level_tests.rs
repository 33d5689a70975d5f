//! Tests that the agent sends an older supervisor only requests that this supervisor supports. The supervisor would
//! ignore unknown parts of a request, and so execute it incorrectly.
//!
//! A supervisor (shim) is the process that runs one pod's containers. It survives an upgrade of the agent. Its "feature
//! level" is a number that grows with each new feature of the protocol. A pod's "deadline" is the time at which the
//! supervisor kills it unless the API server extends it.

use std::sync::Mutex;

use minipod_podshim::protocol::{
    FEATURE_LEVEL, IdRange, Mount, Refused, Request, Response, State, Window, files, put_frame, take_frame,
};
use nix::fcntl::{Flock, FlockArg};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

use super::*;
use crate::pod::plan::model::SandboxState;

/// A fake supervisor. When the agent connects, it reports its feature level. It records and rejects all subsequent
/// requests.
struct FakeSupervisor {
    dir: tempfile::TempDir,
    requests: Arc<Mutex<Vec<RequestKind>>>,
}

impl FakeSupervisor {
    fn begin(feature_level: u32) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let listener = UnixListener::bind(dir.path().join(protocol::files::SOCKET)).expect("bind");
        let requests: Arc<Mutex<Vec<RequestKind>>> = Arc::default();
        let shared_requests = requests.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Self::serve(stream, feature_level, shared_requests.clone()));
            }
        });
        Self { dir, requests }
    }

    async fn serve(mut stream: UnixStream, feature_level: u32, requests: Arc<Mutex<Vec<RequestKind>>>) {
        let mut bytes = Vec::new();
        while stream.read_buf(&mut bytes).await.is_ok_and(|got| got > 0) {
            while let Some(Request { id, kind: request }) = take_frame(&mut bytes).expect("a frame") {
                let request = request.expect("a request that it knows");
                let response = if matches!(request, RequestKind::Subscribe(_)) {
                    ResponseKind::State(State { version: feature_level, ..State::default() })
                } else {
                    requests.lock().expect("lock").push(request);
                    ResponseKind::Refused(Refused { step: "reached".to_owned(), ..Refused::default() })
                };

                let mut frame = Vec::new();
                put_frame(&Response { id, kind: Some(response) }, &mut frame).expect("short");
                stream.write_all(&frame).await.expect("answered");
            }
        }
    }
}

/// Sends the request `feature`, and returns the error.
async fn error_of(shim: &Shim, feature: &str) -> ShimError {
    let sandbox = SandboxSpec::default();
    let container = ContainerSpec { name: "app".to_owned(), ..ContainerSpec::default() };
    let argv = ["true".to_owned()];
    let plain = ExecStreams { stdin: false, terminal: None };
    let terminal = Some(Window::default());
    let mount = Mount { sub_path: "a".to_owned(), ..Mount::default() };
    let users = Some(IdRange { first: 65_536, count: 65_536 });
    let failure = match feature {
        "sandbox" => shim.create_sandbox(sandbox).await.err(),
        "hostUsers: false" => shim.create_sandbox(SandboxSpec { users, ..sandbox }).await.err(),
        "on-node-loss" => shim.create_sandbox(SandboxSpec { has_deadline: true, ..sandbox }).await.err(),
        "/dev/shm" => shim.create_sandbox(SandboxSpec { shared_memory: "mode=1777".to_owned(), ..sandbox }).await.err(),
        "container" => shim.start(container).await.err(),
        "subPath" => shim.start(ContainerSpec { mounts: vec![mount], ..container }).await.err(),
        "tty" => shim.start(ContainerSpec { terminal, ..container }).await.err(),
        "stdinOnce" => shim.start(ContainerSpec { stdin_once: true, ..container }).await.err(),
        "targetContainerName" => shim.start(ContainerSpec { pid_of: "app".to_owned(), ..container }).await.err(),
        "AppArmor" => shim.start(ContainerSpec { apparmor_profile: "a".to_owned(), ..container }).await.err(),
        "devices" => shim.start(ContainerSpec { devices: vec![protocol::Device::default()], ..container }).await.err(),
        "exec" => shim.exec("app", 0, &argv, plain).await.err(),
        "terminals" => shim.exec("app", 0, &argv, ExecStreams { terminal, ..plain }).await.err(),
        "options of exec" => shim.exec_with_options(protocol::Exec::default()).await.err(),
        "attaching" => shim.attach("app", 0, plain, false).await.err(),
        "resizes" => shim.resize(protocol::Resize::default()).await.err(),
        "forgetting" => shim.forget("app").await.err(),
        "kill" => shim.kill("app", 0, 15, 0).await.err(),
        "stop" => shim.stop().await.err(),
        other => panic!("{other}"),
    };
    failure.unwrap_or_else(|| panic!("{feature}: it refuses everything"))
}

#[tokio::test]
async fn a_supervisor_only_gets_requests_that_its_feature_level_supports() {
    // Each request, and the first feature level that supports it. 0 stands for supervisors that report no level.
    const SINCE: [(&str, u32); 19] = [
        ("sandbox", 0),
        ("container", 0),
        ("exec", 0),
        ("kill", 0),
        ("stop", 0),
        ("subPath", 2),
        ("terminals", 3),
        ("tty", 4),
        ("stdinOnce", 4),
        ("targetContainerName", 4),
        ("attaching", 4),
        ("resizes", 5),
        ("hostUsers: false", 6),
        ("/dev/shm", 7),
        ("on-node-loss", 8),
        ("AppArmor", 7),
        ("forgetting", 9),
        ("devices", 10),
        ("options of exec", 11),
    ];

    let newest = SINCE.iter().map(|(_, since)| *since).max();
    assert_eq!(newest, Some(FEATURE_LEVEL), "a new ability needs a line here");
    // After an upgrade is undone, supervisors are newer than the agent.
    for feature_level in 0..=FEATURE_LEVEL + 1 {
        let supervisor = FakeSupervisor::begin(feature_level);
        let (shim, state, _events) =
            Shim::connect(supervisor.dir.path().join(protocol::files::SOCKET)).await.expect("it answers");
        assert_eq!(sandbox_state(&state), SandboxState::None);
        assert_eq!(shim.knows_apparmor(), feature_level >= 7);

        for (feature, since) in SINCE {
            supervisor.requests.lock().expect("lock").clear();
            let error = error_of(&shim, feature).await;
            let reached = supervisor.requests.lock().expect("lock").len();
            let case = format!("{feature} of one that can {feature_level}: {error}");
            if feature_level >= since {
                assert!(matches!(error, ShimError::Refused(_)) && reached == 1, "{case}");
            } else {
                // The error uses the manifest's field name, and says what to do. The supervisor does not get the
                // request.
                let text = error.to_string();
                assert!(matches!(error, ShimError::TooOld { .. }) && reached == 0, "{case}");
                assert!(text.contains(feature) && text.contains("delete the pod"), "{case}");
            }
        }
    }
}

/// Adds a field that no version of the protocol has to an encoded message.
fn with_unknown_field(mut message: Vec<u8>) -> Vec<u8> {
    prost::encoding::string::encode(9_999, &"from a later release".to_owned(), &mut message);
    message
}

/// A frame with the response `id`, whose `kind` has the same field number as `like`, and this content.
fn frame_of_newer_supervisor(id: u64, like: ResponseKind, content: Vec<u8>) -> Vec<u8> {
    let known = Response { id: 0, kind: Some(like) }.encode_to_vec();
    let (number, _) = prost::encoding::decode_key(&mut known.as_slice()).expect("a field");

    let mut message = with_unknown_field(Response { id, kind: None }.encode_to_vec());
    prost::encoding::bytes::encode(number, &with_unknown_field(content), &mut message);

    let length = u32::try_from(message.len()).expect("short");
    [&b"mp"[..], &protocol::VERSION.to_le_bytes(), &length.to_le_bytes(), &message].concat()
}

#[tokio::test]
async fn a_newer_supervisor_is_adopted_despite_unknown_fields_and_events() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join(files::SOCKET);
    let listener = UnixListener::bind(&socket).expect("bind");

    let mut state = State { version: FEATURE_LEVEL + 1, sandbox: 1, has_deadline: true, ..State::default() };
    state.set_phase(protocol::SandboxPhase::Up);
    let unknown_event = ShimEvent { sequence: 1, kind: None };
    let exit = ShimEvent { sequence: 2, kind: Some(EventKind::Ended(protocol::Ended::default())) };

    let supervisor = async {
        let (mut stream, _) = listener.accept().await.expect("the agent connects");
        let mut bytes = Vec::new();
        let request: Request = loop {
            assert_ne!(stream.read_buf(&mut bytes).await.expect("read"), 0);
            if let Some(request) = take_frame(&mut bytes).expect("a frame") {
                break request;
            }
        };

        let mut frames =
            frame_of_newer_supervisor(request.id, ResponseKind::State(state.clone()), state.encode_to_vec());
        for event in [&unknown_event, &exit] {
            frames.extend(frame_of_newer_supervisor(0, ResponseKind::Event(event.clone()), event.encode_to_vec()));
        }
        stream.write_all(&frames).await.expect("answered");
        stream
    };

    let (_stream, connected) = tokio::join!(supervisor, Shim::connect(socket));
    let (_shim, adopted, mut events) = connected.expect("adopted");
    assert_eq!(sandbox_state(&adopted), SandboxState::Up);
    assert_eq!(events.recv().await.as_deref(), Some(&exit));

    std::fs::write(dir.path().join(files::STATE), with_unknown_field(state.encode_to_vec())).expect("written");
    assert_eq!(cleanup::saved_state(dir.path()), Some(state));
    assert!(!super::lacks_deadline(dir.path(), Instant::now()));
}

#[test]
fn a_pod_of_an_older_agent_or_supervisor_lacks_a_deadline() {
    let dir = tempfile::tempdir().expect("a directory");
    assert!(!super::lacks_deadline(dir.path(), Instant::now()), "nothing runs yet");
    for (version, sandbox, has_deadline, lacks) in
        [(7, 0, false, true), (8, 0, false, false), (8, 1, false, true), (8, 1, true, false)]
    {
        let state = State { version, sandbox, has_deadline, ..State::default() };
        std::fs::write(dir.path().join(files::STATE), prost::Message::encode_to_vec(&state)).expect("written");
        assert_eq!(super::lacks_deadline(dir.path(), Instant::now()), lacks, "{state:?}");
    }
}

#[test]
fn a_pod_keeps_its_deadline_if_the_agent_dies_while_the_supervisor_starts() {
    let dir = tempfile::tempdir().expect("a directory");
    let lacks_after = |seconds| super::lacks_deadline(dir.path(), Instant::now() + Duration::from_secs(seconds));
    let lock = || std::fs::File::create(dir.path().join(files::LOCK)).expect("a lock file");
    lock();
    assert!(!lacks_after(0), "the supervisor has died before its first state");
    std::fs::write(dir.path().join(files::NEW_STATE), "").expect("written");
    assert!(!lacks_after(0), "it has died while it wrote that state");

    let _alive = Flock::lock(lock(), FlockArg::LockExclusive).expect("locked");
    assert!(lacks_after(0), "a living supervisor without a state may be an old one");
    std::thread::scope(|scope| {
        let effect = scope.spawn(|| lacks_after(90));
        std::thread::sleep(Duration::from_millis(50));
        let state = State { version: super::DEADLINE_SINCE, ..State::default() };
        std::fs::write(dir.path().join(files::STATE), prost::Message::encode_to_vec(&state)).expect("written");
        assert!(!effect.join().expect("a verdict"), "the agent waits for a state that comes late");
    });
}
