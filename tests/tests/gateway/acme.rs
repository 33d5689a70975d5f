//! Tests the TLS certificates for Ingress hosts: those that the cluster issues itself, and those that it obtains
//! through ACME from pebble, Let's Encrypt's test CA.

use std::fs::File;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::Resource as _;
use minipod_proto::v1::{ConfigMap, Secret};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::wait;
use serde_json::json;
use tempfile::TempDir;

use super::commands::{blocks, until_printed};
use super::site::{ingress, node_ip};
use crate::manual::shell::Shell;

/// The hosts that the nameserver knows. The first resolves to the first node, and so on; the last to the first again.
const HOSTS: [&str; 4] = ["a.example.org", "b.example.org", "c.example.org", "d.example.org"];

/// pebble and its nameserver, at this machine's address in the nodes' network. Each cluster has a different such
/// address, so the ports are free. The nameserver forwards no queries, so pebble reaches only the nodes.
struct Pebble {
    processes: Vec<Child>,
    dir: TempDir,
    directory: String,
}

impl Pebble {
    /// Leaves two files in the shell's directory: `https.crt` is the CA for pebble's HTTPS endpoint, and `root.crt` the
    /// CA for the certificates it issues.
    fn start(cluster: &Cluster, shell: &Shell, lifetime: Duration) -> Pebble {
        Pebble::start_with(cluster, shell, lifetime, |pebble, address| {
            let mut arguments = format!(
                "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --bind-interfaces \
                 --listen-address={address} --port=14053"
            );
            for (index, host) in HOSTS.iter().enumerate() {
                arguments.push_str(&format!(" --host-record={host},{}", node_ip(cluster, index % 3)));
            }
            pebble.run("dnsmasq", &arguments);
        })
    }

    /// Runs a nameserver that accepts dynamic updates and has no address records.
    fn run_knot(&mut self, address: Ipv4Addr) {
        let dir = self.dir.path().display().to_string();
        let config = include_str!("../../../apiserver/gateway/certificates/testdata/knot.conf");
        let config = config.replace("ADDRESS", &address.to_string()).replace("DIRECTORY", &dir);
        let zone = include_str!("../../../apiserver/gateway/certificates/testdata/example.org.zone");
        for (name, text) in [("example.org.zone", zone), ("knot.conf", &config)] {
            std::fs::write(self.dir.path().join(name), text).expect("written");
        }
        self.run("/usr/sbin/knotd", &format!("-c {dir}/knot.conf"));
    }

    fn start_with(
        cluster: &Cluster,
        shell: &Shell,
        lifetime: Duration,
        nameserver: impl Fn(&mut Pebble, Ipv4Addr),
    ) -> Pebble {
        let address = cluster.local.names().gateway();
        let dir = tempfile::tempdir().expect("a directory");
        let mut pebble = Pebble { processes: Vec::new(), dir, directory: format!("https://{address}:14000/dir") };
        let home = shell.output_of(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout https.key -out https.crt \
             -subj /CN=pebble -addext subjectAltName=IP:{address} -addext basicConstraints=CA:FALSE && printf %s $PWD"
        ));
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:14000"),
            "managementListenAddress": format!("{address}:14001"),
            "certificate": format!("{home}/https.crt"),
            "privateKey": format!("{home}/https.key"),
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": lifetime.as_secs(),
        }});
        shell.save("pebble.json", &config.to_string());

        nameserver(&mut pebble, address);
        wait::blocking("the nameserver", || shell.run(&format!(": </dev/tcp/{address}/14053")));
        pebble.run("pebble", &format!("-strict -config={home}/pebble.json -dnsserver={address}:14053"));
        let fetch = format!(
            r"printf 'GET /roots/0 HTTP/1.0\r\n\r\n' | openssl s_client -quiet -connect {address}:14001 |
              openssl x509 -out root.crt && : </dev/tcp/{address}/14000"
        );
        wait::blocking("pebble", || shell.run(&fetch).map_err(|output| output + &pebble.log()));
        pebble
    }

    fn run(&mut self, program: &str, arguments: &str) {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).expect("a file");
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).stdin(Stdio::null()).stderr(log.try_clone().expect("a file")).stdout(log);
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "0")]);
        self.processes.push(command.spawn().unwrap_or_else(|error| panic!("start {program}: {error}")));
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).expect("the log")
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The process may have already exited.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// The serial number of the certificate that a node presents for a host, if OpenSSL accepts it with these options.
fn serial(shell: &Shell, node: Ipv4Addr, host: &str, options: &str) -> Result<String, String> {
    shell.run(&format!(
        "set -o pipefail
         openssl s_client -connect {node}:443 -servername {host} -verify_hostname {host} {options} |
         openssl x509 -noout -serial"
    ))
}

