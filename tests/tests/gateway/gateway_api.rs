//! Runs the commands in docs/guides/gateway-api.md, then breaks one component at a time and checks that `minictl why`
//! identifies the cause.

use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::{wait, web};

use super::commands::{HEALTHY, blocks, until_printed};
use super::site::gateway_pids;
use crate::manual::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/gateway-api.md");
const EXAMPLE: &str = include_str!("../../../deploy/extensions/gateway.yaml");

#[tokio::test]
async fn the_documented_gateway_api_commands_work_and_leave_nothing_behind() {
    let cluster = Cluster::start(&[("node-a", "8Gi")]).await;
    let ports = cluster.local.open_site_ports(&bin_dir()).expect("two ports");
    let shell = Shell::new(&cluster);
    shell.save("definitions.yaml", &web::definitions());
    shell.output_of("minictl apply -f definitions.yaml");
    let commands: Vec<&str> = blocks(PAGE, "").flat_map(str::lines).collect();
    assert!(commands.len() > 8, "the page's commands are not found");
    for command in commands {
        let command = command.replace("18080", &ports.http.to_string());
        let expected = match command.split_whitespace().take(3).collect::<Vec<_>>()[..] {
            ["curl", ..] => "sells tea",
            [_, "why", _] => HEALTHY,
            [_, "logs", _] => " GET shop.localhost /old 200 ",
            _ => {
                shell.output_of(&command);
                continue;
            }
        };
        until_printed(&shell, &command, expected).await;
    }

    let [https, role] = blocks(PAGE, "yaml").collect::<Vec<_>>()[..] else { panic!("the page has two manifests") };
    let apply = |manifest: &str| {
        shell.save("changed.yaml", manifest);
        shell.output_of("minictl apply -f changed.yaml");
    };
    apply(role);
    let healthy = EXAMPLE.replace("  listeners:\n", &format!("  listeners:\n    - {https}"));
    apply(&healthy);
    let secure = format!("minictl gateway ca >ca.crt && curl --cacert ca.crt https://shop.localhost:{}/", ports.https);
    until_printed(&shell, &secure, "sells tea").await;

    let uid = "minictl get service main-minipod -o yaml | grep uid:";
    let first_service = shell.output_of(uid);
    let why = format!("minictl why http://shop.localhost:{}/", ports.http);
    for (right, wrong, output) in [
        ("shop, port: 80", "shop, port: 81", "has no TCP port 81"),
        ("    - backendRefs:", "    - filters: [{type: RequestMirror}]\n      backendRefs:", "has no filter"),
        ("- name: main", "- name: lost", "there is no Gateway default/lost"),
        ("protocol: HTTP,", "protocol: TCP,", "has no listener at port 80"),
        ("gatewayClassName: minipod", "gatewayClassName: other", "no such GatewayClass"),
    ] {
        apply(&healthy.replace(right, wrong));
        assert!(!until_printed(&shell, &why, output).await.contains(HEALTHY), "{wrong}");
        apply(&healthy);
        until_printed(&shell, &why, HEALTHY).await;
    }
    assert_eq!(shell.output_of(uid), first_service, "a slip must not give the address away");
    until_printed(&shell, "minictl get events", "BackendNotFound").await;

    shell.output_of("minictl delete gatewayclass minipod");
    until_printed(&shell, "minictl get gatewayclass minipod -o yaml", "minipod.dev/gateway").await;
    shell.output_of("minictl delete service main-minipod");
    until_printed(&shell, "minictl get service main-minipod", "80/TCP").await;
    shell.output_of("minictl delete gateway main");
    until_printed(&shell, "minictl get services,endpointslices | grep -q main-minipod || echo gone", "gone").await;
    until_printed(&shell, "minictl get httproute shop -o yaml", "parents: []").await;
    wait::until_true("the end of the gateway", || gateway_pids(&cluster, 0).is_empty()).await;
    cluster.local.stop().expect("taken down");
}
