//! Compiles the Kubernetes .proto files and minipod's in `own/`. The build script of minipod-api-types also includes
//! this module.

#[path = "../../../proto/src/api_level.rs"]
mod api_level;
#[path = "newer.rs"]
mod newer;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

// Only the crate's files are used.
use k8s_rs_pb as _;
use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// The crate that ships the Kubernetes .proto files.
const PROTO_CRATE: &str = "k8s-rs-pb";
/// Must match the version in Cargo.toml.
const PROTO_CRATE_VERSION: &str = "=0.5.0";
/// The Kubernetes minor version of the files in `PROTO_CRATE`. `newer.rs` lists the changes since then.
const PROTO_CRATE_MINOR: u32 = 35;
const _: () = assert!(newer::MINOR == api_level::MINOR, "newer.rs must describe the release in api_level.rs");
/// The directories of the API groups that minipod serves.
const GROUPS: &str = "api/admissionregistration/v1 api/apps/v1 api/authentication/v1 api/authorization/v1 \
    api/autoscaling/v1 api/autoscaling/v2 api/batch/v1 api/certificates/v1 api/coordination/v1 api/core/v1 \
    api/discovery/v1 api/events/v1 api/flowcontrol/v1 api/networking/v1 api/node/v1 api/policy/v1 api/rbac/v1 \
    api/resource/v1 api/scheduling/v1 api/storage/v1 apiextensions_apiserver/pkg/apis/apiextensions/v1 \
    kube_aggregator/pkg/apis/apiregistration/v1";

pub type Failure = Box<dyn std::error::Error>;

/// A message of a .proto file.
pub struct Definition {
    /// The name with its package, such as `api.core.v1.Pod`.
    pub name: String,
    /// The description, and markers such as `+structType=atomic`.
    pub comment: String,
    pub fields: Vec<FieldDefinition>,
}

pub struct FieldDefinition {
    pub name: String,
    pub number: i32,
    /// `one`, `list` or `map`.
    pub shape: &'static str,
    /// The type of each value: a scalar type such as `string`, or a fully qualified message name.
    pub value: String,
    pub comment: String,
}

/// The messages of the Kubernetes version that minipod serves, plus minipod's own. `out` is the build script's output
/// directory.
pub fn messages(out: &Path) -> Result<Vec<Definition>, Failure> {
    newer::apply(files(out)?.iter().flat_map(messages_of).collect())
}

fn messages_of(file: &FileDescriptorProto) -> Vec<Definition> {
    let locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let comments: HashMap<&[i32], &str> = locations.map(|at| (at.path.as_slice(), at.leading_comments())).collect();
    let comment = |path: &[i32]| comments.get(path).copied().unwrap_or_default().to_owned();
    let mut messages = Vec::new();

    // A comment's path consists of field numbers from descriptor.proto: 4 is `message_type`, and 2 is `field`.
    for (index, message) in (0..).zip(&file.message_type) {
        let mut fields = Vec::new();
        for (position, field) in (0..).zip(&message.field) {
            let (shape, value) = shape_and_value(message, field);
            let name = field.name().to_owned();
            let comment = comment(&[4, index, 2, position]);
            fields.push(FieldDefinition { name, number: field.number(), shape, value: value.to_owned(), comment });
        }
        let name = format!("{}.{}", file.package(), message.name());
        messages.push(Definition { name, comment: comment(&[4, index]), fields });
    }

    messages
}

fn files(out: &Path) -> Result<Vec<FileDescriptorProto>, Failure> {
    let descriptors = out.join("descriptors.bin");
    let own = env::current_dir()?.join("../kube-schema/own");
    let mut protoc = Command::new(env::var_os("PROTOC").unwrap_or_else(|| "protoc".into()));
    protoc.current_dir(find_definitions(out)?).args(["--include_imports", "--include_source_info", "-I.", "-o"]);
    protoc.arg(&descriptors).arg("-I").arg(own);
    protoc.args(["alerts.proto", "images.proto", "sidecar.proto", "volumes.proto"]);
    protoc.arg(format!("{}/generated.proto", newer::BETA.replace('.', "/")));
    run(protoc.args(GROUPS.split(' ').map(|group| format!("{group}/generated.proto"))))?;
    Ok(FileDescriptorSet::decode(fs::read(descriptors)?.as_slice())?.file)
}

fn run(command: &mut Command) -> Result<Vec<u8>, Failure> {
    let output = command.output().map_err(|error| format!("run {:?}: {error}", command.get_program()))?;
    if !output.status.success() {
        return Err(format!("{command:?} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(output.stdout)
}

/// Finds the directory of the .proto files in `PROTO_CRATE` with `cargo metadata`. The command runs on a dummy package
/// that depends only on that crate. On the workspace, it would need crates that a plain build does not download.
fn find_definitions(out: &Path) -> Result<PathBuf, Failure> {
    let name = PROTO_CRATE;
    let version = PROTO_CRATE_VERSION;

    let package = out.join("question");
    fs::create_dir_all(package.join("src"))?;
    fs::write(package.join("src/lib.rs"), "")?;
    let dependency = format!("{name} = {{ version = '{version}', default-features = false }}");
    let manifest =
        format!("[package]\nname = 'question'\nedition = '2024'\n[dependencies]\n{dependency}\n[workspace]\n");
    fs::write(package.join("Cargo.toml"), manifest)?;

    // With the workspace's lock file, cargo needs only crates that it has already downloaded.
    fs::copy("../../Cargo.lock", package.join("Cargo.lock"))?;
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["metadata", "--format-version=1", "--offline", "--filter-platform", &env::var("HOST")?]);
    let output = run(cargo.arg("--manifest-path").arg(package.join("Cargo.toml")))?;
    let output: serde_json::Value = serde_json::from_slice(&output)?;
    let proto_crate = output["packages"].as_array().into_iter().flatten().find(|package| package["name"] == name);
    let manifest =
        proto_crate.and_then(|package| package["manifest_path"].as_str()).ok_or("cargo does not know the carrier")?;
    Ok(Path::new(manifest).with_file_name(format!("src/v1_{PROTO_CRATE_MINOR}")))
}

/// Whether the field is one value, a list or a map, and the type of each value.
fn shape_and_value<'a>(message: &'a DescriptorProto, field: &'a FieldDescriptorProto) -> (&'static str, &'a str) {
    let last_name = field.type_name().rsplit('.').next();
    // protoc describes a map as a list of nested messages, each with a key and a value.
    match message.nested_type.iter().find(|entry| Some(entry.name()) == last_name).and_then(|entry| entry.field.get(1))
    {
        Some(value) => ("map", type_of(value)),
        None if field.label() == Label::Repeated => ("list", type_of(field)),
        None => ("one", type_of(field)),
    }
}

fn type_of(field: &FieldDescriptorProto) -> &str {
    match field.r#type() {
        Type::Message => field.type_name().trim_start_matches('.'),
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Bool => "bool",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Double => "double",
        other => panic!("{}: the table has no type for {other:?}", field.name()),
    }
}
