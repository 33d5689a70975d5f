//! Reads the views of `minictl dashboard` without a browser.

use std::process::Stdio;

use minipod_client::SERVER_VARIABLE;
use minipod_tests::cluster::{Cluster, bin_dir};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

pub struct Dashboard {
    _process: Child,
    address: String,
    token: String,
}

impl Dashboard {
    pub async fn start(cluster: &Cluster) -> Dashboard {
        let mut command = Command::new(bin_dir().join("minictl"));
        command.arg("dashboard").env(SERVER_VARIABLE, cluster.local.server());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("minictl starts");

        let mut url = String::new();
        BufReader::new(process.stdout.as_mut().expect("piped")).read_line(&mut url).await.expect("a URL");
        let (address, key) = url.trim_end().trim_start_matches("http://").split_once("/#key=").expect("a key");
        let token = get(address, "/session", key).await;
        Dashboard { _process: process, address: address.to_owned(), token }
    }

    /// The HTML of one section of a namespace's view, with its entities decoded. Empty if the view lacks the section.
    pub async fn section(&self, namespace: &str, id: &str) -> String {
        let html = get(&self.address, &format!("/view/?namespace={namespace}"), &self.token).await;
        let rest = html.split(&format!("<section id=\"{id}\"")).nth(1).unwrap_or_default();
        let section = rest.split("</section>").next().unwrap_or_default();
        section.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
    }
}

async fn get(address: &str, path: &str, secret: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the dashboard listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {secret}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");

    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    response.split_once("\r\n\r\n").expect("a body").1.to_owned()
}
