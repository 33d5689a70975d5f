//! A chapter of the `minictl demo` tour: the example shop gets a hostname, and this machine reaches it as a browser
//! would, through the local ports that forward Ingress traffic (`SitePorts`).

use std::net::Ipv4Addr;
use std::time::Duration;

use minictl_core::commands::expose::ingress::Routes;
use minictl_core::error::CliError;
use minictl_core::gateway::{self, sites};
use minictl_core::objects;
use minipod_client::DeleteOptions;
use minipod_proto::Kind;
use minipod_proto::v1::{AccessLogRequest, ExplainRouteRequest};
use minipod_routing::control::AccessLogEntry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::runner::{DemoRunner, NAMESPACE};
use crate::local::SitePorts;

const HOST: &str = "shop.localhost";
/// Time limit for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The shop must be running.
pub async fn run(runner: &DemoRunner, ports: SitePorts) -> Result<(), CliError> {
    let claim = "One command gives the shop a host name. The nodes start their gateways only now.";
    runner.chapter("shop: a host name", claim).await;
    runner.show_command(&format!("expose deployment/shop --host {HOST}"));
    let routes = Routes { hosts: &[HOST.to_owned()], path: "/", service: "shop", port: 80 };
    runner.client.create_object(routes.new_ingress(NAMESPACE, "shop")?, false).await?;
    let url = sites::url(HOST, "/", Some(ports));
    runner.say(&format!("curl {url}"));
    let page = runner.until_some("the shop answers at its host name", async || Ok(get(ports.http).await)).await?;
    runner.quote(&page);
    runner.prove("this machine reaches the shop by its name", page.contains("sells"), &page)?;

    runner.show_command(&format!("why {url}"));
    let request = ExplainRouteRequest { namespace: NAMESPACE.to_owned(), url, ..ExplainRouteRequest::default() };
    let explain = async || {
        let steps = runner.client.explain_route(request.clone()).await?.steps;
        Ok(if steps.iter().any(|step| step.is_wrong) { Err(gateway::view::steps(&steps)) } else { Ok(steps) })
    };
    runner.quote(&gateway::view::steps(&runner.until_some("no step of the request is wrong", explain).await?));

    runner.show_command("logs ingress/shop --tail=1");
    let request = AccessLogRequest { namespace: NAMESPACE.to_owned(), name: "shop".to_owned(), ..Default::default() };
    let read_log = async || {
        let log = runner.client.access_log(request.clone()).await?;
        Ok(log.entries.last().cloned().ok_or_else(|| format!("an empty log, with the problems {:?}", log.problems)))
    };
    let last = runner.until_some("the log has the request", read_log).await?;
    runner
        .quote(&gateway::view::access(&serde_json::from_slice::<AccessLogEntry>(&last).map_err(objects::unreadable)?));
    runner.show_command("delete ingress shop");
    runner.client.delete_object(Kind::Ingress, NAMESPACE, "shop", &DeleteOptions::default()).await?;
    Ok(())
}

/// Returns the body of the shop's home page, or a description of the failure.
async fn get(port: u16) -> Result<String, String> {
    let ask = async {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {HOST}:{port}\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    let response = tokio::time::timeout(REQUEST_TIMEOUT, ask).await.map_err(|_| "no response")?;
    let response = response.map_err(|error| error.to_string())?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(format!("the response {response:?}")),
    }
}
