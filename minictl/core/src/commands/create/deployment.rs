//! `minictl create deployment`: generates a Deployment from flags.

use clap::Args;
use minipod_proto::Kind;
use minipod_proto::v1::{Container, ContainerPort, Object};
use serde_json::json;

use crate::error::CliError;
use crate::objects;

/// Maximum length of a container's name, without the number that makes it unique.
const NAME_CHARS: usize = 58;

#[derive(Debug, Args)]
pub struct DeploymentArgs {
    /// Name of the Deployment. Its pods are labeled app=NAME.
    name: String,
    /// Container image. Repeat for a multi-container pod.
    #[arg(long = "image", required = true, value_name = "IMAGE", value_delimiter = ',')]
    images: Vec<String>,
    /// Image pull policy [default: based on the image tag].
    #[arg(long, value_name = "POLICY", value_parser = ["IfNotPresent", "Always", "Never"])]
    image_pull_policy: Option<String>,
    /// Number of replicas.
    #[arg(short, long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(i32).range(0..))]
    replicas: i32,
    /// Port that the first container listens on, used by `minictl expose`.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Command and arguments, after -- [default: the image's command].
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// The Deployment that the command line describes.
pub fn make(options: &DeploymentArgs, namespace: &str) -> Result<Object, CliError> {
    if options.images.len() > 1 && !options.command.is_empty() {
        return Err(CliError::usage("a command needs exactly one image", "leave it out, or write a manifest"));
    }

    let mut containers: Vec<Container> = Vec::new();
    for image in &options.images {
        let mut name = container_name(image);
        while containers.iter().any(|earlier| earlier.name == name) {
            name = format!("{name}-{}", containers.len() + 1);
        }

        let port = options.port.filter(|_| containers.is_empty());
        let port = port.map(|port| ContainerPort { container_port: port.into(), ..ContainerPort::default() });
        containers.push(Container {
            name,
            image: image.clone(),
            image_pull_policy: options.image_pull_policy.clone().unwrap_or_default(),
            command: options.command.clone(),
            ports: port.into_iter().collect(),
            ..Container::default()
        });
    }

    let labels = json!({"app": options.name});
    objects::document(&json!({
        "apiVersion": Kind::Deployment.api_version(),
        "kind": Kind::Deployment.name(),
        "metadata": {"namespace": namespace, "name": options.name, "labels": labels},
        "spec": {
            "replicas": options.replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
        },
    }))
}

/// The last part of an image's name, without its tag and its digest, as a DNS label.
fn container_name(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or_default().split([':', '@']).next().unwrap_or_default();
    let plain = last.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
    plain.take(NAME_CHARS).collect::<String>().trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args;

    #[test]
    fn containers_are_named_after_their_images() {
        let words = "web --image=registry:5000/a/My_app.v2:1,nginx@sha256:00 --image=nginx --port=80 -r 0";
        let made = make(&args::parse(words).expect("valid options"), "shop").expect("a Deployment").to_json();
        let expected = json!([
            {"name": "my-app-v2", "image": "registry:5000/a/My_app.v2:1", "ports": [{"containerPort": 80}]},
            {"name": "nginx", "image": "nginx@sha256:00"},
            {"name": "nginx-3", "image": "nginx"},
        ]);
        assert_eq!(made["spec"]["template"]["spec"]["containers"], expected);
        assert_eq!(made["spec"]["replicas"], 0);
        assert!(make(&args::parse("web --image=a,b -- sh").expect("valid options"), "shop").is_err());
    }
}
