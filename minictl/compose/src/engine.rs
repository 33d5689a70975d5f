//! Runs the local container engine (docker or podman) to inspect, build, tag and export images for `minictl compose`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minictl_core::error::CliError;
use minictl_core::images::{ArchiveSource, LoadedImages};
use minipod_client::Client;
use minipod_compose_file::{ComposeProject, ContentSource, ImageBuild};
use minipod_proto::image_declarations::ImageDeclarations;
use minipod_proto::images;
use serde::Deserialize;

/// podman adds this prefix to the names of images that it builds.
const PODMAN_PREFIX: &str = "localhost/";

/// An image as `image inspect` prints it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedImage {
    id: String,
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
    architecture: Option<String>,
    identity: Option<InspectedIdentity>,
    config: Option<InspectedConfig>,
    /// Where podman prints it.
    healthcheck: Option<serde_json::Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedConfig {
    volumes: Option<BTreeMap<String, serde_json::Value>>,
    exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    healthcheck: Option<serde_json::Value>,
}

/// The origin of an image in Docker's containerd store. Only newer versions of Docker print it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedIdentity {
    pull: Option<Vec<InspectedPull>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedPull {
    repository: Option<String>,
}

impl InspectedImage {
    fn full_id(&self) -> String {
        format!("sha256:{}", self.id.trim_start_matches("sha256:"))
    }

    fn with_name(&self, name: String) -> EngineImage {
        EngineImage {
            digest: self.full_id(),
            is_in_registry: self.is_in_registry_as(&name),
            architecture: self.architecture.clone(),
            declared: self.declarations(),
            name,
        }
    }

    fn declarations(&self) -> ImageDeclarations {
        let Some(config) = &self.config else { return ImageDeclarations::default() };
        let healthcheck = config.healthcheck.as_ref().or(self.healthcheck.as_ref());

        ImageDeclarations {
            volumes: config.volumes.iter().flat_map(BTreeMap::keys).cloned().collect(),
            exposed_ports: config.exposed_ports.iter().flat_map(BTreeMap::keys).cloned().collect(),
            // A node ignores a malformed check too.
            healthcheck: healthcheck.and_then(|check| serde_json::from_value(check.clone()).ok()),
            is_partial: false,
        }
    }

    fn is_in_registry_as(&self, name: &str) -> bool {
        let is_own = |source: &String| repository(source) == repository(name) && !source.starts_with(PODMAN_PREFIX);
        match &self.identity {
            Some(identity) => identity.pull.iter().flatten().filter_map(|pull| pull.repository.as_ref()).any(is_own),
            // podman and the containerd store list a digest for their own builds too.
            None => self.repo_digests.iter().flatten().any(is_own),
        }
    }
}

/// A reference without its tag and its digest.
pub fn repository(reference: &str) -> String {
    let name = reference.split_once('@').map_or(reference, |(name, _)| name);
    images::key(name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository))
}

/// An image in the engine's local store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineImage {
    /// Its name in the engine, and in the cluster after a load.
    pub name: String,
    /// `sha256:` and the engine's id.
    pub digest: String,
    /// Whether the engine has pulled or pushed it under this name.
    pub is_in_registry: bool,
    /// Such as `amd64`.
    pub architecture: Option<String>,
    pub declared: ImageDeclarations,
}

/// One version of an image in the engine's local store. It may have lost its tag to a newer one.
pub struct EngineVersion(InspectedImage);

impl EngineVersion {
    /// `sha256:` and the engine's id.
    pub fn id(&self) -> String {
        self.0.full_id()
    }

    /// The digests that the repository of `name` may have for it. podman lists that of an index, and that of its
    /// entry. Docker's containerd store lists none for an image without a tag, but uses the digest as its id.
    pub fn digests_in(&self, name: &str) -> Vec<String> {
        let own = self.0.repo_digests.iter().flatten().filter(|source| repository(source) == repository(name));
        let digests = Vec::from_iter(own.filter_map(|source| Some(source.split_once('@')?.1.to_owned())));
        if digests.is_empty() { vec![self.id()] } else { digests }
    }

    /// The image that it is with this name, which no registry has.
    pub fn as_local_image(&self, name: &str) -> EngineImage {
        EngineImage { is_in_registry: false, ..self.0.with_name(name.to_owned()) }
    }
}

