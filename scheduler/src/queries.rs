//! Serves the user queries that API servers forward to the scheduler: why a pod is pending (`minictl why`), and where
//! new pods would run (`minictl fit`). One task per API server keeps a gRPC stream open. The protocol calls a query a
//! `SchedulerQuestion`. A response has a *verdict* for each node (why the pod does not fit there) and a *remedy* (a
//! suggested fix).
//!
//! Only the scheduling loop may use the [`Planner`], which holds the cluster state. So the loop computes each response
//! in time slices of a few milliseconds, and schedules pods in between.
//!
//! ```text
//!  API server ─SchedulerQuestion─▶ task ─QueryRequest─▶ loop ─oneshot─▶ task ─SchedulerMessage─▶ API server
//! ```

use std::time::Duration;

use minipod_client::Client;
use minipod_component_base::shutdown::Shutdown;
use minipod_proto::v1::node_verdict::Short;
use minipod_proto::v1::remedy::Pod as VictimPod;
use minipod_proto::v1::scheduler_message::{Failure, Hello, Message};
use minipod_proto::v1::scheduler_question::Question as Query;
use minipod_proto::v1::{
    Explanation, FitRequest, FitResponse, NodeVerdict, Remedy, SchedulerMessage, SchedulerQuestion, fit_response,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::claims::Claims;
use crate::plan::{self, Diagnosis, DiagnosisProgress, DiagnosisTask, Planner, PodInfo, PodState, Reason};

/// Maximum number of queries queued for the scheduling loop, across all API servers.
const MAX_QUEUED_QUERIES: usize = 16;
/// Number of node verdicts that one slice converts into API messages. That takes about a millisecond.
const NODES_PER_SLICE: usize = 500;
/// Maximum number of unsent responses per API server.
const MAX_QUEUED_RESPONSES: usize = 16;
/// Initial back-off before a broken stream is reopened.
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(250);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of copies of the given pods in one `fit` query. Placing this many takes tens of milliseconds.
const MAX_COPIES: i32 = 10_000;

/// A query with the channel for its response.
#[derive(Debug)]
pub struct QueryRequest {
    query: Query,
    reply: oneshot::Sender<Message>,
}

/// Keeps a stream open to each of the client's API servers until shutdown. The returned receiver yields the queries.
pub fn listen(client: &Client, name: &str, shutdown: &Shutdown) -> mpsc::Receiver<QueryRequest> {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_QUERIES);
    for server in client.each() {
        tokio::spawn(maintain_stream(server, name.to_owned(), sender.clone(), shutdown.clone()));
    }
    receiver
}

/// Keeps a stream to one API server open until shutdown.
async fn maintain_stream(server: Client, name: String, queries: mpsc::Sender<QueryRequest>, shutdown: Shutdown) {
    let mut delay = MIN_RECONNECT_DELAY;
    loop {
        // Cancel safe: `serve_stream` is only cancelled at shutdown, when the process is about to exit.
        let ended = tokio::select! {
            ended = serve_stream(&server, &name, &queries, &mut delay) => ended,
            () = shutdown.requested() => return,
        };
        tracing::debug!(server = %server.servers(), %ended, "the stream of questions has ended");
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = shutdown.requested() => return,
        }
        delay = (delay * 2).min(MAX_RECONNECT_DELAY);
    }
}

/// Serves one stream until it closes, and returns the reason. Resets the reconnect `delay` once the stream is open.
async fn serve_stream(
    server: &Client,
    name: &str,
    queries: &mpsc::Sender<QueryRequest>,
    delay: &mut Duration,
) -> String {
    let (answers, outbound) = mpsc::channel(MAX_QUEUED_RESPONSES);
    let hello = SchedulerMessage { id: 0, message: Some(Message::Hello(Hello { name: name.to_owned() })) };
    if answers.send(hello).await.is_err() {
        return "it could not be begun".to_owned();
    }

    let mut inbound: Streaming<SchedulerQuestion> = match server.answer(ReceiverStream::new(outbound)).await {
        Ok(inbound) => inbound,
        Err(error) => return error.to_string(),
    };

    *delay = MIN_RECONNECT_DELAY;
    loop {
        let SchedulerQuestion { id, question } = match inbound.message().await {
            Ok(Some(question)) => question,
            Ok(None) => return "the server has closed it".to_owned(),
            Err(status) => return status.to_string(),
        };
        let message = match question {
            Some(query) => forward_query(query, queries).await,
            None => failure(Code::Unimplemented, "this scheduler is older than the question"),
        };
        if answers.send(SchedulerMessage { id, message: Some(message) }).await.is_err() {
            return "the server takes no answers".to_owned();
        }
    }
}