/// Waits until a node presents a certificate that `root` has signed, other than `old`.
fn until_signed(shell: &Shell, node: Ipv4Addr, host: &str, root: &str, old: &str) -> String {
    let options = format!("-verify_return_error -no-CApath -no-CAstore -CAfile {root}");
    wait::blocking(&format!("a certificate of {root} for {host} at {node}"), || {
        serial(shell, node, host, &options).and_then(|serial| if serial == old { Err(serial) } else { Ok(serial) })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn pebble_issues_and_renews_certificates_through_three_nodes() {
    let cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi"), ("node-c", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let pebble = Pebble::start(&cluster, &shell, Duration::from_secs(15));
    let nodes = [0, 1, 2].map(|index| node_ip(&cluster, index));
    let others = [("lost", "lost.example.org"), ("private", "shop.internal")];
    for (name, host) in ["a", "b", "c"].into_iter().zip(HOSTS).chain(others) {
        cluster.create_all(&ingress(name, host)).await;
    }
    wait::blocking("the cluster's CA", || shell.run("minictl gateway ca >cluster.crt"));
    for node in nodes {
        until_signed(&shell, node, "shop.internal", "cluster.crt", "");
    }

    let directory = &pebble.directory;
    shell.output_of(&format!("minictl gateway set acme-directory={directory} acme-ca=@https.crt"));
    for host in &HOSTS[..3] {
        for node in nodes {
            until_signed(&shell, node, host, "root.crt", "");
        }
    }
    let failure = "lost.example.org: the CA could not check the host";
    cluster.until_output_has(&["describe", "ingress", "lost"], failure).await;
    assert!(serial(&shell, nodes[0], "lost.example.org", "").is_ok(), "the self-signed certificate serves");

    shell.output_of("minictl gateway set acme-challenge=tls-alpn-01");
    cluster.create_all(&ingress("d", HOSTS[3])).await;
    let first = until_signed(&shell, nodes[0], HOSTS[3], "root.crt", "");
    for node in nodes {
        until_signed(&shell, node, HOSTS[3], "root.crt", &first);
    }
    let log = pebble.log();
    assert!(log.contains("http://a.example.org") && !log.contains("http://d.example.org"), "{log}");
    assert!(!log.contains("shop.internal"), "{log}");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn three_api_servers_make_one_order_although_all_are_killed() {
    let nodes = vec![NodeOptions::with_memory("node-a", "1Gi")];
    let mut cluster = Cluster::start_with(Options { apiservers: 3, ..Options::new(bin_dir(), nodes) }).await;
    let shell = Shell::new(&cluster);
    let pebble = Pebble::start(&cluster, &shell, Duration::from_secs(86_400));
    let node = node_ip(&cluster, 0);
    let directory = &pebble.directory;
    cluster.create_all(&ingress("a", HOSTS[0])).await;
    wait::blocking("the self-signed certificate", || serial(&shell, node, HOSTS[0], ""));

    shell.output_of(&format!("minictl gateway set acme-directory={directory} acme-ca=@https.crt"));
    // An API server stores the order before it reads the authorization.
    wait::until_true("the order to be stored", || pebble.log().contains("POST /authZ/")).await;
    for index in 0..3 {
        cluster.local.restart(&format!("apiserver-{index}")).expect("restarted");
    }
    until_signed(&shell, node, HOSTS[0], "root.crt", "");
    let log = pebble.log();
    assert_eq!(["Added order", "Issued certificate"].map(|line| log.matches(line).count()), [1, 1], "{log}");
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_home_network_commands_issue_one_wildcard_certificate_for_two_namespaces() {
    // The API server reads its machine's trusted CAs when the first route appears.
    let authorities = tempfile::NamedTempFile::new().expect("a file");
    let environment = vec![("SSL_CERT_FILE".to_owned(), authorities.path().display().to_string())];
    let nodes = vec![NodeOptions::with_memory("node-a", "1Gi")];
    let cluster = Cluster::start_with(Options { environment, ..Options::new(bin_dir(), nodes) }).await;
    let shell = Shell::new(&cluster);
    let pebble = Pebble::start_with(&cluster, &shell, Duration::from_secs(86_400), Pebble::run_knot);
    let nameserver = format!("{}:14053", cluster.local.names().gateway());
    shell.output_of(&format!("cp root.crt {}", authorities.path().display()));
    shell.save("tsig-key", "hmac-sha256:minipod:b25seSBmb3IgdGhlIHRlc3Rz\n");
    shell.output_of("minictl gateway set acme-ca=@https.crt acme-dns-wait=0");
    for command in blocks(include_str!("../../../docs/guides/home.md"), "").flat_map(str::lines) {
        // Use pebble instead of whichever CA the guide specifies.
        let words = command.split(' ').map(|word| match word.split_once('=') {
            Some((key @ "acme-directory", _)) => format!("{key}={}", pebble.directory),
            Some((key @ "acme-dns-server", _)) => format!("{key}={nameserver}"),
            _ => word.to_owned(),
        });
        shell.output_of(&words.collect::<Vec<_>>().join(" "));
    }
    let node = node_ip(&cluster, 0);
    let hosts = ["photos.home.example.org", "notes.home.example.org"];
    let [first, second] = hosts.map(|host| until_signed(&shell, node, host, "root.crt", ""));
    assert_eq!((&first, pebble.log().matches("Added order").count()), (&second, 1));
    for host in hosts {
        let request = format!("curl -sSi --cacert root.crt --resolve {host}:443:{node} https://{host}");
        let answer = until_printed(&shell, &request, &format!("my {}", &host[..5])).await;
        assert!(answer.contains("strict-transport-security"), "{answer}");
    }
    let output = shell.output_of("minictl gateway renew notes.home.example.org");
    assert_eq!(output, "certificate for *.home.example.org requested\n");
    until_signed(&shell, node, hosts[0], "root.crt", &first);
    assert!(
        shell.run("minictl gateway renew example.org").is_err_and(|output| output.contains("keeps no certificate"))
    );

    let as_team =
        |words: &str| shell.run(&format!("env -u MINIPOD_SERVER minictl --kubeconfig admin.conf --as bob {words}"));
    assert_eq!(as_team("gateway ca"), Ok(shell.output_of("minictl gateway ca")));
    for words in ["gateway settings", "gateway set acme-dns-wait=1", "gateway renew notes.home.example.org"] {
        let refusal = as_team(words).expect_err(words);
        assert!(refusal.contains("kube-system"), "{refusal}");
    }
    cluster.local.stop().expect("taken down");
}

/// Waits for the cluster's Secret for a host, in a state that contains `state`.
async fn until_secret(cluster: &Cluster, shell: &Shell, host: &str, state: &str) -> Secret {
    let start = format!("minipod-gateway-tls-{}-", host.replace('.', "-"));
    wait::until(&format!("the certificate of {host} to say {state:?}"), || async {
        let name = shell.run(&format!("minictl get secrets -n kube-system -o name | grep -o '{start}.*'"))?;
        let secret: Secret = cluster.client().get("kube-system", name.trim()).await.map_err(|it| it.to_string())?;
        let output = secret.meta().annotations.get("minipod.dev/certificate-state").cloned().unwrap_or_default();
        if output.contains(state) { Ok(secret) } else { Err(output) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_manages_its_own_certificates_and_writes_no_other_secret() {
    let cluster = Cluster::start(&[]).await;
    let shell = Shell::new(&cluster);
    let host = "shop.corp.example.org";
    let secret = |state| until_secret(&cluster, &shell, host, state);
    let ca = || async { cluster.client().get::<ConfigMap>("kube-system", "minipod-gateway-ca").await };
    assert!(ca().await.is_err(), "a cluster without routes has no CA");
    cluster.create_all(&ingress("shop", host)).await;
    secret("self-signed").await;
    cluster.until_output_has(&["describe", "ingress", "shop"], "Issued").await;
    shell.save("first.crt", &ca().await.expect("the CA").data["ca.crt"]);

    shell.output_of(
        "minictl create configmap minipod-gateway -n kube-system \
         --from-literal=private-domains=corp.example.org --from-literal=acme-email=nobody",
    );
    let signed = secret("the cluster's CA").await;
    cluster.until_output_has(&["get", "events", "-n", "kube-system"], "acme-email: found \"nobody\"").await;
    shell.output_of(
        r#"minictl patch configmap minipod-gateway-ca -n kube-system --type=merge -p '{"data": {"ca.crt": "other"}}'"#,
    );
    let root = wait::until("the CA's certificate to come back", || async {
        let root = ca().await.map_err(|error| error.to_string())?.data.remove("ca.crt").unwrap_or_default();
        if root == "other" { Err(root) } else { Ok(root) }
    });
    shell.save("root.crt", &root.await);
    shell.save("shop.crt", &String::from_utf8_lossy(&signed.data["tls.crt"]));
    shell.output_of(&format!(
        "openssl verify -x509_strict -purpose sslserver -verify_hostname {host} -CAfile root.crt shop.crt"
    ));
    // The CA's original certificate has the same key, but its name constraints exclude this domain.
    let refusal = shell.run("openssl verify -CAfile first.crt shop.crt").expect_err("the name is outside");
    assert!(refusal.contains("permitted subtree violation"), "{refusal}");

    shell.output_of("minictl delete ingress shop");
    secret("no route needs").await;
    cluster.create_all(&ingress("shop", host)).await;
    assert_eq!(secret("the cluster's CA").await.data["tls.crt"], signed.data["tls.crt"]);

    // Without its annotation the Secret is unmanaged, so it is left alone although it has no valid certificate.
    let name = signed.name();
    let patch = r#"{"metadata": {"annotations": {"minipod.dev/host": null}}, "data": {"tls.crt": "eA=="}}"#;
    shell.output_of(&format!("minictl patch secret {name} -n kube-system --type=merge -p '{patch}'"));
    cluster.until_output_has(&["describe", "ingress", "shop"], "somebody else has made it").await;
    assert_eq!(&secret("").await.data["tls.crt"][..], b"x");

    let spec = format!("{{ingressClassName: other, tls: [{{secretName: {name}}}], rules: [{{host: other.example}}]}}");
    let meta = "{name: other, namespace: kube-system}";
    cluster
        .create_all(&format!("{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {meta}, spec: {spec}}}"))
        .await;
    cluster.until_output_has(&["describe", "ingress", "shop"], "an Ingress names it").await;
    shell.output_of(&format!("minictl delete secret {name} -n kube-system"));
    // The reconcile pass that issues this host's certificate has also seen the deletion.
    cluster.create_all(&ingress("later", "later.internal")).await;
    until_secret(&cluster, &shell, "later.internal", "the cluster's CA").await;
    assert!(cluster.client().get::<Secret>("kube-system", name).await.is_err());
    shell.output_of("minictl delete ingress other -n kube-system");
    assert_ne!(secret("the cluster's CA").await.data["tls.crt"], signed.data["tls.crt"]);
    cluster.local.stop().expect("taken down");
}
