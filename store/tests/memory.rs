//! Checks that old versions of keys take little memory, because the datastore compresses them.

use etcd_client::proto::{PbDeleteRequest, PbPutRequest};
use minipod_store::machine::Machine;
use minipod_store::state::{CommandKind, StateMachine, request_command};
use prost::Message as _;

const REVISIONS: u64 = 20_000;
const KEYS: u64 = 300;

/// An object of 3 kB. Objects differ in their name, an id and a time, as the pods of a cluster do.
fn object(name: u64, revision: u64) -> Vec<u8> {
    let id = revision.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut object = format!("name: pod-{name}\nuid: {id:016x}{:016x}\ncreated: {}\n", !id, 1_700_000_000 + revision);
    for container in 0..30 {
        object += &format!("- name: container-{container}\n  image: registry.example/team/image-{container}:1.0\n");
        object += "  command: [sleep, infinity]\n";
    }
    object.into_bytes()
}

#[test]
fn old_versions_take_little_memory() {
    let mut machine = StateMachine::new();
    let shared = machine.shared();
    let mut written = 0;
    for revision in 1..=REVISIONS {
        let name = revision / 2 % KEYS;
        let key = format!("/pods/default/pod-{name}").into_bytes();
        let command = if revision % 2 == 0 {
            let value = object(name, revision);
            written += value.len();
            request_command(CommandKind::Put, &PbPutRequest { key, value, ..Default::default() }.encode_to_vec())
        } else {
            request_command(CommandKind::DeleteRange, &PbDeleteRequest { key, ..Default::default() }.encode_to_vec())
        };
        machine.apply(revision, &command).result.expect("applied");

        // In a real store, the `watch-hub` thread does this in the background.
        shared.compress(16 << 10);
    }

    let memory = shared.read().memory();
    let all = memory.uncompressed + memory.compressed + memory.log + memory.index + memory.queues;
    println!("{written} bytes written, {all} in memory: {memory:?}");
    assert!(written > 25_000_000 && all < written / 8, "{all} of {written} bytes: {memory:?}");
}
