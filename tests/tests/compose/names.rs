//! Tests Docker's network names on two nodes: lasting addresses, 127.0.0.11, and a network that projects share.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// A service on this node that serves its `text` on port 80, and its client's address at /cgi-bin/client.
fn server(text: &str, node: &str, more: &str) -> String {
    let script = format!(
        "trap exit TERM; mkdir -p /tmp/cgi-bin; cd /tmp; echo {text} >index.html; \
         printf \"#!/bin/sh\\necho\\necho \\$$REMOTE_ADDR\" >cgi-bin/client; chmod +x cgi-bin/client; httpd -f -p 80 & wait"
    );
    format!(
        "{{image: minipod.local/busybox, command: [sh, -c, '{script}'], x-minipod: {{node: {node}}}, \
         stop_grace_period: 2s, deploy: {{update_config: {{monitor: 1s}}}}, {more}}}"
    )
}

struct Projects {
    shell: Shell,
}

impl Projects {
    fn up(&self, project: &str, services: &str, networks: &str) -> String {
        let file = format!("{project}.yaml");
        self.shell.save(&file, &format!("name: {project}\nservices: {{{services}}}\nnetworks: {{{networks}}}"));
        self.shell.output_of(&format!("MINIPOD_ENGINE=none minictl compose -f {file} up 2>&1"))
    }

    /// What a command prints in the pod of `PROJECT/SERVICE`, whether it succeeds or not.
    fn inside(&self, service: &str, command: &str) -> String {
        let (project, name) = service.split_once('/').expect("a project");
        let line = format!("minictl exec -n {project} deployment/{name} -- sh -c '{command}' 2>&1 || true");
        self.shell.output_of(&line).trim().to_owned()
    }

    fn until(&self, service: &str, command: &str, want: &str) {
        wait::blocking(&format!("{want} from `{command}` in {service}"), || {
            let found = self.inside(service, command);
            if found.contains(want) { Ok(()) } else { Err(found) }
        });
    }

    fn until_served(&self, service: &str, host: &str, want: &str) {
        self.until(service, &format!("timeout 2 wget -qO- http://{host}/"), want);
    }

    /// Requests a short name with its search domain, so that no query for a missing one leaves the cluster.
    fn until_short_name(&self, service: &str, name: &str, want: &str) {
        let (project, _) = service.split_once('/').expect("a project");
        let request = format!("timeout 2 wget -qO- http://{name}.{project}.svc.cluster.local./ 2>&1");
        self.until(service, &format!("echo got $({request})"), &format!("got {want}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_behave_as_in_docker() {
    let cluster = Cluster::start(&[("one", "1Gi"), ("two", "1Gi")]).await;
    let projects = Projects { shell: Shell::new(&cluster) };

    let proxy = server("proxy", "one", "extra_hosts: ['host.docker.internal:host-gateway'], networks: [default, web]");
    let up_shop = |text: &str, node: &str| {
        let app = server(text, node, "networks: {default: {aliases: [app.example.test]}}");
        projects.up("shop", &format!("proxy: {proxy}, app: {app}"), "web: {name: web}")
    };
    up_shop("first", "two");
    for name in ["app", "app.", "app.example.test", "shop-app-1"] {
        projects.until_served("shop/proxy", name, "first");
    }

    let own_address = projects.inside("shop/proxy", "hostname -i");
    let client = projects.inside("shop/proxy", "wget -qO- http://app/cgi-bin/client");
    assert!(client.contains(&own_address), "{client} {own_address}");
    projects.until("shop/proxy", "nslookup shop-proxy-1. 127.0.0.11", &own_address);
    projects.until("shop/proxy", "ping -c 1 -W 1 host.docker.internal && ping -c 1 -W 1 app && echo both", "both");

    // The address outlasts a rollout to another node, and a stop.
    let lasting = projects.shell.output_of("minictl get service app -n shop -o 'jsonpath={.spec.clusterIP}'");
    let lasting = lasting.trim();
    projects.until("shop/proxy", "nslookup app. 127.0.0.11", lasting);
    up_shop("second", "one");
    projects.until_served("shop/proxy", lasting, "second");
    projects.shell.output_of("minictl scale deployment/app -n shop --replicas 0");
    projects.until_served("shop/proxy", "app", "bad address");
    projects.shell.output_of("minictl scale deployment/app -n shop --replicas 1");
    projects.until_served("shop/proxy", lasting, "second");
    projects.until_served("shop/app", lasting, "second");

    let external = "default: {name: web, external: true}";
    projects.up("wiki", &format!("app: {}", server("wiki", "two", "container_name: wiki")), external);
    projects.up("blog", &format!("blog: {}", server("blog", "one", "")), external);
    for (client, name, want) in [
        ("shop/proxy", "wiki", "wiki"),
        ("shop/proxy", "blog", "blog"),
        ("blog/blog", "proxy", "proxy"),
        ("wiki/app", "proxy", "proxy"),
        ("wiki/app", "blog", "blog"),
        ("blog/blog", "wiki", "wiki"),
    ] {
        projects.until_short_name(client, name, want);
    }
    assert_eq!(projects.inside("shop/proxy", "wget -qO- http://app/ http://wiki/"), "second\nwiki");

    // Without the owner's consent, the same labels and annotations give neither names nor connections.
    projects.shell.output_of("minictl delete networkpolicy network-web.member-blog -n shop");
    for name in ["proxy", "wiki"] {
        projects.until_short_name("blog/blog", name, "wget: bad address");
    }
    projects.until_short_name("shop/proxy", "blog", "wget: bad address");
    for host in ["proxy.shop", "app.wiki"] {
        projects.until(
            "blog/blog",
            &format!("nslookup {host}.svc.cluster.local && {{ timeout 1 wget -qO- http://{host}/ || echo closed; }}"),
            "closed",
        );
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_external_networks_does_not_reach_its_node() {
    let cluster = Cluster::start(&[("one", "1Gi")]).await;
    let projects = Projects { shell: Shell::new(&cluster) };
    let [app, db] = ["default, back", "back"].map(|networks| server("page", "one", &format!("networks: [{networks}]")));
    let alone = server("page", "one", "network_mode: none");
    projects.up("shop", &format!("app: {app}, db: {db}, alone: {alone}"), "back: {internal: true}");
    projects.until_served("shop/db", "app", "page");

    let ping =
        format!("ping -c 1 -W 1 {} >/dev/null && echo reached || echo dropped", cluster.local.names().node_ip(0));
    assert_eq!(["shop/app", "shop/db"].map(|service| projects.inside(service, &ping)), ["reached", "dropped"]);

    projects.until_served("shop/alone", "127.0.0.1", "page");
    assert_eq!(projects.inside("shop/alone", "ls /sys/class/net"), "lo");
    projects.shell.output_of("minictl check");
    cluster.local.stop().expect("taken down");
}
