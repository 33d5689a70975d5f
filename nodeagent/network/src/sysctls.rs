//! Sets the sysctls that the pod network needs. It never lowers a limit, and it changes only the network namespace of
//! the agent.

use std::fs;
use std::io;
use std::path::Path;

/// The directory of the parameters. It shows those of the reader's network namespace.
const NET: &str = "/proc/sys/net";
/// The kernel must be able to track this many connections for each processor, and at least the second number. These are
/// the values of kube-proxy. The kernel's own limit depends on the amount of memory, and a full table drops new
/// connections.
const CONNECTIONS_PER_PROCESSOR: u64 = 32_768;
const MIN_CONNECTIONS: u64 = 131_072;
/// The hash table gets one bucket for this many connections. The kernel drops a connection whose bucket is too full.
const CONNECTIONS_PER_BUCKET: u64 = 4;

/// Makes the machine forward packets.
pub(super) fn enable_forwarding() -> io::Result<()> {
    raise(&Path::new(NET).join("ipv4/ip_forward"), 1)
}

/// Sets an IPv4 parameter of a link, or of the pseudo link `all`.
pub(super) fn set_for_link(link: &str, name: &str, value: u64) -> io::Result<()> {
    let file = Path::new(NET).join("ipv4/conf").join(link).join(name);
    if read(&file)? == value {
        return Ok(());
    }
    fs::write(&file, value.to_string()).map_err(|error| failed("set", &file, &error))
}

/// Makes the reverse path filter loose (2), if it is strict (1) on any link. The kernel takes the larger of the values
/// of a link and of `all`.
pub(super) fn loosen_reverse_path_filter() -> io::Result<()> {
    let links = Path::new(NET).join("ipv4/conf");
    let has_mode = |link: &Path, mode| read(&link.join("rp_filter")).is_ok_and(|found| found == mode);
    if !has_mode(&links.join("all"), 2) && fs::read_dir(&links)?.flatten().any(|link| has_mode(&link.path(), 1)) {
        set_for_link("all", "rp_filter", 2)?;
        tracing::info!("encryption needs a loose reverse path filter: net.ipv4.conf.all.rp_filter is now 2");
    }
    Ok(())
}

/// Tunes conntrack for Services. The parameters exist only after the first NAT rule.
pub(super) fn tune_conntrack() -> io::Result<()> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    tune_conntrack_in(Path::new(NET), processors as u64)
}

fn tune_conntrack_in(net: &Path, processors: u64) -> io::Result<()> {
    // Otherwise a late TCP packet outside the window is invalid, and is not translated. Its receiver knows no such
    // connection and replies with a reset, which kills the real connection. A rule that drops invalid packets would
    // also drop connections of which the machine forwards only one direction.
    raise(&net.join("netfilter/nf_conntrack_tcp_be_liberal"), 1)?;

    // The limit is shared by all namespaces. This alias for it exists only in the host's namespace.
    let limit = net.join("nf_conntrack_max");
    let wanted = MIN_CONNECTIONS.max(processors * CONNECTIONS_PER_PROCESSOR);

    // 0 means no limit.
    if limit.exists() && (1..wanted).contains(&read(&limit)?) {
        raise(&net.join("netfilter/nf_conntrack_buckets"), wanted / CONNECTIONS_PER_BUCKET)?;
        raise(&limit, wanted)?;
    }
    Ok(())
}

fn raise(file: &Path, least: u64) -> io::Result<()> {
    if read(file)? >= least {
        return Ok(());
    }
    fs::write(file, least.to_string()).map_err(|error| failed("set", file, &error))
}

fn read(file: &Path) -> io::Result<u64> {
    let text = fs::read_to_string(file).map_err(|error| failed("read", file, &error))?;
    text.trim().parse().map_err(|error| failed("read", file, &error))
}

fn failed(operation: &str, file: &Path, error: &dyn std::error::Error) -> io::Error {
    io::Error::other(format!("{operation} {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_connections_only_rises() {
        // The processors; then the limit and the buckets, before and after.
        for (processors, before, after) in [
            (2, [8_192, 8_192], [131_072, 32_768]),
            (16, [262_144, 262_144], [524_288, 262_144]),
            (2, [1_000_000, 1_024], [1_000_000, 1_024]),
            (2, [0, 1_024], [0, 1_024]),
        ] {
            let net = tempfile::tempdir().expect("a directory");
            fs::create_dir(net.path().join("netfilter")).expect("a directory");
            let liberal = net.path().join("netfilter/nf_conntrack_tcp_be_liberal");
            fs::write(&liberal, "0\n").expect("written");
            let files = ["nf_conntrack_max", "netfilter/nf_conntrack_buckets"].map(|name| net.path().join(name));
            tune_conntrack_in(net.path(), processors).expect("a namespace without the machine's limit");
            assert!(!files[0].exists());
            assert_eq!(read(&liberal).expect("a number"), 1);

            for (file, value) in files.iter().zip(before) {
                fs::write(file, format!("{value}\n")).expect("written");
            }

            tune_conntrack_in(net.path(), processors).expect("tuned");
            assert_eq!(files.map(|file| read(&file).expect("a number")), after, "{processors} {before:?}");
        }
    }
}
