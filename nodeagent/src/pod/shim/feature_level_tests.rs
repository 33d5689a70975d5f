//! Tests the agent with supervisors whose feature level is below its minimum, or above its own.

use std::sync::Mutex;

use minipod_podshim::protocol::{
    FEATURE_LEVEL, MIN_FEATURE_LEVEL, Refused, Request, Response, State, files, put_frame, take_frame,
};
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
    let failure = match feature {
        "sandbox" => shim.create_sandbox(sandbox).await.err(),
        "container" => shim.start(container).await.err(),
        "exec" => shim.exec("app", 0, &argv, plain).await.err(),
        "options of exec" => shim.exec_with_options(protocol::Exec::default()).await.err(),
        "attaching" => shim.attach("app", 0, plain, false).await.err(),
        "resizes" => shim.resize(protocol::Resize::default()).await.err(),
        "forgetting" => shim.forget("app").await.err(),
        "probe" => shim.probe("app", 0, &argv).await.err(),
        "kill" => shim.kill("app", 0, 15, 0).await.err(),
        "stop" => shim.stop().await.err(),
        other => panic!("{other}"),
    };
    failure.unwrap_or_else(|| panic!("{feature}: it refuses everything"))
}

#[tokio::test]
async fn below_the_lowest_level_a_supervisor_only_runs_commands_and_stops_containers() {
    let always = ["exec", "probe", "kill", "stop"];
    let others = ["sandbox", "container", "options of exec", "attaching", "resizes", "forgetting"];

    // After an upgrade is undone, supervisors are newer than the agent.
    for feature_level in [0, MIN_FEATURE_LEVEL - 1, MIN_FEATURE_LEVEL, FEATURE_LEVEL + 1] {
        let supervisor = FakeSupervisor::begin(feature_level);
        let (shim, _, _events) =
            Shim::connect(supervisor.dir.path().join(protocol::files::SOCKET)).await.expect("it answers");

        for feature in always.into_iter().chain(others) {
            supervisor.requests.lock().expect("lock").clear();
            let error = error_of(&shim, feature).await;
            let reached = supervisor.requests.lock().expect("lock").len();

            let case = format!("{feature} at level {feature_level}: {error}");
            if feature_level >= MIN_FEATURE_LEVEL || always.contains(&feature) {
                assert!(matches!(error, ShimError::Refused(_)) && reached == 1, "{case}");
            } else {
                assert!(matches!(error, ShimError::Unsupported) && reached == 0, "{case}");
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
}
