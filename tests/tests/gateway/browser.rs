//! Tests the gateway (the built-in reverse proxy) with Debian's Chromium. `testdata/browser/sites.yaml` has the pages,
//! whose scripts act as the user.

use minipod_tests::cluster::Cluster;

use super::commands::until_printed;
use super::site::node_ip;
use crate::manual::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn chromium_logs_in_loads_a_page_over_http2_and_holds_a_websocket() {
    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("sites.yaml", include_str!("../../testdata/browser/sites.yaml"));
    shell.save("chromium.sh", include_str!("../../testdata/browser/chromium.sh"));
    shell.output_of(
        "set -e
         minictl image load target/images/nginx.oci.tar
         minictl gateway set 'default-certificate=*.home.internal' login-servers=login/login
         minictl apply -f sites.yaml",
    );
    let curl =
        format!("minictl gateway ca >ca.crt && curl -sSi --cacert ca.crt --connect-to ::{}:", node_ip(&cluster, 0));
    for (request, answer) in [
        ("-L https://app.home.internal", "<form"),
        ("https://app.home.internal/socket", "HTTP/2 302"),
        ("-b session=right https://app.home.internal", "new WebSocket"),
    ] {
        until_printed(&shell, &format!("{curl} {request}"), answer).await;
    }

    // When `unshare` exits, all browser processes are killed.
    let netns = cluster.local.names().netns(0);
    let output = shell.output_of(&format!(
        r#": >log; unshare --net --pid --mount-proc --kill-child sh chromium.sh {netns} >log 2>&1 &
           trap 'kill -9 $!; cat log >&2' EXIT
           until grep -q 'page: echo\|page: end' log; do sleep 0.1; done
           minictl gateway renew app.home.internal >&2
           minictl annotate ingress app nginx.ingress.kubernetes.io/upstream-vhost=changed >&2
           until grep -q 'page: end' log; do sleep 0.1; done
           grep -oP 'page: \K[^"]*' log"#
    ));
    let expected = [
        "login at login.home.internal over h2",
        "https://app.home.internal/album?a=1&b=2 over h2 for alice",
        "echo a",
        "the route has changed",
        "echo b",
        "end",
    ];
    assert_eq!(output.lines().collect::<Vec<_>>(), expected);
    cluster.local.stop().expect("taken down");
}
