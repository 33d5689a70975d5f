//! Tests the Service through which in-cluster clients reach the gateway (the built-in ingress proxy).

use minipod_apiserver_gateway_rules::{gateway_api::service::NodeGateway, own_service::next_write};

#[test]
fn the_slice_follows_the_gateways_and_a_foreign_service_gets_none() {
    let gateways = [NodeGateway { node: "a", address: [10, 42, 0, 2].into(), is_ready: true }];
    assert_eq!(next_write(None, None, &[]), None);
    let mut service = next_write(None, None, &gateways).expect("the Service");
    let slice = next_write(Some(&service), None, &gateways).expect("the slice");
    assert!(slice.content.contains("10.42.0.2"));
    assert_eq!(next_write(Some(&service), Some(&slice), &gateways), None);
    assert!(next_write(Some(&service), Some(&slice), &[]).is_some_and(|it| !it.content.contains("10.42.0.2")));
    service.meta_mut().labels.clear();
    assert_eq!(next_write(Some(&service), None, &gateways), None);
}
