//! `minictl down`: stops local clusters started by `up` or `demo --keep`.

use std::io::IsTerminal;

use minictl_core::commands::machine::DownArgs;
use minictl_core::console::{self, print, print_stderr};
use minictl_core::error::CliError;

use crate::local::{self, KnownCluster};

/// Stops the named clusters. Without a name it stops every cluster that no running process owns, and cleans up after
/// crashed ones.
pub fn run(options: &DownArgs) -> Result<(), CliError> {
    let local_clusters = local::clusters();
    if local_clusters.is_empty() && local::has_clusters_of_root() {
        let hint = "after `up --no-nodes`, give the same TMPDIR; only root sees and ends the clusters of root";
        return Err(CliError::usage("you have no cluster on this machine", hint));
    }

    if !options.clusters.is_empty() {
        // Resolves all names first, so that nothing is stopped if one is unknown.
        let mut named: Vec<&KnownCluster> =
            options.clusters.iter().map(|name| find(&local_clusters, name)).collect::<Result<_, _>>()?;
        named.sort_by_key(|cluster| cluster.number);
        named.dedup();
        return named.into_iter().try_for_each(|cluster| {
            if options.delete_data {
                local::delete_data(cluster.number)?
            } else {
                local::remove_one(cluster.number)?
            }
            print(&format!("cluster {} is down\n", label(cluster)))?;
            note_data(cluster);
            Ok(())
        });
    }

    let detached: Vec<&KnownCluster> = local_clusters.iter().filter(|cluster| cluster.is_detached()).collect();
    let is_interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if asks_first(options, detached.len(), is_interactive) && !confirm(&detached) {
        return Err(CliError::usage("no cluster was ended", "end one of them: minictl down NAME"));
    }

    let removed = local::remove_abandoned()?;
    if removed.is_empty() {
        print_stderr!("there is no cluster to end");
    }

    removed.iter().try_for_each(|number| print(&format!("cluster {number} is down\n")))?;
    local_clusters.iter().for_each(note_data);
    Ok(())
}

/// Tells the user if a cluster's data is still there.
fn note_data(cluster: &KnownCluster) {
    if cluster.keeps_data() {
        let name = &cluster.name;
        print_stderr!(
            "the data of {name} stays: `minictl up --name {name}` uses it, `minictl down {name} --delete-data` deletes it"
        );
    }
}

/// Whether `down` without a name prompts before stopping this many clusters. It prompts only on a terminal.
fn asks_first(options: &DownArgs, clusters: usize, is_interactive: bool) -> bool {
    is_interactive && !options.all && clusters > 1
}

/// Finds the cluster with this name or number.
fn find<'a>(local_clusters: &'a [KnownCluster], name: &str) -> Result<&'a KnownCluster, CliError> {
    let found = local_clusters
        .iter()
        .find(|cluster| (!name.is_empty() && cluster.name == name) || cluster.number.to_string() == name);
    found.ok_or_else(|| {
        let labels: Vec<String> =
            local_clusters.iter().filter(|cluster| cluster.is_detached() || cluster.keeps_data()).map(label).collect();
        let hint =
            if labels.is_empty() { "there is none".to_owned() } else { format!("there is: {}", labels.join(", ")) };
        CliError::usage(format!("this machine has no cluster {name:?}"), hint)
    })
}

/// A cluster's number, with its name if it has one.
fn label(cluster: &KnownCluster) -> String {
    if cluster.name.is_empty() { cluster.number.to_string() } else { format!("{} ({})", cluster.number, cluster.name) }
}

/// Asks the user whether to stop all of these clusters.
fn confirm(detached: &[&KnownCluster]) -> bool {
    print_stderr!("this machine has {} clusters:", detached.len());
    for cluster in detached {
        print_stderr!("  {} at {}", label(cluster), cluster.server);
    }
    console::confirm("End all of them? [y/N] (to end one: minictl down NAME)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_by_name_and_number() {
        let cluster =
            |number, name: &str, server: &str| KnownCluster { number, name: name.into(), server: server.into() };
        let local_clusters = [cluster(0, "", "http://a"), cluster(1, "dev", "http://b"), cluster(2, "", "")];
        let number = |name: &str| find(&local_clusters, name).map(|cluster| cluster.number);
        assert!(matches!((number("0"), number("dev"), number("1"), number("2")), (Ok(0), Ok(1), Ok(1), Ok(2))));

        for name in ["3", "de", "", "01"] {
            let error = number(name).expect_err("unknown");
            assert!(error.to_string().contains(&format!("{name:?}")), "{error}");
            assert_eq!(error.hint().as_deref(), Some("there is: 0, 1 (dev)"));
        }
        assert_eq!(find(&[], "dev").expect_err("none").hint().as_deref(), Some("there is none"));
    }

    #[test]
    fn down_prompts_only_interactively_and_with_several_clusters() {
        for (all, clusters, is_interactive, asks) in
            [(false, 2, true, true), (false, 1, true, false), (false, 2, false, false), (true, 2, true, false)]
        {
            let options = DownArgs { clusters: Vec::new(), all, delete_data: false };
            assert_eq!(
                asks_first(&options, clusters, is_interactive),
                asks,
                "all: {all}, {clusters}, {is_interactive}"
            );
        }
    }
}
