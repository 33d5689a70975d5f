//! `minictl demo`: starts a local two-node cluster, runs the examples on it one after the other, and removes
//! everything.
//!
//! Each chapter checks what it claims about its example. A failed check is an error, so the demo is also a test.

mod chapters;
mod database;
mod host_name;
mod processes;
mod runner;
mod shop;
mod sidecar_rollout;

use minictl_core::commands::machine::DemoArgs;
use minictl_core::console::{self, print, print_progress, print_stderr};
use minictl_core::error::CliError;

use super::up::{archives_in, bin_dir, load_images, until_interrupted, usage};
use crate::built_in;
use crate::local::{LocalCluster, NodeOptions, Options, SitePorts};
use runner::DemoRunner;

/// Runs the demo.
pub async fn run(options: &DemoArgs) -> Result<(), CliError> {
    let nodes = vec![NodeOptions::with_memory("node-a", "1.25Gi"), NodeOptions::with_memory("node-b", "2Gi")];
    let cluster = Options::new(bin_dir(options.bin_dir.as_deref())?, nodes);
    print_progress!(
        "==> start a cluster on this machine: API server with its own datastore, scheduler, node-a (1.25Gi) and node-b \
         (2Gi),"
    );
    print_progress!("    each node in a network namespace of its own");

    let start = std::time::Instant::now();
    let cluster = until_interrupted(LocalCluster::start(cluster)).await??;
    print_progress!("    up after {:.1} s", start.elapsed().as_secs_f64());
    let ports = cluster.open_site_ports(&bin_dir(None)?)?;

    // Dropping the cluster removes it, even after an error or Ctrl-C.
    match until_interrupted(chapters(&cluster, options, ports)).await {
        Ok(Ok(images)) if options.keep => {
            let usage = usage(&cluster, &images, Some(ports))?;
            cluster.keep()?;
            print_progress!("\n==> the cluster stays up. To use it, and to end it:\n");
            print(&usage)
        }
        Ok(Ok(_)) => {
            print_progress!("\n==> take everything down");
            cluster.stop()?;
            print_progress!("    no process, mount, cgroup, namespace or file of it is left");
            print_progress!(
                "\n==> to see a cluster in your browser, run the demo with --keep, and then: minictl dashboard"
            );
            Ok(())
        }
        Ok(Err(error)) | Err(error) => {
            print_stderr!("the demo did not get to its end; taking the cluster down");
            if let Err(remains) = cluster.stop() {
                console::report(&remains.into());
            }
            Err(error)
        }
    }
}

/// Runs all examples, and returns the names of the images it loaded. `ports` are the local ports that forward Ingress
/// traffic.
async fn chapters(cluster: &LocalCluster, options: &DemoArgs, ports: SitePorts) -> Result<Vec<String>, CliError> {
    let programs = &cluster.options().bin_dir;
    let examples = options.examples.clone().unwrap_or_else(|| built_in::examples(programs));
    let archives = options.images.clone().unwrap_or_else(|| built_in::images_dir(programs));
    let runner = DemoRunner::new(cluster.client().clone(), examples, options.fast);
    print_progress!(
        "\n==> load the images of {} into both nodes: there is no registry in this demo",
        archives.display()
    );

    let images = load_images(cluster.client(), &archives_in(&archives)?).await?;
    for name in &images {
        print_progress!("    {name}");
    }

    runner.show_nodes().await?;
    chapters::helloworld(&runner).await?;
    chapters::co_scheduling(&runner).await?;
    chapters::shared_data(&runner).await?;
    chapters::init_order(&runner).await?;
    chapters::sidecar(&runner).await?;
    sidecar_rollout::run(&runner, &images).await?;
    shop::run(&runner, ports).await?;
    Ok(images)
}