/// Passes a query to the loop and waits for the response.
async fn forward_query(query: Query, queries: &mpsc::Sender<QueryRequest>) -> Message {
    let (reply, response) = oneshot::channel();
    let ending = || failure(Code::Unavailable, "the scheduler is ending");
    if queries.send(QueryRequest { query, reply }).await.is_err() {
        return ending();
    }
    response.await.unwrap_or_else(|_| ending())
}

fn failure(code: Code, message: impl Into<String>) -> Message {
    Message::Failure(Failure { code: code.into(), message: message.into() })
}

/// A query in progress.
#[derive(Debug)]
pub struct RunningQuery {
    work: Work,
    /// Namespace, name and uid of the pod that the query is about, for messages.
    key: String,
    /// Why the pod's PersistentVolumeClaims keep it pending; empty if they do not.
    claims: String,
    reply: oneshot::Sender<Message>,
}

#[derive(Debug)]
enum Work {
    /// The planner finds a *verdict* for each node: the reason why the pod does not fit there.
    CheckNodes(DiagnosisTask),
    /// Converts the verdicts into API messages. `verdicts` holds those converted so far.
    ConvertVerdicts { diagnosis: Box<Diagnosis>, verdicts: Vec<NodeVerdict> },
    /// Finds nodes for the pods of a `fit` query.
    PlaceCopies(Box<FitRequest>),
}

impl RunningQuery {
    /// Accepts a query. The work begins with [`RunningQuery::step`].
    pub fn begin(planner: &Planner, claims: &Claims, question: QueryRequest) -> RunningQuery {
        let QueryRequest { query, reply } = question;
        let (work, key, claims) = match query {
            Query::Explain(explain) => {
                let key = format!("{} (uid {})", explain.key, explain.uid);
                (
                    Work::CheckNodes(planner.start_diagnosis(&explain.uid)),
                    key,
                    claims.waiting_reason(&explain.uid).to_owned(),
                )
            }
            Query::Fit(mut request) => {
                request.pods.iter_mut().for_each(|pod| claims.pin_to_data(pod));
                (Work::PlaceCopies(Box::new(request)), String::new(), String::new())
            }
        };
        RunningQuery { work, key, claims, reply }
    }

    /// Runs the next time slice, using the planner's current state. `name` is the scheduler's name. Returns `None` once
    /// the response is sent, or if the caller has stopped waiting.
    pub fn step(self, planner: &mut Planner, name: &str) -> Option<RunningQuery> {
        let RunningQuery { work, key, claims, reply } = self;
        if reply.is_closed() {
            return None;
        }

        let message = match work {
            Work::CheckNodes(task) => match planner.continue_diagnosis(task) {
                DiagnosisProgress::More(task) => {
                    return Some(RunningQuery { work: Work::CheckNodes(task), key, claims, reply });
                }
                DiagnosisProgress::Done(None) => {
                    let unknown = format!("pod {key} is not known to scheduler {name} yet, or not any more");
                    failure(Code::NotFound, unknown)
                }
                DiagnosisProgress::Done(Some(PodState::Placed(state))) => {
                    // The planner treats a pod as bound while its volumes are being provisioned.
                    let state = if claims.is_empty() { state } else { claims };
                    let scheduler = name.to_owned();
                    let summary = state.clone();
                    Message::Explanation(Explanation { scheduler, summary, state, ..Explanation::default() })
                }
                DiagnosisProgress::Done(Some(PodState::Waits(diagnosis))) => {
                    let diagnosis = Box::new(diagnosis);
                    let verdicts = Vec::with_capacity(diagnosis.why.nodes.len());
                    return Some(RunningQuery {
                        work: Work::ConvertVerdicts { diagnosis, verdicts },
                        key,
                        claims,
                        reply,
                    });
                }
            },
            Work::ConvertVerdicts { diagnosis, mut verdicts } => {
                let nodes = diagnosis.why.nodes.iter().enumerate().skip(verdicts.len()).take(NODES_PER_SLICE);
                verdicts.extend(nodes.map(|(index, node)| verdict(planner, node, diagnosis.remedies.get(index))));
                if verdicts.len() < diagnosis.why.nodes.len() {
                    return Some(RunningQuery {
                        work: Work::ConvertVerdicts { diagnosis, verdicts },
                        key,
                        claims,
                        reply,
                    });
                }

                let Diagnosis { why, tried, note, .. } = *diagnosis;
                let mut response = explanation(name, &why, verdicts, tried);

                // `Claims::for_planner` added a scheduling gate for the unavailable PVC. The user never wrote that
                // gate, so the response omits it.
                if why.gates.contains(&claims) {
                    response.gates.retain(|gate| *gate != claims);
                    response.summary.clone_from(&claims);
                }

                let notes = [note, claims].into_iter().filter(|text| !text.is_empty());
                response.state = notes.collect::<Vec<_>>().join("; ");
                Message::Explanation(response)
            }
            Work::PlaceCopies(request) => fit(planner, name, &request),
        };

        // A send error only means that the caller has stopped waiting.
        let _ = reply.send(message);
        None
    }
}

