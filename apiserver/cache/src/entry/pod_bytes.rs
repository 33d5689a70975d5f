//! Reads and replaces parts of an encoded pod. Decoding a whole pod takes a hundred allocations, and the busiest
//! callers need only a few of its fields.

use std::collections::BTreeMap;

use minipod_proto::v1::{Pod, PodStatus};
use prost::{
    DecodeError, Message,
    encoding::{
        DecodeContext, WireType, btree_map, decode_key, decode_varint, encode_key, encode_varint, message, skip_field,
        string,
    },
};

use crate::field_numbers::{
    container::{NAME, RESOURCES, RESTART_POLICY},
    object_meta::LABELS,
    pod::{METADATA, SPEC, STATUS},
    pod_spec::{self, CONTAINERS, INIT_CONTAINERS, NODE_NAME, OVERHEAD},
    pod_status::{CONDITIONS, MESSAGE, PHASE, POD_IP, QOS_CLASS, REASON},
};

/// How much of a field is decoded.
#[derive(Clone, Copy)]
pub enum DecodeDepth {
    /// The entire field.
    All,
    /// The field is a message, and the [`FieldMask`] is applied to each of its fields.
    Parts,
    /// The field is skipped.
    Nothing,
}

/// Decides how much of a field to decode, given its path of protobuf field numbers.
pub type FieldMask = fn(&[u32]) -> DecodeDepth;

/// Selects the pod's *head*: its metadata, phase and IP address.
pub(super) fn for_head(path: &[u32]) -> DecodeDepth {
    match path {
        [STATUS] => DecodeDepth::Parts,
        [METADATA] | [STATUS, PHASE | POD_IP] => DecodeDepth::All,
        _ => DecodeDepth::Nothing,
    }
}

/// The fields needed to merge a node agent's status report, if no resize is in progress.
pub fn for_report(path: &[u32]) -> DecodeDepth {
    match path {
        [SPEC | STATUS] | [SPEC, INIT_CONTAINERS | CONTAINERS] => DecodeDepth::Parts,
        [SPEC, NODE_NAME | OVERHEAD | pod_spec::RESOURCES] | [SPEC, _, NAME | RESOURCES | RESTART_POLICY] => {
            DecodeDepth::All
        }
        [STATUS, PHASE | CONDITIONS | MESSAGE | REASON | QOS_CLASS] => DecodeDepth::All,
        _ => DecodeDepth::Nothing,
    }
}

/// Decodes only the selected fields of a pod.
///
/// # Errors
/// When the bytes are invalid. Corruption inside a skipped field is not detected.
pub fn decode(bytes: &[u8], selection: FieldMask) -> Result<Pod, DecodeError> {
    let mut selected = Vec::with_capacity(bytes.len());
    copy_selected(bytes, selection, &mut Vec::with_capacity(4), &mut selected)?;
    Pod::decode(selected.as_slice())
}

/// Decodes only the labels. This works for every kind, because `metadata` has the same field number in all of them.
pub(super) fn labels(mut object: &[u8]) -> Result<BTreeMap<String, String>, DecodeError> {
    let mut labels = BTreeMap::new();
    while !object.is_empty() {
        let Field { number: METADATA, content: Some(mut metadata), .. } = Field::take(&mut object)? else { continue };
        while !metadata.is_empty() {
            let (number, wire_type) = decode_key(&mut metadata)?;
            let context = DecodeContext::default();
            if number == LABELS {
                btree_map::merge(string::merge, string::merge, &mut labels, &mut metadata, context)?;
            } else {
                skip_field(wire_type, number, &mut metadata, context)?;
            }
        }
    }

    Ok(labels)
}

fn copy_selected(
    mut bytes: &[u8],
    selection: FieldMask,
    path: &mut Vec<u32>,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    while !bytes.is_empty() {
        let field = Field::take(&mut bytes)?;
        path.push(field.number);
        match (selection(path), field.content) {
            (DecodeDepth::Nothing, _) => {}
            (DecodeDepth::Parts, Some(content)) => {
                let mut selected = Vec::with_capacity(content.len());
                copy_selected(content, selection, path, &mut selected)?;
                encode_key(field.number, WireType::LengthDelimited, out);
                encode_varint(selected.len() as u64, out);
                out.extend_from_slice(&selected);
            }
            (DecodeDepth::All | DecodeDepth::Parts, _) => out.extend_from_slice(field.whole),
        }
        path.pop();
    }

    Ok(())
}