/// The docker or podman binary.
pub struct ImageEngine {
    program: PathBuf,
    /// A build prints only its errors.
    pub is_quiet: bool,
}

impl ImageEngine {
    /// `chosen` is a binary, or `none`. Without it, the first of docker and podman in `PATH`.
    pub fn find(chosen: Option<&Path>) -> Option<ImageEngine> {
        if let Some(program) = chosen {
            return (program != "none").then(|| ImageEngine { program: program.to_owned(), is_quiet: false });
        }
        let path = std::env::var_os("PATH")?;
        let in_path = |name| std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
        ["docker", "podman"].into_iter().find_map(in_path).map(|program| ImageEngine { program, is_quiet: false })
    }

    pub fn quiet(self, is_quiet: bool) -> Self {
        Self { is_quiet, ..self }
    }

    /// Looks up the image for each name. Finds none if the engine does not respond.
    pub fn inspect(&self, names: &[&str]) -> Vec<Option<EngineImage>> {
        find_inspected(&self.inspect_output(names), names)
    }

    /// Looks up a name or an id.
    pub fn version(&self, reference: &str) -> Option<EngineVersion> {
        let inspected: Vec<InspectedImage> = serde_json::from_slice(&self.inspect_output(&[reference])).ok()?;
        inspected.into_iter().next().map(EngineVersion)
    }

    fn inspect_output(&self, references: &[&str]) -> Vec<u8> {
        // The command fails if one image is missing, and still prints the others.
        let output =
            Command::new(&self.program).args(["image", "inspect", "--"]).args(references).stdin(Stdio::null()).output();
        output.map(|output| output.stdout).unwrap_or_default()
    }

    /// Pulls a reference with a digest, unless the engine has it.
    pub fn pull(&self, reference: &str) -> Result<(), CliError> {
        if self.version(reference).is_some() { Ok(()) } else { self.run(&["pull", "--", reference]) }
    }

    pub fn tag(&self, source: &str, name: &str) -> Result<(), CliError> {
        self.run(&["tag", "--", source, name])
    }

    /// The engine's output goes to standard error.
    fn run(&self, arguments: &[&str]) -> Result<(), CliError> {
        let mut command = Command::new(&self.program);
        command.args(arguments).stdin(Stdio::null()).stdout(std::io::stderr());

        let status = command.status().map_err(CliError::file("start", &self.program))?;
        if status.success() {
            return Ok(());
        }

        let message = format!("{} {} has failed ({status})", self.program.display(), arguments.join(" "));
        Err(CliError::failed(message, "its output is above"))
    }

    /// Builds an image. The engine's output goes to standard error.
    pub fn build(&self, image: &str, call: &BuildCall) -> Result<(), CliError> {
        let mut command = Command::new(&self.program);
        let (subcommand, arguments) = call.arguments.split_at(1);
        command.args(subcommand).args(self.is_quiet.then_some("--quiet")).args(arguments);

        let output = if self.is_quiet { Stdio::null() } else { std::io::stderr().into() };
        command.envs(call.variables.iter().cloned()).stdin(Stdio::piped()).stdout(output);

        let mut child = command.spawn().map_err(CliError::file("start", &self.program))?;
        // If the engine did not read its input, its exit status reports the failure.
        let _ = child.stdin.take().map(|mut input| input.write_all(call.input.as_bytes()));
        let status = child.wait().map_err(CliError::file("wait for", &self.program))?;
        if status.success() {
            return Ok(());
        }

        let message = format!("{} could not build the image {image} ({status})", self.program.display());
        Err(CliError::failed(message, "nothing was changed; its output is above"))
    }

