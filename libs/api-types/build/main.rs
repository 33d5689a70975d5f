//! Build script: generates Rust types for the kinds listed in `choices.rs`, from the same .proto files and field
//! metadata that minipod-kube-schema uses.

mod choices;
#[path = "../../kube-schema/build/definitions.rs"]
#[allow(dead_code, reason = "no type depends on the comments")]
mod definitions;
#[path = "../../kube-schema/src/facts.rs"]
#[allow(dead_code, reason = "no type depends on whether a field is required")]
mod facts;
#[path = "../../kube-schema/src/json_names.rs"]
mod json_names;
mod model;
mod print;

use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), definitions::Failure> {
    // Cargo runs a build script again whenever one of its sources has changed.
    println!("cargo::rerun-if-changed=build");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let model = model::Model::of(&definitions::messages(&out)?, include_str!("../../kube-schema/facts.txt"))?;
    Ok(fs::write(out.join("types.rs"), print::all(&model)?)?)
}
