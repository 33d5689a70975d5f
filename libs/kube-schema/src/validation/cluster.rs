//! Validation of APIServices, CertificateSigningRequests, IPAddresses, ServiceCIDRs, Leases and RuntimeClasses.

use std::{collections::HashSet, net::IpAddr};

use minipod_proto::names;
use serde_json::Value as Json;

use super::{
    field::Field,
    formats::{self, Cidr},
};
use crate::elements;

/// The key usages allowed in a CertificateSigningRequest, separated by commas.
const KEY_USAGES: &str = "any,cert sign,client auth,code signing,content commitment,crl sign,data encipherment,\
    decipher only,digital signature,email protection,encipher only,ipsec end system,ipsec tunnel,ipsec user,\
    key agreement,key encipherment,microsoft sgc,netscape sgc,ocsp signing,s/mime,server auth,signing,timestamping";

pub(super) fn api_service(object: &Field) {
    let spec = object.get("spec");
    let group = spec.get("group");
    let version = spec.get("version");
    let wanted = format!("{}.{}", version.text(), group.text());
    let name = object.get("metadata.name");
    name.check(name.is(&wanted), format_args!("want {wanted:.320?}: spec.version, a dot, and spec.group"));
    if !version.is("v1") {
        group.require("only v1 may have an empty group");
    }

    group.form(names::dns_subdomain);
    version.require("want a version such as v1").form(formats::label_with_letter);
    spec.get("groupPriorityMinimum").between(1..=20_000);
    spec.get("versionPriority").between(1..=1_000);
    let skips_check = spec.get("insecureSkipTLSVerify");
    let ca_bundle = spec.get("caBundle");
    let Some(service) = spec.given("service") else {
        skips_check.check(!skips_check.is_true(), "want false, because there is no service");
        return ca_bundle.check(!ca_bundle.is_set(), "want none, because there is no service");
    };

    service.get("namespace").require("want the namespace of a Service");
    service.get("name").require("want the name of a Service");
    service.get("port").port();
    skips_check.check(!skips_check.is_true() || !ca_bundle.is_set(), "may not be true if caBundle is present");
}

pub(super) fn certificate_request(spec: &Field) {
    let signer = spec.get("signerName");
    let is_qualified = signer.text().split_once('/').is_some_and(|(domain, path)| {
        domain.contains('.') && names::dns_subdomain(domain).is_ok() && names::dns_subdomain(path).is_ok()
    });
    signer.check(is_qualified, "want a domain and a path, such as example.com/signer-name");
    signer.check(!signer.is("kubernetes.io/legacy-unknown"), "want another signer, because v1 lacks this one");
    spec.get("expirationSeconds").at_least(600);

    let known: Vec<&str> = KEY_USAGES.split(',').collect();
    let mut seen = HashSet::new();
    for usage in spec.get("usages").require("want at least one, such as client auth").items() {
        usage.one_of(&known);
        usage.unique(&mut seen, usage.text());
    }
}

pub(super) fn ip_address(object: &Field) {
    let name = object.get("metadata.name");
    let is_canonical = name.text().parse::<IpAddr>().is_ok_and(|ip| name.is(&ip.to_canonical().to_string()));
    name.check(is_canonical, "must be a valid IP address in its shortest form, such as 192.0.2.1 or 2001:db8::1");
    let parent = object.get("spec.parentRef");
    parent.get("group").form(names::dns_subdomain);
    for field in ["resource", "name", "namespace"] {
        parent.get(field).form(names::path_segment);
    }
}

pub(super) fn service_range(old: &Json, list: &Field) {
    let ranges = list.require("want one range, or one of each IP family").items();
    let mut families = HashSet::new();
    for range in &ranges {
        let Some(cidr) = Cidr::parse(range.text()) else {
            range.invalid(Cidr::WANTED);
            continue;
        };
        range.check(!cidr.has_host_bits(), "want the first address of the range");
        range.check(families.insert(cidr.is_ipv4()), "want at most one range of each IP family");
    }

    // An update may add a CIDR of the other IP family.
    if !elements(list.json).starts_with(elements(list.in_object(old))) {
        list.immutable();
    }
}

pub(super) fn lease(spec: &Field) {
    spec.get("leaseDurationSeconds").positive();
    spec.get("leaseTransitions").at_least(0);
    let strategy = spec.get("strategy");
    if strategy.text().contains('/') {
        strategy.form(names::qualified_name);
    } else {
        strategy.one_of(&["OldestEmulationVersion"]);
    }

    let holder = spec.get("preferredHolder");
    if !holder.is("") && !strategy.is_set() {
        holder.forbid("may only be specified if `strategy` is defined");
    }
}

pub(super) fn runtime_class(object: &Field) {
    object.get("handler").form(names::dns_label);
    for (name, amount) in object.get("overhead.podFixed").entries() {
        if let Err(wanted) = formats::container_resource(name) {
            amount.invalid(wanted);
        }
        amount.check(amount.quantity().is_none_or(|it| it.sign() >= 0), "must be greater than or equal to 0");
    }

    object.get("scheduling.nodeSelector").labels();
    let mut seen = HashSet::new();
    for toleration in object.get("scheduling.tolerations").items() {
        let key = toleration.get("key");
        let operator = toleration.get("operator");
        let value = toleration.get("value");
        let effect = toleration.get("effect");
        key.form(names::qualified_name);
        value.form(names::label_value);
        if operator.is("Exists") {
            operator.check(!value.is_set(), "value must be empty when `operator` is 'Exists'");
        } else {
            operator.check(key.is_set(), "operator must be Exists when `key` is empty");
        }

        let has_time = toleration.get("tolerationSeconds").is_set();
        effect.check(!has_time || effect.is("NoExecute"), "effect must be 'NoExecute' when `tolerationSeconds` is set");
        toleration.unique(&mut seen, [key.text(), operator.text(), value.text(), effect.text()]);
    }
}
