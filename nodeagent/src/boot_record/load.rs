//! Reads the boot record. A damaged or locked file costs only the pods that need it.

use std::collections::BTreeMap;

use minipod_proto::Resource;
use minipod_proto::v1::{GatewayChanges, Pod, Routes};
use prost::Message;

use super::{BootRecord, GATEWAY, POD_PREFIX, ROUTES, RecordedPod, is_secret};
use crate::manifest::Uid;
use crate::report::chain;

/// The content of the boot record.
#[derive(Default)]
pub struct LoadedRecord {
    /// The pods that may start.
    pub pods: Vec<(Uid, Pod)>,
    /// The pods that wait for an API server.
    pub waiting: Vec<WaitingPod>,
    /// The sources of `pods`, by the names of their files.
    pub sources: BTreeMap<String, Vec<u8>>,
    /// The routes to other nodes.
    pub routes: Option<Routes>,
    /// The gateway's table.
    pub gateway: Option<GatewayChanges>,
    /// What else could not be read, as sentences.
    pub notes: Vec<String>,
}

/// A pod that does not start without an API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Why it waits.
    pub reason: String,
}

impl WaitingPod {
    /// The entry for this pod.
    #[must_use]
    pub fn of(pod: &Pod, reason: String) -> WaitingPod {
        WaitingPod { namespace: pod.namespace().to_owned(), name: pod.name().to_owned(), reason }
    }
}

impl BootRecord {
    /// Reads all files.
    pub fn load(&mut self) -> LoadedRecord {
        let names = self.files.names();
        let unsealed = if names.iter().any(|name| is_secret(name)) { self.files.unseal() } else { Ok(()) };
        let read = |name: &str| match &unsealed {
            Err(error) if is_secret(name) => Err(format!("the node's Secrets cannot be unsealed: {error}")),
            _ => self.files.read(name).map_err(|error| chain(&error)),
        };

        let mut record = LoadedRecord::default();
        for name in &names {
            let (loaded, effect) = match name.as_str() {
                ROUTES => {
                    (decode(read(name)).map(|routes| record.routes = Some(routes)), "other nodes are unreachable")
                }
                GATEWAY => (decode(read(name)).map(|table| record.gateway = Some(table)), "no site is served"),
                _ if name.starts_with(POD_PREFIX) => {
                    (decode(read(name)).map(|pod| self.add_pod(pod, read, &mut record)), "a pod is missing")
                }
                _ => continue,
            };
            record.notes.extend(loaded.err().map(|error| format!("{effect}: {error}")));
        }
        record
    }

    fn add_pod(
        &self,
        recorded: RecordedPod,
        read: impl Fn(&str) -> Result<Vec<u8>, String>,
        record: &mut LoadedRecord,
    ) {
        let RecordedPod { pod, sources, wait_reason } = recorded;
        let Some((uid, pod)) = pod.and_then(|pod| Some((Uid::of(&pod)?, pod))) else { return };
        if !wait_reason.is_empty() {
            return record.waiting.push(WaitingPod::of(&pod, wait_reason));
        }
        // The pod was removed just before the node went down.
        if !self.paths.pod(&uid).data.exists() {
            return;
        }

        let missing = sources.into_iter().filter(|name| !record.sources.contains_key(name));
        match missing.map(|name| read(&name).map(|content| (name, content))).collect::<Result<Vec<_>, _>>() {
            Ok(sources) => {
                record.sources.extend(sources);
                record.pods.push((uid, pod));
            }
            Err(reason) => record.waiting.push(WaitingPod::of(&pod, reason)),
        }
    }
}

fn decode<T: Message + Default>(content: Result<Vec<u8>, String>) -> Result<T, String> {
    T::decode(content?.as_slice()).map_err(|error| error.to_string())
}
