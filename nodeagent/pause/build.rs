//! Passes the linker flags for the `pause` (infra container) binary. `deploy/cargo-install` reads the same list.
fn main() {
    for argument in include!("link-arguments.in") {
        println!("cargo:rustc-link-arg-bins={argument}");
    }
    println!("cargo:rerun-if-changed=build.rs");
}
