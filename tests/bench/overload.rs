//! The `overload` benchmark: an API server's memory when it is filled in ten ways, and the latency of one user's `get`
//! during the heaviest requests of another.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use minipod_tests::overload::LimitedServer;
use minipod_tests::overload::fills::{DEFINITIONS, Fill, MAPS, large_definition, map, noise, status};
use minipod_tests::rest::{JSON, RestClient};

use super::{millis, print_measurement};

const SMALL_MIB: u64 = 256;
/// With this much memory, the server accepts all of the heavy requests.
const LARGE_MIB: u64 = 4_096;
const DEFINITION_COUNT: usize = 300;

pub async fn run() -> Result<(), String> {
    for fill in Fill::ALL {
        let name = format!("{fill:?}").to_lowercase();
        let mut server = LimitedServer::start(SMALL_MIB).await;
        fill.run(&server).await;
        server.assert_alive(&name);
        print_measurement(&format!("{name}_peak_mib"), server.peak_mib() as f64);

        server.restart().await;
        print_measurement(&format!("{name}_restart_peak_mib"), server.peak_mib() as f64);
    }

    let server = LimitedServer::start(LARGE_MIB).await;
    let heavy = server.client_of("heavy");
    let other = server.client();
    for number in 0..DEFINITION_COUNT {
        status(&heavy, "POST", DEFINITIONS, JSON, &large_definition(number)).await;
    }

    for (name, method, path, body, count) in [
        ("openapi", "GET", "/openapi/v2".to_owned(), String::new(), 12),
        ("dry_runs", "POST", format!("{MAPS}?dryRun=All"), map("dry", &noise(900_000)), 100),
        ("definitions", "POST", format!("{DEFINITIONS}?dryRun=All"), large_definition(DEFINITION_COUNT), 100),
        ("lists", "GET", DEFINITIONS.to_owned(), String::new(), 12),
    ] {
        let requests = Vec::from_iter((0..count).map(|_| {
            let heavy = heavy.clone();
            let path = path.clone();
            let body = body.clone();
            tokio::spawn(async move { status(&heavy, method, &path, JSON, &body).await })
        }));

        let slowest = slowest_get(&other, || requests.iter().all(tokio::task::JoinHandle::is_finished)).await?;
        if let Some(refusal) =
            join_all(requests).await.into_iter().flatten().find(|status| !matches!(status, 200 | 201))
        {
            return Err(format!("{name}: a request has got the status {refusal}"));
        }
        print_measurement(&format!("slowest_get_during_{name}_ms"), millis(slowest));
    }
    Ok(())
}

async fn slowest_get(client: &RestClient, is_done: impl Fn() -> bool) -> Result<Duration, String> {
    let mut slowest = Duration::ZERO;
    while !is_done() {
        let begun = Instant::now();
        client.send("GET", "/api/v1/namespaces/default", JSON, String::new()).await?;
        slowest = slowest.max(begun.elapsed());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(slowest)
}
