//! A CSI driver for tests, which runs in a pod. Its "storage system" is the directory `/state`, which all nodes and the
//! test share. `minipod_tests::storage` describes the files there.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_nodeagent_storage::csi::registration::registration_server::{Registration, RegistrationServer};
use minipod_nodeagent_storage::csi::registration::{self, Outcome, Plugin};
use minipod_nodeagent_storage::csi::v1::node_capabilities::{Entry, Rpc};
use minipod_nodeagent_storage::csi::v1::node_info::Topology;
use minipod_nodeagent_storage::csi::v1::node_server::{Node, NodeServer};
use minipod_nodeagent_storage::csi::v1::{
    Capability, Empty, ExpandRequest, NodeCapabilities, NodeInfo, PublishRequest, StageRequest, UndoRequest,
};
use nix::mount::{MsFlags, mount, umount};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

const SOCKET: &str = "/var/lib/kubelet/plugins_registry/test.sock";

type RpcResult<T = Empty> = tonic::Result<Response<T>>;

#[derive(Clone)]
struct Driver {
    name: String,
    node: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let driver = Driver { name: std::env::var("DRIVER")?, node: std::env::var("NODE")? };
    // The first run finds no old socket.
    let _ = fs::remove_file(SOCKET);
    let connections = UnixListenerStream::new(tokio::net::UnixListener::bind(SOCKET)?);
    let server = tonic::transport::Server::builder().add_service(RegistrationServer::new(driver.clone()));
    Ok(server.add_service(NodeServer::new(driver)).serve_with_incoming(connections).await?)
}

fn state(name: &str) -> PathBuf {
    Path::new("/state").join(name)
}

fn append(file: &str, line: &str) -> io::Result<()> {
    fs::File::options().create(true).append(true).open(state(file))?.write_all(format!("{line}\n").as_bytes())
}

fn mount_points() -> io::Result<Vec<String>> {
    let list = fs::read_to_string("/proc/self/mountinfo")?;
    Ok(list.lines().filter_map(|line| line.split(' ').nth(4)).map(str::to_owned).collect())
}

fn is_mounted(path: &str) -> io::Result<bool> {
    Ok(mount_points()?.iter().any(|point| point == path))
}

fn bind(source: &Path, target: &str) -> io::Result<()> {
    if !is_mounted(target)? {
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    }
    Ok(())
}

fn unbind(target: &str) -> io::Result<()> {
    if is_mounted(target)? { Ok(umount(target)?) } else { Ok(()) }
}

/// Injects the fault that the test has configured for this point, if any.
async fn pass(point: &str, handle: &str) -> tonic::Result<()> {
    let file = state(&format!("fault-{point}-{handle}"));
    while let Ok(fault) = fs::read_to_string(&file) {
        fs::write(state(&format!("reached-{point}-{handle}")), "")?;
        if fault == "Fail" {
            return Err(Status::internal(format!("the test fails {point}")));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

impl Driver {
    async fn call(&self, name: &str, handle: &str, details: String, work: impl Fn() -> io::Result<()>) -> RpcResult {
        pass(&format!("before-{name}"), handle).await?;
        append("calls", &format!("{} {name} {handle} {details}", self.node))?;
        work()?;
        pass(&format!("after-{name}"), handle).await?;
        Ok(Response::new(Empty {}))
    }

    fn require(&self, holds: bool, handle: &str, violation: &str) -> io::Result<()> {
        if holds { Ok(()) } else { append("violations", &format!("{handle} on {}: {violation}", self.node)) }
    }
}

#[tonic::async_trait]
impl Node for Driver {
    async fn node_get_info(&self, _: Request<Empty>) -> RpcResult<NodeInfo> {
        pass("before-info", &self.node).await?;
        let topology = Some(Topology { labels: [(format!("{}/rack", self.name), self.node.clone())].into() });
        Ok(Response::new(NodeInfo { node_id: format!("id-of-{}", self.node), max_volumes: 30, topology }))
    }

    async fn node_get_capabilities(&self, _: Request<Empty>) -> RpcResult<NodeCapabilities> {
        pass("before-capabilities", &self.node).await?;
        let entry = |capability: Capability| Entry { rpc: Some(Rpc { capability: capability.into() }) };
        Ok(Response::new(NodeCapabilities { entries: [Capability::Stage, Capability::Expand].map(entry).into() }))
    }

    async fn node_stage_volume(&self, request: Request<StageRequest>) -> RpcResult {
        let StageRequest { handle, staging_path, .. } = request.get_ref();
        let work = || {
            let attached = fs::read_to_string(state(&format!("attached-{handle}"))).unwrap_or_default();
            self.require(attached == self.node, handle, "staged without an attachment")?;
            fs::write(state(&format!("staged-{handle}")), &self.node)?;
            bind(&state(&format!("data-{handle}")), staging_path)
        };
        self.call("stage", handle, format!("{:?}", request.get_ref()), work).await
    }

    async fn node_publish_volume(&self, request: Request<PublishRequest>) -> RpcResult {
        let PublishRequest { handle, staging_path, target_path, attributes, .. } = request.get_ref();
        let work = || {
            if let Some(device) = attributes.get("device") {
                fs::File::options().create(true).append(true).open(target_path)?;
                return bind(Path::new(device), target_path);
            }
            if !Path::new(target_path).exists() {
                fs::create_dir(target_path)?;
            }
            if staging_path.is_empty() {
                return bind(&state("data-inline"), target_path);
            }

            self.require(is_mounted(staging_path)?, handle, "published without being staged")?;
            bind(Path::new(staging_path), target_path)
        };
        self.call("publish", handle, format!("{:?}", request.get_ref()), work).await
    }

    async fn node_expand_volume(&self, request: Request<ExpandRequest>) -> RpcResult {
        let ExpandRequest { handle, target_path, .. } = request.get_ref();
        let work = || self.require(is_mounted(target_path)?, handle, "expanded without being published");
        self.call("expand", handle, format!("{:?}", request.get_ref()), work).await
    }

    async fn node_unpublish_volume(&self, request: Request<UndoRequest>) -> RpcResult {
        let UndoRequest { handle, path } = request.get_ref();
        let lies = state(&format!("lie-{handle}")).exists();
        self.call("unpublish", handle, String::new(), || if lies { Ok(()) } else { unbind(path) }).await
    }

    async fn node_unstage_volume(&self, request: Request<UndoRequest>) -> RpcResult {
        let UndoRequest { handle, path } = request.get_ref();
        let work = || {
            let is_published = mount_points()?.iter().any(|point| point.ends_with(&format!("~csi/{handle}/mount")));
            self.require(!is_published, handle, "unstaged while it is published")?;
            unbind(path)?;
            let note = state(&format!("staged-{handle}"));
            if fs::read_to_string(&note).is_ok_and(|node| node == self.node) { fs::remove_file(note) } else { Ok(()) }
        };
        self.call("unstage", handle, String::new(), work).await
    }
}

#[tonic::async_trait]
impl Registration for Driver {
    async fn get_info(&self, _: Request<registration::Empty>) -> RpcResult<Plugin> {
        pass("before-register", &self.node).await?;
        let versions = vec!["1.0.0".to_owned()];
        Ok(Response::new(Plugin {
            kind: "CSIPlugin".into(),
            name: self.name.clone(),
            endpoint: SOCKET.into(),
            versions,
        }))
    }

    async fn notify_registration_status(&self, request: Request<Outcome>) -> RpcResult<registration::Empty> {
        append("calls", &format!("{} registered {:?}", self.node, request.get_ref()))?;
        Ok(Response::new(registration::Empty {}))
    }
}
