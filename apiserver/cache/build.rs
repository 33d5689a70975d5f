//! Generates protobuf field numbers from minipod's .proto files: a module for each message, with a constant for each
//! field, such as `pod_spec::NODE_NAME`.

use std::{env, fmt::Write as _, fs, path::PathBuf, process::Command};

use prost::Message;
use prost_types::FileDescriptorSet;

const PROTO_ROOT: &str = "../../proto/proto";

fn main() {
    println!("cargo::rerun-if-changed={PROTO_ROOT}");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let descriptors = out.join("descriptors.bin");
    let mut protoc = Command::new(env::var_os("PROTOC").unwrap_or_else(|| "protoc".into()));
    protoc.arg(format!("--descriptor_set_out={}", descriptors.display()));
    protoc.args(["--proto_path", PROTO_ROOT, "minipod/v1/core.proto", "minipod/v1/api.proto"]);
    let status = protoc.status().expect("run protoc; install it with `apt-get install protobuf-compiler`");
    assert!(status.success(), "protoc refuses the .proto files");
    let descriptors = fs::read(descriptors).expect("protoc wrote its output");
    let set = FileDescriptorSet::decode(descriptors.as_slice()).expect("protoc writes a FileDescriptorSet");

    let mut code = String::new();
    for message in set.file.iter().flat_map(|file| &file.message_type) {
        let _ = writeln!(code, "pub mod {} {{", snake_case(message.name()));
        for field in &message.field {
            let name = snake_case(field.name()).to_ascii_uppercase();
            let _ = writeln!(code, "    pub const {name}: u32 = {};", field.number());
        }
        code.push_str("}\n");
    }
    fs::write(out.join("field_numbers.rs"), code).expect("write field_numbers.rs");
}

/// Turns `PodSpec` into `pod_spec`, and `podIP` into `pod_ip`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    let mut follows_lower_case = false;
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && follows_lower_case {
            snake.push('_');
        }
        follows_lower_case = letter.is_ascii_lowercase();
        snake.push(letter.to_ascii_lowercase());
    }

    snake
}
