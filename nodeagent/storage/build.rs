//! Generates the gRPC code for CSI and plugin registration from the files in `proto`.

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=proto");
    let files = ["proto/csi.proto", "proto/registration.proto"];
    tonic_prost_build::configure().btree_map(".").compile_protos(&files, &["proto"])
}