/// One field of an encoded message.
struct Field<'a> {
    number: u32,
    /// The field's bytes, including its tag and length.
    whole: &'a [u8],
    /// The payload; `None` if the field is not length-delimited, such as an integer.
    content: Option<&'a [u8]>,
}

impl<'a> Field<'a> {
    /// Consumes the first field of `bytes`.
    fn take(bytes: &mut &'a [u8]) -> Result<Field<'a>, DecodeError> {
        let start = *bytes;
        let (number, wire_type) = decode_key(bytes)?;
        let mut value = *bytes;
        skip_field(wire_type, number, bytes, DecodeContext::default())?;
        let has_length = wire_type == WireType::LengthDelimited && decode_varint(&mut value).is_ok();
        let content = has_length.then(|| &value[..value.len() - bytes.len()]);
        Ok(Field { number, whole: &start[..start.len() - bytes.len()], content })
    }
}

/// Splits a pod into the bytes before its status, and the status. The status is the last field of a stored pod. `None`
/// if the pod has no status.
pub fn split(pod: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = pod;
    loop {
        let before = &pod[..pod.len() - rest.len()];
        let field = Field::take(&mut rest).ok()?;
        if field.number == STATUS {
            return Some((before, field.content?));
        }
    }
}

/// Replaces the pod's status. `None` if the pod has no status, or it is unchanged.
pub fn with_status(pod: &[u8], status: &PodStatus) -> Option<Vec<u8>> {
    let (before, old) = split(pod)?;
    let mut new = Vec::with_capacity(pod.len() + old.len());
    new.extend_from_slice(before);
    message::encode(STATUS, status, &mut new);
    (split(&new)?.1 != old).then_some(new)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::{entry::with_revision, test_rng::TestRng};

    fn pod() -> Pod {
        let container = |name: &str| {
            json!({
                "name": name,
                "envFrom": [{"secretRef": {"name": name}}],
                "env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": name, "key": "a"}}}],
                "resources": {"requests": {"cpu": "1"}},
            })
        };
        let pod = json!({
            "metadata": {"uid": "u", "labels": {"app": "web"}, "ownerReferences": [{"uid": "owner"}]},
            "spec": {
                "nodeName": "n",
                "priority": 7,
                "initContainers": [container("init")],
                "containers": [container("app")],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
            },
            "status": {
                "phase": "Running",
                "conditions": [{"type": "PodResizePending", "status": "True", "reason": "Deferred"}],
                "containerStatuses": [{"name": "app", "restartCount": 3}],
            },
        });
        let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
        let meta = pod.metadata.get_or_insert_default();
        (meta.generation, meta.deletion_timestamp) = (2, Some(Time::default()));
        pod
    }

    #[test]
    fn the_selected_fields_are_those_of_the_whole_pod_whatever_its_bytes() {
        let mut rng = TestRng(1);
        let mut valid = 0;
        for round in 0..5_000 {
            let mut bytes = pod().encode_to_vec();
            for _ in 0..rng.roll(3) {
                let at = rng.roll(bytes.len() as u64) as usize;
                bytes[at] = rng.roll(256) as u8;
            }
            if rng.one_in(10) {
                bytes.truncate(rng.roll(bytes.len() as u64) as usize);
            }

            let selected = decode(&bytes, for_head);
            let labels = labels(&bytes);
            assert!(split(&bytes).is_none_or(|(before, _)| bytes.starts_with(before)), "round {round}");

            if let Ok(whole) = Pod::decode(bytes.as_slice()) {
                let head = |pod: &Pod| (pod.metadata.clone(), pod.status().phase.clone());
                assert_eq!(selected.as_ref().map(head), Ok(head(&whole)), "round {round}");
                assert_eq!(labels, Ok(whole.metadata.unwrap_or_default().labels), "round {round}");
                valid += 1;
            }
        }

        assert!((1_000..4_900).contains(&valid), "{valid} valid pods");
    }

    #[test]
    fn another_status_replaces_the_old_one_and_the_appended_revision() {
        let mut pod = pod();
        let cached = with_revision(&pod.encode_to_vec(), 9);
        assert_eq!(with_status(&cached, pod.status()), None);
        pod.status_mut().conditions.clear();
        assert_eq!(with_status(&cached, pod.status()), Some(pod.encode_to_vec()));
        let status = pod.status.take().expect("a status");
        assert_eq!(with_status(&with_revision(&pod.encode_to_vec(), 9), &status), None);
    }
}
