//! Does the work of the build scripts of `multicall` and of `nodeagent/pause`.

#[path = "../../multicall/build.rs"]
mod multicall;

fn main() {
    multicall::main();
    for argument in include!("../../nodeagent/pause/link-arguments.in") {
        println!("cargo:rustc-link-arg-bin=minipod-pause={argument}");
    }
}
