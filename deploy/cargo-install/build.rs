//! Does the work of the build scripts of `program` and of `nodeagent/pause`.

#[path = "../../multicall/build.rs"]
mod program;

fn main() {
    program::main();
    for argument in include!("../../nodeagent/pause/link-arguments.in") {
        println!("cargo:rustc-link-arg-bin=minipod-pause={argument}");
    }
}
