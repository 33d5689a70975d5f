//! The `Explaining` gRPC service: forwards user queries (why is this pod pending, would these pods fit) to the
//! schedulers.
//!
//! A scheduler listens only on its health port. Like a node agent, it opens a stream to the API server, sends its name,
//! and receives queries on that stream.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use minipod_apiserver_binding::SchedulerLink;
use minipod_apiserver_runtime::grpc::first_message;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::{grpc_service, lock};
use minipod_proto::{
    Kind, Resource, defaults,
    v1::{
        ExplainRequest, Explanation, FitRequest, FitResponse, Pod, SchedulerMessage, SchedulerQuestion,
        explaining_server::Explaining,
        scheduler_message::{Failure, Message},
        scheduler_question::{Explain, Question},
    },
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

/// Timeout for a scheduler's response. A scheduler that does not respond may be stopped, so the query then goes to
/// another scheduler of the same name.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of queries queued for one scheduler.
const MAX_QUEUED_QUESTIONS: usize = 16;
/// Maximum number of schedulers with an open stream, far more than any cluster needs.
const MAX_STREAMS: usize = 1_024;
/// Maximum number of pods in one query.
const PODS_LIMIT: usize = 1_000;
/// Maximum `count` in a `FitRequest`: the number of copies of its pods.
const COPIES_LIMIT: i32 = 10_000;

/// The `Explaining` gRPC service.
#[derive(Clone)]
pub struct ExplainingApi {
    chain: Arc<WriteChain>,
    schedulers: Arc<Schedulers>,
}

/// The schedulers that have an open stream to this server.
#[derive(Default)]
struct Schedulers {
    /// Changes only while `streams` is locked.
    link: watch::Sender<SchedulerLink>,
    ids: AtomicU64,
    streams: Mutex<BTreeMap<u64, Scheduler>>,
}

struct Scheduler {
    name: String,
    questions: mpsc::Sender<Result<SchedulerQuestion, Status>>,
    /// The callers waiting for a response, by query id.
    waiting: HashMap<u64, oneshot::Sender<Message>>,
}

impl Schedulers {
    fn id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn join(&self, name: String) -> Result<(u64, mpsc::Receiver<Result<SchedulerQuestion, Status>>), ApiError> {
        let (questions, receiver) = mpsc::channel(MAX_QUEUED_QUESTIONS);
        let stream = self.id();
        let mut streams = lock(&self.streams);
        if streams.len() >= MAX_STREAMS {
            return Err(ApiError::TooLarge(format!("{MAX_STREAMS} schedulers have streams here already")));
        }
        if name == defaults::SCHEDULER {
            self.link.send_replace(SchedulerLink::Connected);
        }

        streams.insert(stream, Scheduler { name, questions, waiting: HashMap::new() });
        Ok((stream, receiver))
    }

    fn leave(&self, stream: u64) {
        let mut streams = lock(&self.streams);
        let is_default = |scheduler: &Scheduler| scheduler.name == defaults::SCHEDULER;
        if streams.remove(&stream).as_ref().is_some_and(is_default) && !streams.values().any(is_default) {
            self.link.send_replace(SchedulerLink::LeftAt(minipod_clock::now().into()));
        }
    }

    /// Passes a response to its caller, if the caller is still waiting.
    fn deliver(&self, stream: u64, id: u64, message: Message) {
        let waiting = lock(&self.streams).get_mut(&stream).and_then(|scheduler| scheduler.waiting.remove(&id));
        if let Some(waiting) = waiting {
            let _ = waiting.send(message);
        }
    }

    /// Streams of the schedulers with this name. The newest comes first, because it is the most likely to work.
    fn named(&self, name: &str) -> Vec<u64> {
        let streams = lock(&self.streams);
        streams.iter().rev().filter(|(_, scheduler)| scheduler.name == name).map(|(stream, _)| *stream).collect()
    }

    /// Queries one scheduler. Returns `None` if its stream is closed or full, or if it does not respond in time.
    async fn ask_one(&self, stream: u64, query: Question) -> Option<Message> {
        let id = self.id();
        let (sender, response) = oneshot::channel();
        {
            let mut streams = lock(&self.streams);
            let scheduler = streams.get_mut(&stream)?;
            let query = SchedulerQuestion { id, question: Some(query) };
            scheduler.questions.try_send(Ok(query)).ok()?;
            scheduler.waiting.insert(id, sender);
        }

        let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await;
        if let Some(scheduler) = lock(&self.streams).get_mut(&stream) {
            scheduler.waiting.remove(&id);
        }
        response.ok()?.ok()
    }

    async fn ask(&self, name: &str, query: Question) -> Result<Message, Status> {
        let streams = self.named(name);
        let known = streams.len();
        for stream in streams {
            match self.ask_one(stream, query.clone()).await {
                Some(Message::Failure(Failure { code, message })) => {
                    return Err(Status::new(Code::from_i32(code), message));
                }
                Some(message) => return Ok(message),
                None => {}
            }
        }

        let seconds = RESPONSE_TIMEOUT.as_secs();
        Err(Status::unavailable(match known {
            0 => format!(
                "no scheduler of the name {name:?} is connected to this API server: does one run, and was it told of this server?"
            ),
            _ => format!(
                "{known} schedulers of the name {name:?} are connected, and none has responded within {seconds} s"
            ),
        }))
    }
}

impl ExplainingApi {
    /// Creates the service, which keeps `link` up to date.
    pub fn new(chain: Arc<WriteChain>, link: watch::Sender<SchedulerLink>) -> ExplainingApi {
        ExplainingApi { chain, schedulers: Arc::new(Schedulers { link, ..Schedulers::default() }) }
    }

    /// The pod as the write pipeline (`chain`) would create it. Nothing is stored.
    async fn as_created(&self, mut pod: Pod) -> Result<Pod, ApiError> {
        // A manifest that was read from the cluster has a resourceVersion, which a new object must not have.
        pod.meta_mut().resource_version.clear();
        let object = self.chain.preview(pod.into()).await?;
        Pod::try_from(object).map_err(|_| ApiError::invalid_field("pods", "want pods"))
    }
}

/// The error for a response that does not match the query. This happens if the scheduler is a different implementation
/// or has a different version.
fn unexpected_response() -> Status {
    Status::internal("the scheduler has answered another question than it was asked")
}

type AnswerStream = ReceiverStream<Result<SchedulerQuestion, Status>>;

grpc_service! {
    impl Explaining for ExplainingApi {
        type AnswerStream;
        fn explain(ExplainRequest) -> Explanation;
        fn fit(FitRequest) -> FitResponse;
        fn answer(Streaming<SchedulerMessage>) -> AnswerStream;
    }
}

impl ExplainingApi {
    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<Explanation>, Status> {
        let request = request.into_inner();
        let key = keys::object_key(Kind::Pod, &request.namespace, &request.pod)?;
        let name = format!("{}/{}", request.namespace, request.pod);
        self.chain.registry.cache.wait_until_loaded().await?;
        let entry = self.chain.registry.cache.get(Kind::Pod, &key);
        let pod = entry.as_ref().and_then(|entry| entry.object.as_pod());
        let pod = pod.ok_or(ApiError::NotFound { kind: Kind::Pod, key: name.clone() })?;
        let scheduler = pod.spec().scheduler_name.clone();

        if let Some(node) = pod.node_name() {
            let state = format!("bound to {node}");
            return Ok(Response::new(Explanation {
                scheduler,
                summary: state.clone(),
                state,
                ..Explanation::default()
            }));
        }

        let query = Question::Explain(Explain { uid: pod.uid().to_owned(), key: name });
        match self.schedulers.ask(&scheduler, query).await? {
            Message::Explanation(explanation) => Ok(Response::new(explanation)),
            _ => Err(unexpected_response()),
        }
    }

    async fn fit(&self, request: Request<FitRequest>) -> Result<Response<FitResponse>, Status> {
        let FitRequest { pods, count } = request.into_inner();
        if !(1..=COPIES_LIMIT).contains(&count) {
            return Err(ApiError::invalid_field("count", format!("{count}, want 1 to {COPIES_LIMIT}")).into());
        }
        if pods.is_empty() || pods.len() > PODS_LIMIT {
            return Err(ApiError::invalid_field("pods", format!("{} pods, want 1 to {PODS_LIMIT}", pods.len())).into());
        }

        let mut valid = Vec::with_capacity(pods.len());
        for pod in pods {
            valid.push(self.as_created(pod).await?);
        }

        let scheduler = valid.first().map(|pod| pod.spec().scheduler_name.clone()).unwrap_or_default();
        if let Some(other) = valid.iter().find(|pod| pod.spec().scheduler_name != scheduler) {
            let other = &other.spec().scheduler_name;
            return Err(ApiError::invalid_field(
                "schedulerName",
                format!("{scheduler:?} and {other:?}, want one for all pods"),
            )
            .into());
        }

        match self.schedulers.ask(&scheduler, Question::Fit(FitRequest { pods: valid, count })).await? {
            Message::Fit(fit) => Ok(Response::new(fit)),
            _ => Err(unexpected_response()),
        }
    }

    async fn answer(&self, request: Request<Streaming<SchedulerMessage>>) -> Result<Response<AnswerStream>, Status> {
        let mut inbound = request.into_inner();
        let Some(Message::Hello(hello)) = first_message(&mut inbound).await.message else {
            return Err(ApiError::invalid_field("message", "a scheduler's stream begins with hello").into());
        };

        let (stream, receiver) = self.schedulers.join(hello.name)?;
        let schedulers = Arc::clone(&self.schedulers);
        tokio::spawn(async move {
            // The loop exits when the scheduler disconnects or this server shuts down.
            while let Ok(Some(SchedulerMessage { id, message: Some(message) })) = inbound.message().await {
                schedulers.deliver(stream, id, message);
            }
            schedulers.leave(stream);
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}
