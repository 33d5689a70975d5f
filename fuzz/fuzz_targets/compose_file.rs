//! Fuzzes the Compose file loader. NUL bytes split the input into a file, its override, `.env` and a file for `include`
//! and `extends`. No input may panic, and a rejected file must come with an error message.
#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use minipod_compose_file::{ComposeOptions, InputsInMemory, load_project};

fuzz_target!(|bytes: &[u8]| {
    let directory = Path::new("/shop");
    let paths = ["compose.yaml", "compose.override.yaml", ".env", "a"].map(|name| directory.join(name));
    let files = paths.into_iter().zip(bytes.splitn(4, |byte| *byte == 0).map(<[u8]>::to_vec)).collect();
    let options = ComposeOptions { working_directory: directory.to_owned(), ..ComposeOptions::default() };
    match load_project(&options, &InputsInMemory { files, ..InputsInMemory::default() }) {
        Ok(project) => {
            let mut dependencies = project.services.values().flat_map(|service| service.depends_on.keys());
            assert!(dependencies.all(|name| project.services.contains_key(name)));
        }
        Err(problems) => assert!(!problems.0.is_empty()),
    }
});