fn explanation(name: &str, why: &plan::Explanation, nodes: Vec<NodeVerdict>, tried: usize) -> Explanation {
    Explanation {
        scheduler: name.to_owned(),
        summary: why.to_string(),
        gates: why.gates.clone(),
        nodes,
        state: String::new(),
        remedies_tried: i64::try_from(tried).unwrap_or(i64::MAX),
    }
}

fn verdict(planner: &Planner, node: &plan::NodeReason, remedy: Option<&plan::Remedy>) -> NodeVerdict {
    let Some(reason) = &node.reason else {
        return NodeVerdict { node: node.node.clone(), ..NodeVerdict::default() };
    };
    let core = planner.core();
    let short = |short: &minipod_proto::resources::Shortfall| Short {
        resource: short.resource.clone(),
        requested: short.requested,
        free: short.free,
        allocatable: core.allocatable_of(&node.node, &short.resource),
    };
    let shortfalls = match reason {
        Reason::Insufficient(all) => all.iter().map(short).collect(),
        _ => Vec::new(),
    };

    let victim = |info: &PodInfo| VictimPod {
        namespace: info.namespace().to_owned(),
        name: info.name.to_string(),
        priority: info.requirements.priority,
    };
    let remedy = remedy.map(|remedy| Remedy {
        text: remedy.text.clone(),
        evict: remedy.evict.iter().filter_map(|pod| core.pod(*pod)).map(victim).collect(),
        by_preemption: remedy.by_preemption,
    });
    NodeVerdict { node: node.node.clone(), reason: reason.to_string(), kind: reason.kind(), shortfalls, remedy }
}

fn fit(planner: &mut Planner, name: &str, request: &FitRequest) -> Message {
    let copies = match usize::try_from(request.count) {
        Ok(copies) if (1..=MAX_COPIES).contains(&request.count) && !request.pods.is_empty() => copies,
        _ => {
            let count = request.count;
            let pods = request.pods.len();
            return failure(
                Code::InvalidArgument,
                format!("count: {count} copies of {pods} pods: want 1 to {MAX_COPIES} copies of at least one pod"),
            );
        }
    };

    let infos: Result<Vec<PodInfo>, _> = request.pods.iter().map(PodInfo::new).collect();
    let infos = match infos {
        Ok(infos) => infos,
        Err(error) => return failure(Code::InvalidArgument, error.to_string()),
    };
    let fit = planner.fit(&infos, copies);
    let pod = |index: usize| infos.get(index).map_or_else(String::new, |info| info.name.to_string());
    let copy = |copy: usize| i32::try_from(copy + 1).unwrap_or(i32::MAX);
    let placements = fit.placements.iter().map(|(number, index, node)| fit_response::Placement {
        pod: pod(*index),
        copy: copy(*number),
        node: node.clone(),
    });
    let mut response = FitResponse {
        scheduler: name.to_owned(),
        placements: placements.collect(),
        asked: i32::try_from(copies.saturating_mul(infos.len())).unwrap_or(i32::MAX),
        group: fit.group.unwrap_or_default(),
        ..FitResponse::default()
    };

    if let Some(unplaced) = fit.unplaced {
        response.unplaced = pod(unplaced.pod);
        response.unplaced_copy = copy(unplaced.copy);
        let nodes = unplaced.why.nodes.iter().enumerate();
        let nodes = nodes.map(|(index, node)| verdict(planner, node, unplaced.remedies.get(index))).collect();
        response.why = Some(explanation(name, &unplaced.why, nodes, unplaced.tried));
    }

    Message::Fit(response)
}
