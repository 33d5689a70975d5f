//! Entry point of `minipod-apiserver`. The multi-call binary `minipod` runs the same code.
#![forbid(unsafe_code)]

#[global_allocator]
static ALLOCATOR: minipod_component_base::memory::Allocator = minipod_component_base::memory::Allocator;

fn main() -> std::process::ExitCode {
    minipod_apiserver::program::main(std::env::args_os().collect())
}
