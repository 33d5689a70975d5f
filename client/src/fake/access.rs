//! The fake API server's `PodAccess` (logs, exec, attach, copy, port forwarding) and `Images` services.

use bytes::Bytes;
use futures_util::{StreamExt, stream, stream::BoxStream};
use minipod_component_base::grpc_service;
use minipod_proto::Kind;
use minipod_proto::v1::images_server::Images;
use minipod_proto::v1::pod_access_server::PodAccess;
use minipod_proto::v1::{
    ClusterImageLoadRequest, CopyFrame, ExecFrame, FindRetainedPodsRequest, ImageChunk, ImageConfigRequest,
    ImageConfigResponse, ImageInfo, ImageListRequest, ImageListSummary, ImageLoadRequest, ImageLoadSummary,
    ImagePruneRequest, ImagePullNews, ImagePullRequest, ImageRemoveRequest, ImageSaveRequest, ImageUsersRequest,
    ImageUsersResponse, LogChunk, LogsRequest, Object, PortFrame, RemoveUnusedTagsRequest, RemoveUnusedTagsResponse,
    ResolveTagRequest, ResolvedTag, RestartContainerRequest, RestartContainerResponse, RetainedPodList,
    RetainedPodLogsRequest, WakeWorkloadRequest, copy_frame, exec_frame::Frame, image_list_summary, image_load_request,
    image_load_summary, port_frame,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::cluster_images::LoadIntoClusterStream;
use super::retained_logs::DeletedPodLogsStream;
use super::{RpcResult, Shared, State};

/// Maximum number of frames that wait to be sent to the client.
const EXEC_QUEUE: usize = 4;

type LogsStream = BoxStream<'static, Result<LogChunk, Status>>;
type ExecStream = BoxStream<'static, Result<ExecFrame, Status>>;
type AttachStream = BoxStream<'static, Result<ExecFrame, Status>>;
type CopyStream = BoxStream<'static, Result<CopyFrame, Status>>;
type PortForwardStream = BoxStream<'static, Result<PortFrame, Status>>;

grpc_service! {
    impl PodAccess for Shared {
        type LogsStream;
        type ExecStream;
        type AttachStream;
        type CopyStream;
        type PortForwardStream;
        type DeletedPodLogsStream;
        fn logs(LogsRequest) -> LogsStream;
        fn port_forward(Streaming<PortFrame>) -> PortForwardStream;
        fn copy(Streaming<CopyFrame>) -> CopyStream;
        fn attach(Streaming<ExecFrame>) -> AttachStream;
        fn exec(Streaming<ExecFrame>) -> ExecStream;
        fn find_deleted_pods(FindRetainedPodsRequest) -> RetainedPodList;
        fn deleted_pod_logs(RetainedPodLogsRequest) -> DeletedPodLogsStream;
        fn restart_container(RestartContainerRequest) -> RestartContainerResponse;
        fn wake(WakeWorkloadRequest) -> Object;
    }
}

impl Shared {
    async fn restart_container(&self, _: Request<RestartContainerRequest>) -> RpcResult<RestartContainerResponse> {
        Err(Status::unimplemented("the fake restarts no containers"))
    }

    async fn wake(&self, _: Request<WakeWorkloadRequest>) -> RpcResult<Object> {
        Err(Status::unimplemented("the fake wakes no workloads"))
    }

    /// Sends the log that the test has set, in chunks of seven bytes.
    async fn logs(&self, request: Request<LogsRequest>) -> RpcResult<LogsStream> {
        let request = request.into_inner();
        let mut state = self.call("logs")?;
        let key = format!("{}/{}/{}", request.namespace, request.pod, request.container);
        let log = state.logs.get(&key).cloned();
        let missed_lines = state.missed_lines;
        let follow = request.follow;
        state.log_requests.push(request);

        let log = log.ok_or_else(|| Status::not_found(format!("no log of {key}")))?;
        let chunk = |bytes| Ok(LogChunk { data: log.slice_ref(bytes), missed_lines: 0 });
        let mut chunks: Vec<_> = log.chunks(7).map(chunk).collect();
        chunks.extend((missed_lines > 0).then_some(Ok(LogChunk { data: Bytes::new(), missed_lines })));
        let chunks = stream::iter(chunks);
        Ok(Response::new(if follow { Box::pin(chunks.chain(stream::pending())) } else { Box::pin(chunks) }))
    }

    /// Port 7 echoes its input. Nothing listens on any other port.
    async fn port_forward(&self, request: Request<Streaming<PortFrame>>) -> RpcResult<PortForwardStream> {
        let mut input = request.into_inner();
        drop(self.call("port_forward")?);
        let Some(PortFrame { frame: Some(port_frame::Frame::Start(start)) }) = input.message().await? else {
            return Err(Status::invalid_argument("the first frame must be start"));
        };

        let (sender, receiver) = mpsc::channel(EXEC_QUEUE);
        tokio::spawn(async move {
            if start.port != 7 {
                let refused = Status::failed_precondition(format!("nothing listens on port {}", start.port));
                let _ = sender.send(Err(refused)).await;
                return;
            }

            while let Ok(Some(frame)) = input.message().await {
                let last = matches!(frame.frame, Some(port_frame::Frame::Closed(_)));
                if sender.send(Ok(frame)).await.is_err() || last {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    /// Records copies into containers, so that the test can inspect them. A copy out of a container returns the frames
    /// that the test has set, whatever the path.
    async fn copy(&self, request: Request<Streaming<CopyFrame>>) -> RpcResult<CopyStream> {
        let mut input = request.into_inner();
        let out = self.call("copy")?.copy_out.clone();
        let Some(CopyFrame { frame: Some(copy_frame::Frame::Start(start)) }) = input.message().await? else {
            return Err(Status::invalid_argument("the first frame must be start"));
        };

        if !start.upload {
            let frames: Vec<_> = out.into_iter().map(|frame| Ok(CopyFrame { frame: Some(frame) })).collect();
            return Ok(Response::new(Box::pin(stream::iter(frames))));
        }

        // Responds before the files arrive, like a real server, which only passes the files on to a node.
        let (sender, receiver) = mpsc::channel(EXEC_QUEUE);
        let shared = self.clone();
        tokio::spawn(async move {
            let mut frames = vec![copy_frame::Frame::Start(start)];
            while let Some(frame) = input.message().await.ok().flatten().and_then(|message| message.frame) {
                let last = matches!(frame, copy_frame::Frame::Complete(_));
                frames.push(frame);
                if last {
                    shared.lock().copied_in.push(frames);
                    let _ = sender.send(Ok(CopyFrame { frame: Some(copy_frame::Frame::Done(true)) })).await;
                    return;
                }
            }
            let _ = sender.send(Err(Status::aborted("the copy was broken off"))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    /// With input, every container acts as `cat`, and exits with code 5 at the end of its input. Without input, it
    /// prints `attached` and exits with code 4.
    async fn attach(&self, request: Request<Streaming<ExecFrame>>) -> RpcResult<AttachStream> {
        let mut input = request.into_inner();
        drop(self.call("attach")?);
        let Some(ExecFrame { frame: Some(Frame::Attach(start)) }) = input.message().await? else {
            return Err(Status::invalid_argument("the first frame must be attach"));
        };

        let (sender, receiver) = mpsc::channel(EXEC_QUEUE);
        tokio::spawn(async move {
            if !start.stdin {
                let _ = sender.send(Ok(frame(Frame::Stdout(Bytes::from_static(b"attached\n"))))).await;
                let _ = sender.send(Ok(frame(Frame::ExitCode(4)))).await;
                return;
            }
            cat(&mut input, &sender).await;
            let _ = sender.send(Ok(frame(Frame::ExitCode(5)))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    /// Supports the commands `cat`, `exit N`, `echo TEXT` and `err TEXT`. `err` prints to stderr and exits with code 1.
    /// Any other command fails to start.
    async fn exec(&self, request: Request<Streaming<ExecFrame>>) -> RpcResult<ExecStream> {
        let mut input = request.into_inner();
        drop(self.call("exec")?);
        let Some(ExecFrame { frame: Some(Frame::Start(start)) }) = input.message().await? else {
            return Err(Status::invalid_argument("the first frame must be start"));
        };

        let key = format!("{}/{}", start.namespace, start.pod);
        if !self.lock().objects.contains_key(&(Kind::Pod, key.clone())) {
            return Err(super::objects::not_found(minipod_proto::Kind::Pod, &key));
        }

        let (sender, receiver) = mpsc::channel(EXEC_QUEUE);
        tokio::spawn(async move {
            let words: Vec<&str> = start.command.iter().map(String::as_str).collect();
            let text = |words: &[&str]| Bytes::from(words.join(" ") + "\n");
            let last = match words[..] {
                ["cat"] => cat(&mut input, &sender).await,
                ["exit", code] => Frame::ExitCode(code.parse().unwrap_or(1)),
                ["echo", ref words @ ..] => {
                    let _ = sender.send(Ok(frame(Frame::Stdout(text(words))))).await;
                    Frame::ExitCode(0)
                }
                ["err", ref words @ ..] => {
                    let _ = sender.send(Ok(frame(Frame::Stderr(text(words))))).await;
                    Frame::ExitCode(1)
                }
                _ => Frame::Error(format!("start {:?}: no such file", words.first().unwrap_or(&""))),
            };
            let _ = sender.send(Ok(frame(last))).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

async fn cat(input: &mut Streaming<ExecFrame>, sender: &mpsc::Sender<Result<ExecFrame, Status>>) -> Frame {
    loop {
        match input.message().await {
            Ok(Some(ExecFrame { frame: Some(Frame::Stdin(data)) })) => {
                if sender.send(Ok(frame(Frame::Stdout(data)))).await.is_err() {
                    return Frame::ExitCode(141);
                }
            }
            Ok(Some(ExecFrame { frame: Some(Frame::StdinClosed(_)) })) | Ok(None) => return Frame::ExitCode(0),
            Ok(Some(_)) => {}
            Err(_) => return Frame::ExitCode(129),
        }
    }
}

fn frame(frame: Frame) -> ExecFrame {
    ExecFrame { frame: Some(frame) }
}

fn node_names(state: &State) -> impl Iterator<Item = String> {
    state.objects.keys().filter(|(kind, _)| *kind == Kind::Node).map(|(_, key)| key.clone())
}

fn image_info(name: String, file: &[u8]) -> ImageInfo {
    let size_bytes = i64::try_from(file.len()).unwrap_or(i64::MAX);
    ImageInfo { names: vec![name], digest: "sha256:fake".into(), size_bytes, layers: 1, ..ImageInfo::default() }
}

type SaveStream = ReceiverStream<Result<ImageChunk, Status>>;
type PullStream = ReceiverStream<Result<ImagePullNews, Status>>;

grpc_service! {
    impl Images for Shared {
        type SaveStream;
        type PullStream;
        type LoadIntoClusterStream;
        fn load(Streaming<ImageLoadRequest>) -> ImageLoadSummary;
        fn remove(ImageRemoveRequest) -> ImageListSummary;
        fn save(ImageSaveRequest) -> SaveStream;
        fn pull(ImagePullRequest) -> PullStream;
        fn prune(ImagePruneRequest) -> ImageListSummary;
        fn list(ImageListRequest) -> ImageListSummary = list_images;
        fn load_into_cluster(Streaming<ClusterImageLoadRequest>) -> LoadIntoClusterStream;
        fn list_users(ImageUsersRequest) -> ImageUsersResponse;
        fn remove_unused_tags(RemoveUnusedTagsRequest) -> RemoveUnusedTagsResponse;
        fn resolve_tag(ResolveTagRequest) -> ResolvedTag;
        fn get_config(ImageConfigRequest) -> ImageConfigResponse;
    }
}

impl Shared {
    async fn load(&self, request: Request<Streaming<ImageLoadRequest>>) -> RpcResult<ImageLoadSummary> {
        let mut input = request.into_inner();
        drop(self.call("load")?);
        let Some(ImageLoadRequest { message: Some(image_load_request::Message::Start(start)) }) =
            input.message().await?
        else {
            return Err(Status::invalid_argument("the first message must be start"));
        };

        let mut file = Vec::new();
        let mut complete = false;
        while let Some(message) = input.message().await? {
            match message.message {
                Some(image_load_request::Message::Data(data)) => file.extend_from_slice(&data),
                Some(image_load_request::Message::Complete(_)) => complete = true,
                Some(image_load_request::Message::Start(_)) | None => {}
            }
        }

        if !complete {
            return Err(Status::cancelled("the load was broken off"));
        }

        let name = if start.name.is_empty() { "fake:latest".to_owned() } else { start.name.clone() };
        let image = image_info(name, &file);
        let mut state = self.lock();
        let nodes = if start.nodes.is_empty() { node_names(&state).collect() } else { start.nodes.clone() };
        state.images.push((start, file));
        let per_node = |node| image_load_summary::PerNode { node, images: vec![image.clone()], error: String::new() };
        Ok(Response::new(ImageLoadSummary { nodes: nodes.into_iter().map(per_node).collect() }))
    }

    async fn remove(&self, _: Request<ImageRemoveRequest>) -> RpcResult<ImageListSummary> {
        drop(self.call("remove_images")?);
        Ok(Response::new(ImageListSummary::default()))
    }

    async fn save(&self, _: Request<ImageSaveRequest>) -> RpcResult<SaveStream> {
        drop(self.call("save_image")?);
        Err(Status::not_found("the fake keeps no image"))
    }

    async fn pull(&self, _: Request<ImagePullRequest>) -> RpcResult<PullStream> {
        drop(self.call("pull_image")?);
        Err(Status::failed_precondition("the fake knows no registry"))
    }

    async fn prune(&self, _: Request<ImagePruneRequest>) -> RpcResult<ImageListSummary> {
        let lag = self.call("prune_images")?.lag;
        tokio::time::sleep(lag).await;
        Ok(Response::new(ImageListSummary::default()))
    }

    async fn list_images(&self, request: Request<ImageListRequest>) -> RpcResult<ImageListSummary> {
        let state = self.call("list_images")?;
        let wanted = request.into_inner().nodes;
        let nodes = node_names(&state).filter(|node| wanted.is_empty() || wanted.contains(node));
        let images: Vec<_> = state.images.iter().map(|(start, file)| image_info(start.name.clone(), file)).collect();
        let per_node = |node| image_list_summary::PerNode { node, images: images.clone(), ..Default::default() };
        Ok(Response::new(ImageListSummary { nodes: nodes.map(per_node).collect() }))
    }
}
