//! The metric `minipod_problems`, which counts the cluster's problems (persistent failures) at each scrape.

use std::{collections::BTreeSet, sync::Arc};

use minipod_component_base::metrics::Registry;
use minipod_proto::Kind;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::{ProblemFinder, scanner::FoundProblems};

/// The maximum number of namespaces with their own series. Those with the most severe problems come first.
const MAX_NAMESPACES: usize = 100;
/// The label of all remaining namespaces. No namespace can have this name.
const OTHER_NAMESPACES: &str = "(other)";
/// With more pods and nodes than this, a scan can take too long for a thread that serves requests.
const SMALL_CLUSTER: usize = 1_000;

/// Adds `minipod_problems` to the metrics of the server.
pub fn register_metric(metrics: &Registry, finder: Arc<ProblemFinder>) {
    metrics.append(move || {
        let is_large = finder.cache().count(Kind::Pod) + finder.cache().count(Kind::Node) > SMALL_CLUSTER;
        let has_workers = Handle::try_current().is_ok_and(|tokio| tokio.runtime_flavor() == RuntimeFlavor::MultiThread);
        let evaluate = || finder.current_blocking().0;
        let found = if is_large && has_workers { tokio::task::block_in_place(evaluate) } else { evaluate() };
        render(&found)
    });
}

fn render(found: &FoundProblems) -> String {
    let registry = Registry::default();
    let mut named = BTreeSet::from([""]);
    for problem in &found.problems {
        if named.len() <= MAX_NAMESPACES {
            named.insert(problem.namespace.as_str());
        }
        let namespace = named.get(problem.namespace.as_str()).copied().unwrap_or(OTHER_NAMESPACES);
        let labels =
            [("kind", problem.kind.as_str()), ("namespace", namespace), ("severity", problem.severity.as_str())];
        registry.gauge("minipod_problems", &labels, "The problems that `minictl problems` lists.").add(1);
    }

    let help = "1 if minipod_problems is complete and up to date.";
    registry
        .gauge("minipod_problems_certain", &[], help)
        .set((found.caveats.is_empty() && found.unproven.is_empty()).into());
    registry.render()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Problem;

    use super::*;

    #[test]
    fn many_namespaces_share_a_series_and_the_cluster_keeps_its_own() {
        let namespaces = (0..MAX_NAMESPACES + 7).map(|number| format!("team-{number}"));
        let namespaces = namespaces.chain([String::new(), "team-0".to_owned()]);
        let problems = namespaces.map(|namespace| Problem { namespace, ..Problem::default() }).collect();
        let text = render(&FoundProblems { problems, ..FoundProblems::default() });
        assert_eq!(text.matches("minipod_problems{").count(), MAX_NAMESPACES + 2);
        for (namespace, count) in [("(other)", 7), ("", 1), ("team-0", 2)] {
            assert!(text.contains(&format!("namespace=\"{namespace}\",severity=\"\"}} {count}\n")), "{text}");
        }
    }
}
