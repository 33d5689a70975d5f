//! Runs the commands in docs/guides/ingress.md against the gateway (the built-in reverse proxy), then breaks one
//! component at a time for `minictl why` to diagnose. The `console` blocks are skipped, because they need public names
//! or another controller. All names here end in `.localhost`, so nothing queries a DNS server.

use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::wait;

use crate::manual::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/ingress.md");
pub const HEALTHY: &str = "No step is wrong";

/// A documentation page's code blocks in this language.
pub fn blocks(page: &'static str, language: &str) -> impl Iterator<Item = &'static str> {
    let start = format!("{language}\n");
    page.split("```").skip(1).step_by(2).filter_map(move |block| block.strip_prefix(&start))
}

/// Waits until a script prints `part`, and returns its output.
pub async fn until_printed(shell: &Shell, script: &str, part: &str) -> String {
    wait::until(&format!("`{script}` prints {part:?}"), || async {
        let printed = shell.run(script)?;
        if printed.contains(part) { Ok(printed) } else { Err(printed) }
    })
    .await
}

#[tokio::test]
async fn the_documented_gateway_commands_work_and_why_diagnoses_each_failure() {
    let cluster = Cluster::start(&[("node-a", "8Gi"), ("node-b", "8Gi")]).await;
    let ports = cluster.local.open_site_ports(&bin_dir()).expect("two ports");
    let shell = Shell::new(&cluster);
    let url = format!("http://shop.localhost:{}/", ports.http);
    let commands: Vec<&str> = blocks(PAGE, "").flat_map(str::lines).collect();
    assert!(commands.len() > 10, "the page's commands are not found");
    for command in commands {
        let command = command.replace("18080", &ports.http.to_string()).replace("18443", &ports.https.to_string());
        let expected = match command.split_whitespace().take(3).collect::<Vec<_>>()[..] {
            ["curl", ..] => "sells tea",
            [_, "expose", "deployment/shop"] if command.contains("shop.localhost") => url.as_str(),
            [_, "why", _] => HEALTHY,
            [_, "logs", _] => " GET shop.localhost / 200 ",
            [_, "gateway", "hosts"] => "shop.localhost",
            [_, "gateway", "ca"] => "",
            _ => {
                shell.output_of(&command);
                continue;
            }
        };
        until_printed(&shell, &command, expected).await;
    }

    let why = format!("minictl why {url}");
    let status = format!("curl -s -m 3 -o /dev/null -w '%{{http_code}}' {url}; true");
    let class = |name: &str| format!(r#"minictl patch ingress shop -p '{{"spec":{{"ingressClassName":"{name}"}}}}'"#);
    let service = |patch: &str| format!(r#"minictl patch service shop -p '{{"spec":{patch}}}'"#);
    let snippet = "minictl annotate ingress shop nginx.ingress.kubernetes.io/configuration-snippet";
    shell.save("gateway.yaml", blocks(PAGE, "yaml").next().expect("the page's NetworkPolicy"));
    let closed = "spec: {podSelector: {matchLabels: {app: shop}}}";
    let closed = format!("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: closed}}\n{closed}");
    shell.save("closed.yaml", &closed);
    for (damage, step, repair) in [
        (
            "minictl gateway set node-label=node-restriction.kubernetes.io/none".to_owned(),
            "address",
            "minictl gateway set node-label-".to_owned(),
        ),
        (class("missing"), "route", class("minipod")),
        (
            "minictl gateway give shop.localhost kube-system".to_owned(),
            "route",
            "minictl gateway give shop.localhost default".to_owned(),
        ),
        (format!("{snippet}='deny all;'"), "guard", format!("{snippet}-")),
        (
            service(r#"{"ports":[{"port":81,"targetPort":"http"}]}"#) + " --type=merge",
            "service",
            service(r#"{"ports":[{"port":80,"targetPort":"http"}]}"#) + " --type=merge",
        ),
        (service(r#"{"selector":{"app":"none"}}"#), "endpoints", service(r#"{"selector":{"app":"shop"}}"#)),
        ("minictl apply -f closed.yaml".to_owned(), "policy", "minictl apply -f gateway.yaml".to_owned()),
    ] {
        shell.output_of(&damage);
        for question in [why.as_str(), "minictl why ingress/shop"] {
            until_printed(&shell, question, &format!("The first wrong step is: {step}\n")).await;
        }

        // A NetworkPolicy does not close the gateway's pooled connections. The policy tests open new ones.
        if step != "policy" {
            until_printed(&shell, &format!("[ $({status}) != 200 ] && echo fails"), "fails").await;
        }

        shell.output_of(&repair);
        until_printed(&shell, &why, HEALTHY).await;
        until_printed(&shell, &status, "200").await;
    }
    let wrong_port = shell.output_of("minictl why http://shop.localhost/");
    assert!(wrong_port.contains("step is: name") && wrong_port.contains(url.trim_end_matches('/')), "{wrong_port}");

    shell.output_of("minictl create rolebinding bob --clusterrole=view --user=bob -n blog");
    let as_bob = "env -u MINIPOD_SERVER minictl --kubeconfig admin.conf --as bob";
    let of_bob = until_printed(&shell, &format!("{as_bob} why {url} -n blog"), "you may not read").await;
    assert!(!of_bob.contains("default") && !of_bob.contains("endpoints"), "{of_bob}");

    // Each request appears once, although `-f` polls several times.
    let followed = shell.output_of(&format!(
        "curl -s {url}first >/dev/null; minictl logs ingress/shop -f --tail=1 >log & trap 'kill $!' EXIT
         until grep -q /first log; do sleep 0.1; done
         curl -s '{url}second?token=secret' >/dev/null; until grep -q /second log; do sleep 0.1; done; cat log"
    ));
    let paths: Vec<&str> = followed.lines().filter_map(|line| line.split(' ').nth(5)).collect();
    assert_eq!(paths, ["/first", "/second"], "{followed}");
    assert_eq!(shell.output_of("minictl logs ingress/shop --since-time=2100-01-01T00:00:00Z"), "");
    cluster.local.stop().expect("taken down");
}
