//! `problems` and `why` name a port that the host firewall blocks, with a command that opens it.

use std::net::TcpStream;
use std::time::Duration;

use minipod_tests::netns::Netns;
use minipod_tests::wait;

use super::{apply, start_with_server};

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_port_is_named_with_the_command_that_opens_it() {
    let (cluster, shell) = start_with_server().await;
    let names = cluster.local.names();
    let node = Netns::named(&names.netns(0));
    let connects = |port: u16| TcpStream::connect_timeout(&(names.node_ip(0), port).into(), Duration::from_millis(900));

    apply(
        &shell,
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, \
         ports: [{port: 6130, targetPort: 80}]}}",
    );
    wait::blocking("an open port", || connects(6130).map(drop).map_err(|error| error.to_string()));

    node.run(
        "nft 'table inet own { chain door { type filter hook input priority 0; tcp dport { 6110, 6130 } drop; }; }'",
    );
    let until_problems = |want: usize| {
        wait::blocking(&format!("{want} blocked ports"), || {
            assert!([6110, 6130].iter().all(|port| connects(*port).is_ok() == (want == 0)));
            let problems = shell.output_of("minictl problems -A 2>&1 || true");
            if problems.matches("PortBlocked").count() == want { Ok(problems) } else { Err(problems) }
        })
    };
    until_problems(2);

    for (object, port) in [("service/web", 6130), ("node/a", 6110)] {
        let command = format!("nft 'insert rule inet own door tcp dport {port} accept'");
        let why = shell.output_of(&format!("minictl why {object}"));
        assert!(Vec::from_iter(why.split_whitespace()).join(" ").contains(&command), "{why}");

        node.run(&command);
        connects(port).expect("an open port");
    }

    until_problems(0);
    cluster.local.stop().expect("taken down");
}
