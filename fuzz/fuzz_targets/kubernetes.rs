//! Fuzzes our own parsers for what Kubernetes' clients send. Each input is tried as a pod in protobuf, as frames of
//! SPDY, and as a pod and a strategic merge patch in two lines of JSON.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_kube_schema::{Message, protobuf, strategic};

fuzz_target!(|input: &[u8]| {
    let mut body = b"k8s\0\n\t\n\x02v1\x12\x03Pod".to_vec();
    prost::encoding::bytes::encode(2, &input.to_vec(), &mut body);
    assert!(protobuf::to_json(&body).ok().is_none_or(|pod| pod["kind"] == "Pod"));

    let mut decoder = minipod_spdy::Decoder::default();
    decoder.push(input);
    while let Ok(Some(_)) = decoder.next_frame() {}

    let mut values = input.split(|byte| *byte == b'\n').map(serde_json::from_slice);
    if let (Some(Ok(pod)), Some(Ok(patch))) = (values.next(), values.next()) {
        let patched = strategic::apply(Message::of_kind("v1", "Pod").expect("a pod"), pod, patch);
        assert!(patched.ok().is_none_or(|pod| pod.is_object()));
    }
});
