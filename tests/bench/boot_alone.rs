//! The `boot-alone` benchmark: how soon the reference app answers after a power cut, if no API server returns.

use std::time::Instant;

use minipod_tests::boot_alone;
use minipod_tests::cluster::Cluster;
use minipod_tests::filebox::{App, DEPLOYMENTS, Source};
use minipod_tests::wait;

use super::print_measurement;

const ROUNDS: usize = 3;

pub async fn run() -> Result<(), String> {
    let mut cluster = Cluster::start(&[("a", "4Gi")]).await;
    let app = App::prepare(&cluster);
    app.start(Source::Compose);
    boot_alone::until_recorded(&cluster, 0, DEPLOYMENTS.len()).await;
    boot_alone::kill_servers(&mut cluster);

    let mut times_s = Vec::new();
    for _ in 0..ROUNDS {
        boot_alone::reboot(&mut cluster, "a");
        let begun = Instant::now();
        wait::blocking("filebox to serve", || {
            app.try_run(&format!("curl -fsS --max-time 1 http://{}/", app.address()))
        });
        times_s.push(begun.elapsed().as_secs_f64());
    }

    times_s.sort_by(f64::total_cmp);
    print_measurement("answer_median_s", times_s[ROUNDS / 2]);
    print_measurement("answer_max_s", times_s[ROUNDS - 1]);
    cluster.local.stop().map_err(|error| error.to_string())
}
