//! The problem rules for an upgrade that nobody has finished.

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

pub(super) fn find(evaluation: &mut Evaluation) {
    let Some(upgrade) = evaluation.facts.data.unfinished_upgrade else { return };

    let cause = format!(
        "all API servers support level {}, but the cluster is still at level {}, so the release's new features are off",
        upgrade.supported_level, upgrade.cluster_level
    );
    let object = ProblemObject::of_cluster("Upgrade", "");
    let problem = Problem::new(ProblemKind::UpgradeUnfinished, object, &cause, "minictl upgrade finish".to_owned());
    evaluation.report(Some(upgrade.since), problem);

    for change in &evaluation.facts.data.access_changes {
        let cause = format!("after `minictl upgrade finish`, {}", change.description);
        let object = ProblemObject::of_cluster("Upgrade", &change.subject);
        let problem = Problem::new(ProblemKind::AccessWillChange, object, &cause, change.command.clone());
        evaluation.report(Some(upgrade.since), problem);
    }
}