    /// Loads an image into the cluster.
    pub async fn load(&self, client: &Client, image: &str) -> Result<LoadedImages, CliError> {
        let mut command = Command::new(&self.program);
        command.args(["save", "--", image]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(CliError::file("start", &self.program))?;
        let name = format!("the output of {} save", self.program.display());
        let reader = child.stdout.take().ok_or_else(|| CliError::FailedWithoutHint(format!("{name} is missing")))?;

        // If the engine fails, it prints its own message, and the archive is truncated.
        let loaded =
            minictl_core::images::load_on_demand(client, ArchiveSource::Pipe { name, reader: Box::new(reader) }).await;
        if loaded.is_err() {
            let _ = child.kill();
        }

        let _ = child.wait();
        loaded
    }
}

/// Finds the image for each name in the output of `image inspect`.
pub fn find_inspected(output: &[u8], names: &[&str]) -> Vec<Option<EngineImage>> {
    let inspected: Vec<InspectedImage> = serde_json::from_slice(output).unwrap_or_default();
    let with_name = |name: String| {
        let has_name = |tag: &String| images::key(tag) == images::key(&name);
        let image = inspected.iter().find(|image| image.repo_tags.iter().flatten().any(has_name))?;
        Some(image.with_name(name))
    };
    names
        .iter()
        .map(|name| with_name(format!("{PODMAN_PREFIX}{name}")).or_else(|| with_name((*name).to_owned())))
        .collect()
}

/// One `build` invocation. It must never be printed, because build arguments can be secret.
#[derive(Debug, Default)]
pub struct BuildCall {
    pub arguments: Vec<String>,
    pub variables: Vec<(String, String)>,
    /// The data to write to stdin.
    pub input: String,
}

impl BuildCall {
    /// `image_of` gives the image of a service, for a context of the form `service:NAME`.
    pub fn new<'a>(
        project: &ComposeProject,
        (image, build): (&str, &ImageBuild),
        platform: Option<&str>,
        image_of: impl Fn(&str) -> Option<&'a str>,
    ) -> BuildCall {
        let mut call = BuildCall { arguments: vec!["build".into()], ..BuildCall::default() };
        call.add("tag", [image]);
        call.add("tag", &build.tags);
        call.add("platform", platform);
        match &build.dockerfile_inline {
            Some(text) => {
                call.input.clone_from(text);
                call.add("file", ["-"]);
            }
            // The engines look for a relative file in the working directory, unless the context is a repository.
            None if build.context.starts_with('/') => {
                call.add(
                    "file",
                    build.dockerfile.iter().map(|file| Path::new(&build.context).join(file).display().to_string()),
                );
            }
            None => call.add("file", &build.dockerfile),
        }

        call.add("target", &build.target);
        call.add("network", &build.network);
        call.add("shm-size", build.shm_size_bytes);
        call.add("ssh", &build.ssh);
        call.add("cache-from", &build.cache_from);
        call.add("cache-to", &build.cache_to);
        call.add(
            "add-host",
            build.extra_hosts.iter().map(|extra| format!("{}:{}", extra.value.host, extra.value.address)),
        );
        for (flag, pairs) in [("build-arg", &build.args), ("label", &build.labels)] {
            call.add(flag, pairs.iter().map(|(name, written)| format!("{name}={}", written.value)));
        }

        for (name, context) in &build.additional_contexts {
            let of_service = context.value.strip_prefix("service:").and_then(&image_of);
            let source = of_service.map_or_else(|| context.value.clone(), |image| format!("docker-image://{image}"));
            call.add("build-context", [format!("{name}={source}")]);
        }

        for secret in build.secrets.iter().map(|secret| &secret.value) {
            let source = match project.secrets.get(&secret.source).map(|content| &content.source.value) {
                Some(ContentSource::File(file)) => format!("src={}", file.display()),
                Some(ContentSource::Text(text)) => {
                    let variable = format!("MINIPOD_BUILD_SECRET_{}", call.variables.len());
                    call.variables.push((variable.clone(), text.clone()));
                    format!("env={variable}")
                }
                // The engine fails if the Dockerfile requires the secret.
                Some(ContentSource::External) | None => continue,
            };
            call.add("secret", [format!("id={},{source}", secret.target)]);
        }

        // Docker refuses the two flags together.
        if !build.no_cache {
            call.add("no-cache-filter", &build.no_cache_filter);
        }

        let switches = [("--no-cache", build.no_cache), ("--pull", build.pull)];
        call.arguments.extend(switches.into_iter().filter(|(_, is_on)| *is_on).map(|(switch, _)| switch.into()));
        call.arguments.extend(["--".into(), build.context.clone()]);
        call
    }

    fn add(&mut self, flag: &str, values: impl IntoIterator<Item = impl std::fmt::Display>) {
        self.arguments.extend(values.into_iter().map(|value| format!("--{flag}={value}")));
    }
}
