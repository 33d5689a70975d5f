//! Converts pods for older agents that do not support `spec.additions`, the record of what the API server added to a
//! pod.
//!
//! Such an agent would mistake the ServiceAccount token volume for an ordinary projected volume, and would ignore a
//! pod's RuntimeClass. It mounts the token without needing a volume, and refuses to start a pod that has a volume of
//! unknown type.

use minipod_apiserver_cache::{entry::CachedObject, wire::EncodedMessage};
use minipod_proto::{
    runtime, token_volume,
    v1::{Pod, PodList, ServerMessage, Volume, server_message::Message},
};

/// A volume that keeps an old agent from starting the pod. Its name appears in the pod's events.
const BLOCKING_VOLUME: &str = "this-pod-needs-a-newer-agent";

pub(crate) fn convert(message: EncodedMessage) -> EncodedMessage {
    let pod_of = |entry: &CachedObject| entry.object.as_pod().cloned().map(without_additions);
    let converted = match &message {
        EncodedMessage::Snapshot(entries) => {
            let items: Option<Vec<Pod>> = entries.iter().map(|entry| pod_of(entry)).collect();
            items.map(|items| Message::Snapshot(PodList { items, ..PodList::default() }))
        }
        EncodedMessage::Upsert(entry) => pod_of(entry).map(Message::PodUpsert),
        _ => None,
    };
    converted.map_or(message, |converted| EncodedMessage::Plain(Box::new(ServerMessage { message: Some(converted) })))
}

fn without_additions(mut pod: Pod) -> Pod {
    let Some(spec) = &mut pod.spec else { return pod };
    let is_mounted_elsewhere = token_volume::remove(spec).is_some();
    if is_mounted_elsewhere || runtime::missing_handler(spec).is_some() || runtime::other_system(spec).is_some() {
        spec.volumes.insert(0, Volume { name: BLOCKING_VOLUME.to_owned(), ..Volume::default() });
    }
    pod
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Container;

    use super::*;

    #[test]
    fn an_old_agent_gets_no_token_volume_and_runs_no_other_runtime() {
        for (handler, expected) in [("", None), ("runc", None), ("gvisor", Some(BLOCKING_VOLUME))] {
            let mut pod = Pod::default();
            let spec = pod.spec_mut();
            spec.containers.push(Container::default());
            token_volume::add(spec);
            spec.additions.get_or_insert_default().runtime_handler = handler.into();
            assert_eq!(spec.volumes.len(), 1);
            let pod = without_additions(pod);
            assert_eq!(pod.spec().volumes.first().map(|volume| volume.name.as_str()), expected, "{handler}");
            assert_eq!(pod.spec().containers, [Container::default()]);
        }
    }
}
