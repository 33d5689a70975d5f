//! Fuzzes minipod's own parsers for Kubernetes API requests. Each input is tried in three forms: as a pod in protobuf,
//! as SPDY frames, and as two lines of JSON with a pod and a patch. The patch is tried as a strategic merge patch and
//! as a server-side apply.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_kube_schema::{
    Message, Schema, managed_fields::FieldManager, managed_fields::ManagedFields, protobuf, strategic,
};

fuzz_target!(|input: &[u8]| {
    let mut body = b"k8s\0\n\t\n\x02v1\x12\x03Pod".to_vec();
    prost::encoding::bytes::encode(2, &input.to_vec(), &mut body);
    assert!(protobuf::to_json(&body).ok().is_none_or(|pod| pod["kind"] == "Pod"));

    let mut decoder = minipod_apiserver_kubernetes::spdy::Decoder::default();
    decoder.push(input);
    while let Ok(Some(_)) = decoder.next_frame() {}

    let mut values = input.split(|byte| *byte == b'\n').map(serde_json::from_slice);
    if let (Some(Ok(pod)), Some(Ok(patch))) = (values.next(), values.next()) {
        let (message, mut owners) = (Message::of_kind("v1", "Pod").expect("a pod"), ManagedFields::default());
        if owners.apply(Schema::Message(message), &pod, &patch, &FieldManager::default(), true).is_ok() {
            assert!(ManagedFields::parse(&owners.to_text()).is_some());
        }
        let patched = strategic::apply(message, pod, patch);
        assert!(patched.ok().is_none_or(|pod| pod.is_object()));
    }
});
