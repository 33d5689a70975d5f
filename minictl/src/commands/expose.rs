//! `expose`: creates a Service that selects the pods of a workload, or the pods with the labels of one pod.

use clap::Args;
use minipod_kube_schema::elements;
use minipod_proto::Kind;
use serde_json::{Value as Json, json};

use super::scale::SCALABLE;
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::OneObjectArgs;

#[derive(Debug, Args)]
pub struct ExposeArgs {
    #[command(flatten)]
    pub workload: OneObjectArgs,
    /// The port of the Service [default: all ports that the containers name].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// The number or the name of the pods' port [default: --port].
    #[arg(long, value_name = "PORT", requires = "port")]
    pub target_port: Option<String>,
    /// The protocol of --port.
    #[arg(long, default_value = "TCP", value_parser = ["TCP", "UDP", "SCTP"])]
    pub protocol: String,
    /// NodePort also opens a high port on all nodes. LoadBalancer opens the Service's own port there too.
    #[arg(long = "type", value_name = "TYPE", default_value = "ClusterIP", value_parser = ["ClusterIP", "NodePort", "LoadBalancer"])]
    pub kind: String,
    /// The name of the Service [default: that of the object].
    #[arg(long)]
    pub name: Option<String>,
    /// The address of the Service, or None for a headless one [default: a free one].
    #[arg(long, value_name = "IP")]
    pub cluster_ip: Option<String>,
}

/// Creates the Service.
pub async fn run(connection: &Connection, options: &ExposeArgs) -> Result<(), CliError> {
    let (kind, object) =
        options.workload.get(connection, &[&SCALABLE[..], &[Kind::DaemonSet, Kind::Pod]].concat()).await?;
    let (json, name) = (object.to_json(), objects::name(&object));
    let (selector, pod) = match kind {
        Kind::Pod => (&json["metadata"]["labels"], &json),
        Kind::ReplicationController => (&json["spec"]["selector"], &json["spec"]["template"]),
        _ => (&json["spec"]["selector"]["matchLabels"], &json["spec"]["template"]),
    };
    if selector.is_null() || !json["spec"]["selector"]["matchExpressions"].is_null() {
        let message = format!("{name} has no plain labels by which a Service could select its pods");
        return Err(CliError::usage(message, "give the pods a label, or write the Service as a manifest"));
    }
    let ports = ports(options, &pod["spec"]);
    if ports.is_empty() && options.cluster_ip.as_deref() != Some("None") {
        return Err(CliError::usage(format!("the containers of {name} name no port"), "say which one: --port=80"));
    }
    let meta = object.meta();
    let service = objects::document(&json!({
        "kind": Kind::Service.name(),
        "metadata": {"namespace": meta.namespace, "name": options.name.as_ref().unwrap_or(&meta.name), "labels": meta.labels},
        "spec": {"type": options.kind, "clusterIP": options.cluster_ip, "selector": selector, "ports": ports},
    }))?;
    print(&format!("{} exposed\n", objects::name(&connection.client.create_object(service, false).await?)))
}

fn ports(options: &ExposeArgs, pod: &Json) -> Vec<Json> {
    if let Some(port) = options.port {
        let target = options.target_port.as_ref().map(|target| target.parse::<u16>().map_or(json!(target), Json::from));
        return vec![json!({"port": port, "protocol": options.protocol, "targetPort": target})];
    }
    let declared: Vec<&Json> = elements(&pod["containers"]).iter().flat_map(|it| elements(&it["ports"])).collect();
    let port = |(index, port): (usize, &&Json)| {
        let name = port.get("name").cloned().or((declared.len() > 1).then(|| format!("port-{}", index + 1).into()));
        json!({"name": name, "port": port["containerPort"], "protocol": port["protocol"]})
    };
    declared.iter().enumerate().map(port).collect()
}
