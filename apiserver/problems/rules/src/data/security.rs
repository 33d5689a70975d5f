//! The problem rules for a cluster that is closed after a restore, and for a network that should be encrypted.

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation};

pub(super) fn find(evaluation: &mut Evaluation) {
    if let Some(since) = evaluation.facts.data.closed_since {
        let cause = "the datastore has gone back in time, and may have lost restrictions, so published ports and sites \
                     are closed, and users are refused. Check `minictl network ports`, the nodes and the role \
                     bindings, and then reopen the cluster";
        let object = ProblemObject::of_cluster("Restore", "");
        let problem = Problem::new(ProblemKind::ClosedAfterRestore, object, cause, "minictl store reopen".to_owned());
        evaluation.report(Some(since), problem);
    }

    if let Some(since) = evaluation.facts.data.unencrypted_since {
        let cause = "the network between the nodes is not encrypted. The command encrypts it, or names the nodes that \
                     cannot. To accept readable traffic instead, run `minictl network decrypt`";
        let object = ProblemObject::of_cluster("Network", "");
        let problem =
            Problem::new(ProblemKind::NetworkUnencrypted, object, cause, "minictl network encrypt".to_owned());
        evaluation.report(Some(since), problem);
    }
}
