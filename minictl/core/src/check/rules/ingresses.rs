//! A rule of `minictl check`: finds Ingresses with annotations that an earlier version stored without acting on them.

use minipod_apiserver_gateway_rules::ingress::{self, Ingress};
use minipod_apiserver_gateway_rules::note::AWAITS_WRITE;
use minipod_proto::Kind;

use crate::check::cluster_state::ClusterState;
use crate::check::finding::Evaluation;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    let classes = ingress::classes(cluster_state.objects_of(Kind::IngressClass));
    for object in
        cluster_state.objects_of(Kind::Ingress).iter().filter(|it| classes.serves(ingress::class(it).as_deref()))
    {
        let name = &object.meta().name;
        let namespace = &object.meta().namespace;
        for note in Ingress::of(object, &classes).notes.iter().filter(|note| note.reason == AWAITS_WRITE) {
            out.warnings.push(format!(
                "Ingress {namespace}/{name}: {}: minictl annotate ingress {name} -n {namespace} reviewed=yes",
                note.message
            ));
        }
    }
}
