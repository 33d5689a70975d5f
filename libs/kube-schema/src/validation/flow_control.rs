//! Validation of FlowSchemas and PriorityLevelConfigurations.

use minipod_proto::names;

use super::field::Field;

/// The kinds of subjects, each with the field that describes it.
const SUBJECTS: [(&str, &str); 3] = [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];
const VERBS: [&str; 10] =
    ["*", "create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

pub(super) fn schema(spec: &Field) {
    spec.get("matchingPrecedence").between(1..=10_000);
    spec.get("distinguisherMethod.type").one_of(&["ByNamespace", "ByUser"]);
    spec.get("priorityLevelConfiguration.name").form(names::dns_subdomain);
    for rule in spec.get("rules").items() {
        for one in rule.get("subjects").require("want at least one subject").items() {
            subject(&one);
        }

        let resource_rules = rule.get("resourceRules");
        let url_rules = rule.get("nonResourceRules");
        if !url_rules.is_set() {
            resource_rules.require("want resourceRules, nonResourceRules or both");
        }
        for one in resource_rules.items() {
            resource_rule(&one);
        }

        for one in url_rules.items() {
            verbs(&one);
            for url in values_or_all(&one.get("nonResourceURLs")) {
                let path = url.text().strip_suffix('*').filter(|path| path.ends_with('/')).unwrap_or(url.text());
                let is_path = path.starts_with('/') && !path.contains([' ', '*']) && !path.contains("//");
                url.check(is_path, "want a path such as /healthz or /healthz/*");
            }
        }
    }
}

fn subject(subject: &Field) {
    let kind = subject.get("kind");
    kind.one_of(&SUBJECTS.map(|(kind, _)| kind));
    for (name, field) in SUBJECTS {
        if kind.is(name) {
            subject.get(field).require(format_args!("want it, because the kind is {name}"));
        } else {
            subject.get(field).forbid(format_args!("want it only with the kind {name}"));
        }
    }

    subject.get("serviceAccount.namespace").form(names::dns_label);
    subject.get("serviceAccount.name").form(|name| if name == "*" { Ok(()) } else { names::dns_subdomain(name) });
}

fn resource_rule(rule: &Field) {
    verbs(rule);
    values_or_all(&rule.get("apiGroups"));
    values_or_all(&rule.get("resources"));
    let namespaces = rule.get("namespaces");
    if namespaces.is_set() || !rule.get("clusterScope").is_true() {
        for namespace in values_or_all(&namespaces) {
            namespace.form(names::dns_label);
        }
    }
}

fn verbs(rule: &Field) {
    for verb in values_or_all(&rule.get("verbs")) {
        verb.one_of(&VERBS);
    }
}

/// Checks a list that has either `*` or other values, and returns the other values.
fn values_or_all<'a>(list: &Field<'a>) -> Vec<Field<'a>> {
    let mut values = list.require("want at least one value, or * for all").items();
    values.retain(|value| !value.is("*"));
    list.check(list.count() == 1 || values.len() == list.count(), "want either * alone or other values");
    values
}

pub(super) fn level(spec: &Field) {
    let kind = spec.get("type");
    kind.one_of(&["Exempt", "Limited"]);
    let limited = spec.get("limited");
    let exempt = spec.get("exempt");
    if kind.is("Limited") {
        limited.require("want it, because the type is Limited");
        exempt.forbid("want it only with the type Exempt");
    } else {
        limited.forbid("want it only with the type Limited");
    }

    for shares in [&limited, &exempt] {
        shares.get("nominalConcurrencyShares").at_least(0);
        shares.get("lendablePercent").between(0..=100);
    }

    limited.get("borrowingLimitPercent").at_least(0);
    let response = limited.get("limitResponse.type");
    response.one_of(&["Queue", "Reject"]);
    let queuing = limited.get("limitResponse.queuing");
    if !response.is("Queue") {
        return queuing.forbid("want it only with the type Queue");
    }

    queuing.require("want it, because the type is Queue");
    queuing.get("queueLengthLimit").positive();
    let queues = queuing.get("queues");
    queues.between(1..=10_000_000);
    queuing.get("handSize").between(1..=queues.number().unwrap_or(1).max(1));
}
