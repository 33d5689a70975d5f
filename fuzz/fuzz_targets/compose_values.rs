//! Fuzzes the value syntaxes in Compose files: interpolation, `.env`, commands, ports, mounts, durations and sizes. The
//! input serves as an env_file, as the value of a variable that these keys use, and as a string to interpolate. No
//! input may cause a panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use minipod_compose_file::{ComposeOptions, InputsInMemory, load_project};

const SERVICE: &str = "
services:
  web:
    image: nginx
    env_file: [a, {path: b, format: raw}]
    command: $V
    ports: [$V]
    volumes: [$V]
    tmpfs: $V
    devices: [$V]
    extra_hosts: [$V]
    stop_grace_period: $V
    mem_limit: $V
    cpus: $V
    user: ";

fuzz_target!(|text: &str| {
    let compose = format!("{SERVICE}'{}'", text.replace(['\'', '\n'], " "));
    let files = [("/shop/compose.yaml", compose.as_str()), ("/shop/a", text), ("/shop/b", text)];
    let files = files.map(|(path, text)| (path.into(), text.as_bytes().to_vec())).into();
    let inputs = InputsInMemory { files, variables: [("V".to_owned(), text.to_owned())].into() };
    let _ = load_project(&ComposeOptions { working_directory: "/shop".into(), ..ComposeOptions::default() }, &inputs);
});
