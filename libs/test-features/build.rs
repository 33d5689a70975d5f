//! Without a build script, cargo would not build the build-dependencies.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
}
