//! Benchmarks minipod-store and etcd with a large data set: memory usage before and after compaction, write latency
//! during a snapshot download, and restart time.

use super::grpc::Connection;
use super::load::{Load, Workload, fill};
use super::servers::{Cluster, ServerKind};
use super::{Args, Error, Measurements};
use minipod_store::wire::{put_flag, put_int};
use std::time::{Duration, Instant};

/// Fills both servers and measures their memory. Then measures writes while a snapshot is read. Then replaces all
/// values, compacts the history and measures the memory again.
pub async fn measure(args: &Args, kinds: &[ServerKind], measurements: &mut Measurements) -> Result<(), Error> {
    let mut clusters = Vec::new();
    for kind in kinds {
        let cluster = Cluster::start(args, *kind, 1).await?;
        let (_, empty_mib) = cluster.memory_mib();
        fill(cluster.leader, args.memory_keys, args.value_bytes).await?;
        wait_for_stable_memory(&cluster).await;
        record_memory(args, *kind, "memory", &cluster, empty_mib, measurements);
        clusters.push((*kind, cluster, empty_mib));
    }

    measure_puts_during_snapshot(args, &clusters, measurements).await?;
    for (kind, cluster, empty_mib) in &clusters {
        fill(cluster.leader, args.memory_keys, args.value_bytes).await?;
        compact(cluster).await?;
        wait_for_stable_memory(cluster).await;
        record_memory(args, *kind, "memory_compacted", cluster, *empty_mib, measurements);
    }

    Ok(())
}

/// Measures the restart time of each kind of server: fills the server, then kills and restarts it `STARTS` times.
pub async fn measure_start(args: &Args, kinds: &[ServerKind], measurements: &mut Measurements) -> Result<(), Error> {
    for kind in kinds {
        let mut cluster = Cluster::start(args, *kind, 1).await?;
        fill(cluster.leader, args.start_keys, args.value_bytes).await?;
        #[expect(clippy::cast_precision_loss, reason = "a size on disk")]
        measurements.record(*kind, "start_bytes", cluster.disk_bytes()? as f64);
        for _ in 0..STARTS {
            measurements.record(*kind, "start_s", cluster.restart().await?.as_secs_f64());
        }
        let (all, _) = cluster.memory_mib();
        measurements.record(*kind, "start_memory_mib", all);
    }

    Ok(())
}

/// How often each server is killed and restarted. The median restart time is reported.
const STARTS: usize = 3;

/// Waits, for about five seconds at most, until a server's memory stops shrinking. The allocator returns freed memory
/// to the kernel only after a while.
async fn wait_for_stable_memory(cluster: &Cluster) {
    let deadline = Instant::now() + Duration::from_secs(5);
    let mut before = f64::INFINITY;
    loop {
        tokio::time::sleep(Duration::from_millis(1_000)).await;
        let (now, _) = cluster.memory_mib();
        if now > before - 1.0 || Instant::now() > deadline {
            return;
        }
        before = now;
    }
}

/// Records memory usage above that of an empty server, scaled to a million keys. One measurement covers all resident
/// memory, the other only the anonymous part (not backed by a file).
fn record_memory(
    args: &Args,
    kind: ServerKind,
    name: &str,
    cluster: &Cluster,
    empty_mib: f64,
    measurements: &mut Measurements,
) {
    let (all, anonymous) = cluster.memory_mib();
    #[expect(clippy::cast_precision_loss, reason = "a count of keys")]
    let scale = 1e6 / args.memory_keys as f64;
    measurements.record(kind, &format!("{name}_mib_per_million"), (all - empty_mib) * scale);
    measurements.record(kind, &format!("{name}_anonymous_mib_per_million"), (anonymous - empty_mib) * scale);
}

async fn measure_puts_during_snapshot(
    args: &Args,
    clusters: &[(ServerKind, Cluster, f64)],
    measurements: &mut Measurements,
) -> Result<(), Error> {
    let mut loads = Vec::new();
    for (_, cluster, _) in clusters {
        loads.push(Load::new(cluster.leader, Workload::Put, 64, args).await?);
    }

    for _ in 0..args.slices {
        for ((kind, cluster, _), load) in clusters.iter().zip(&loads) {
            let quiet = load.slice(cluster, args.slice()).await?;
            let reader = tokio::task::spawn_local(read_snapshot(cluster.leader));
            let busy = load.slice(cluster, args.slice()).await?;
            let was_read = !reader.is_finished() || matches!(reader.await, Ok(Ok(())));
            if !was_read {
                return Err(format!("{kind:?} gave no snapshot").into());
            }

            measurements.record(*kind, "snapshot_without_p99_ms", quiet.p99_ms);
            measurements.record(*kind, "snapshot_put_64_p99_ms", busy.p99_ms);
            measurements.record(*kind, "snapshot_put_64_ops_s", busy.ops_s);
            measurements.record(*kind, "snapshot_p99_factor", busy.p99_ms / quiet.p99_ms.max(1e-6));
        }
    }

    Ok(())
}

/// Reads one snapshot.
async fn read_snapshot(address: std::net::SocketAddr) -> Result<(), Error> {
    let mut method = Connection::open(address).await?.method("/etcdserverpb.Maintenance/Snapshot")?;
    let mut stream = method.stream(&[]).await?;
    while stream.message().await?.is_some() {}
    Ok(())
}

/// Compacts the whole history. Returns only when the old revisions are physically removed.
async fn compact(cluster: &Cluster) -> Result<(), Error> {
    let connection = Connection::open(cluster.leader).await?;
    // Reads the key "-", only to get the current revision from field 3 of the response's header.
    let response = connection.method("/etcdserverpb.KV/Range")?.call(&[10, 1, b'-']).await?;
    let mut message = Vec::new();
    put_int(&mut message, 1, super::grpc::header(&response, 3).cast_signed());
    put_flag(&mut message, 2, true);
    connection.method("/etcdserverpb.KV/Compact")?.call(&message).await?;
    Ok(())
}
