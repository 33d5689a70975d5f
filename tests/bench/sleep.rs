//! The `sleep` benchmark: the time to first response of an idle nginx that is frozen or scaled to zero, and the node
//! memory that stopped apps use.

use std::time::{Duration, Instant};

use minipod_proto::sleep::Depth;
use minipod_tests::cluster::{Cluster, image};
use minipod_tests::kernel;
use minipod_tests::sleeper::{SleepingApp, get};

use super::pods::one_node;
use super::{percentile, print_measurement};

/// The number of measured apps per sleep mode. Each wakes once per round while the others are idle.
const MEASURED: u16 = 10;
/// The first round is a warm-up.
const ROUNDS: usize = 4;
/// The delay after a wake-up, which lets the cluster finish the work that follows the response.
const PAUSE: Duration = Duration::from_millis(300);
/// The number of stopped apps whose memory is measured. They start in groups, as real apps do not all run at once.
const STOPPED: u16 = 200;
const GROUP: u16 = 20;
/// The agent returns its free memory to the kernel within this time.
const SETTLING: Duration = Duration::from_secs(15);

pub async fn run() -> Result<(), String> {
    for wakes in [true, false] {
        let mut cluster = one_node().await;
        let loaded = cluster.minictl(&["image", "load", &image("nginx").to_string_lossy()]).status.success();
        let measured = match (loaded, wakes) {
            (false, _) => Err("the node has not loaded nginx".to_owned()),
            (true, true) => measure_wakes(&cluster).await,
            (true, false) => measure_memory(&mut cluster).await,
        };
        cluster.local.stop().map_err(|error| error.to_string())?;
        measured?;
    }

    Ok(())
}

async fn create(
    cluster: &Cluster,
    depth: Depth,
    after: &'static str,
    numbers: std::ops::Range<u16>,
) -> Vec<SleepingApp> {
    let app = |number| SleepingApp { after, ..SleepingApp::new(&format!("app-{number}"), depth, 30_000 + number) };
    let apps: Vec<SleepingApp> = numbers.map(app).collect();
    for app in &apps {
        cluster.create_all(&app.manifest()).await;
    }
    apps
}

async fn until_asleep(cluster: &Cluster, apps: &[SleepingApp]) {
    for app in apps {
        app.until_asleep(cluster).await;
    }
}

async fn measure_wakes(cluster: &Cluster) -> Result<(), String> {
    for (key, depth, first) in [("freeze", Depth::Freeze, 0), ("stop", Depth::Stop, MEASURED)] {
        // No app falls asleep within a round.
        let apps = create(cluster, depth, "5s", first..first + MEASURED).await;
        let mut asleep_ms = Vec::new();
        let mut awake_ms = Vec::new();
        for round in 0..ROUNDS {
            until_asleep(cluster, &apps).await;
            for app in &apps {
                tokio::time::sleep(PAUSE).await;
                for sample in [&mut asleep_ms, &mut awake_ms] {
                    let began = Instant::now();
                    get(app.address(cluster, 0)).await.map_err(|error| format!("{}: {error}", app.name))?;
                    sample.extend((round > 0).then(|| began.elapsed().as_secs_f64() * 1000.0));
                }
            }
        }

        print_measurement(&format!("{key}_wake_ms"), percentile(&mut asleep_ms, 50));
        print_measurement(&format!("{key}_wake_p90_ms"), percentile(&mut asleep_ms, 90));
        print_measurement(&format!("{key}_awake_answer_ms"), percentile(&mut awake_ms, 50));
    }

    Ok(())
}

async fn measure_memory(cluster: &mut Cluster) -> Result<(), String> {
    let daemons = ["node", "apiserver"].map(|name| cluster.local.daemon(name).expect("it runs").pid());
    let dns_lock = cluster.local.names().node_run_dir(0).join("dns.lock");
    let settled_mb = async || {
        tokio::time::sleep(SETTLING).await;
        let dns = kernel::processes_with_argument(&dns_lock.to_string_lossy()).into_iter().map(|process| process.pid);
        let mb = |pid| kernel::anonymous_kb(pid).unwrap_or(0) as f64 / 1024.0;
        [mb(daemons[0]) + dns.map(mb).sum::<f64>(), mb(daemons[1])]
    };
    let before = settled_mb().await;
    let mut apps = Vec::new();
    for first in (0..STOPPED).step_by(GROUP.into()) {
        apps.extend(create(cluster, Depth::Stop, "1s", first..first + GROUP).await);
        until_asleep(cluster, &apps).await;
    }

    let after = settled_mb().await;
    print_measurement(&format!("stopped_{STOPPED}_node_mb"), after[0] - before[0]);
    print_measurement(&format!("stopped_{STOPPED}_apiserver_mb"), after[1] - before[1]);
    let mut asleep_ms = Vec::new();
    for app in &apps[..MEASURED.into()] {
        tokio::time::sleep(PAUSE).await;
        let began = Instant::now();
        get(app.address(cluster, 0)).await.map_err(|error| format!("{}: {error}", app.name))?;
        asleep_ms.push(began.elapsed().as_secs_f64() * 1000.0);
    }

    print_measurement(&format!("stop_wake_among_{STOPPED}_ms"), percentile(&mut asleep_ms, 50));
    Ok(())
}
