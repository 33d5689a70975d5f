//! Tests which routes a node offers to the internet.

use minipod_apiserver_gateway_rules::publishing::RouteChoices;
use minipod_proto::{
    publishing::{NODES_ANNOTATION, PUBLIC_LABEL},
    v1::ObjectMeta,
};
use minipod_routing::publishing::{NodePublishing, private_domains};

#[test]
fn only_a_request_for_all_nodes_or_a_public_one_opens_a_private_name() {
    for (selector, is_public, is_kept_private) in [
        ("*", false, false),
        ("minipod.dev/public=true", true, false),
        ("minipod.dev/public=false", false, true),
        ("minipod.dev/public=false", true, true),
    ] {
        let annotations = [(NODES_ANNOTATION.to_owned(), selector.to_owned())].into();
        let mut choices = RouteChoices::default();
        choices.set("photos", Some(&ObjectMeta { annotations, ..ObjectMeta::default() }));

        let node = [(PUBLIC_LABEL.to_owned(), is_public.to_string())].into();
        let row = choices.on(&node, NodePublishing { private_domains: private_domains(""), ..Default::default() });
        assert_eq!(row.keeps_private("photos", "photos.home.arpa"), is_kept_private, "{selector} {is_public}");
    }
}
