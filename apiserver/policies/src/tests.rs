//! Tests of the matching, evaluation and validation of admission policies and webhook configurations. A *problem* is a
//! validation error.

use minipod_apiserver_cel::{AccessRequest, Decision, on_large_stack};
use minipod_proto::{Kind, manifest};
use serde_json::{Value as Json, json};

use crate::*;

const RULE: &str = "operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]";

fn object(name: &str, spec: &str) -> Json {
    json!({"metadata": {"name": name}, "spec": manifest::parse_value(&format!("{{{spec}}}")).expect("YAML")})
}

fn document(kind: Kind, spec: &str) -> Json {
    let mut document = object("a", spec);
    document["kind"] = kind.name().into();
    document
}

fn decision(policy: &str, actions: &str) -> AdmissionDecision {
    let policy = Policy::read(&object("p", policy)).expect("a policy");
    let binding = Binding::read(&object("b", &format!("validationActions: [{actions}]"))).expect("a binding");
    let request = json!({"object": {"size": 7}, "oldObject": null, "requestResource": {"resource": "pods"}});
    let authorize =
        |it: &AccessRequest| Decision { allowed: it.resource == "pods" && it.verb == "get", reason: String::new() };
    let mut decision = AdmissionDecision::default();
    let evaluate = || {
        let input = Input { request: &request, namespace: &json!({"team": "a"}), authorize: &authorize };
        decision.evaluate(&policy, &binding, &json!({"max": 5}), &input);
    };
    on_large_stack(evaluate).expect("a thread");
    decision
}

#[test]
fn policies_decide() {
    let one = |fields: &str| format!("validations: [{{{fields}}}]");
    let never = one("expression: 'false'");
    let broken = "{name: a, expression: object.none}";
    let unmet = "{name: b, expression: 'false'}";
    for (policy, want) in [
        (one("expression: oldObject == null && namespaceObject.team == 'a'"), "allowed"),
        (one("expression: object.size <= params.max"), "422 failed expression: object.size <= params.max"),
        (one("expression: 'false', message: big, reason: Forbidden"), "403 big"),
        (one("expression: 'false', message: big, messageExpression: string(object.size)"), "422 7"),
        (one("expression: 'false', message: big, messageExpression: object.none"), "422 big"),
        (one("expression: object.none"), "422 expression 'object.none' resulted in error"),
        (one("expression: object.none") + ", failurePolicy: Ignore", "allowed"),
        (one("expression: variables.a == 8") + ", variables: [{name: a, expression: object.size + 1}]", "allowed"),
        (one("expression: authorizer.requestResource.check('get').allowed()"), "allowed"),
        (one("expression: authorizer.requestResource.check('list').allowed()"), "422 failed"),
        (format!("{never}, failurePolicy: Ignore"), "422 failed"),
        (format!("{never}, matchConditions: [{broken}]"), "422 expression 'object.none'"),
        (format!("{never}, matchConditions: [{broken}, {unmet}]"), "allowed"),
    ] {
        let found =
            decision(&policy, "Deny").denial.map_or("allowed".into(), |it| format!("{} {}", it.code, it.message));
        let found = found.replace("ValidatingAdmissionPolicy 'p' with binding 'b' denied request: ", "");
        assert!(found.starts_with(want), "{policy}: {found}");
    }
}

#[test]
fn warn_and_audit_deny_nothing() {
    let policy = "validations: [{expression: 'true'}, {expression: 'false', message: big}], auditAnnotations: \
        [{key: size, valueExpression: string(object.size)}, {key: none, valueExpression: 'null'}]";
    let audited = json!({
        "message": "big", "policy": "p", "binding": "b", "expressionIndex": 1, "validationActions": ["Warn", "Audit"],
    });
    let want = AdmissionDecision {
        denial: None,
        warnings: vec!["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': big".into()],
        audited: vec![audited],
        annotations: vec![("p/size".into(), "7".into())],
    };
    assert_eq!(decision(policy, "Warn, Audit"), want);
}

#[test]
fn rules_match() {
    let any = format!("resourceRules: [{{{RULE}}}]");
    let named = format!("resourceRules: [{{{RULE}, resourceNames: [a]}}]");
    let excluded = named.replace("resourceRules", "excludeResourceRules");
    for (rules, name, want) in [
        (any.clone(), None, Some(0)),
        (any.replace("v1", "v2"), None, Some(1)),
        (any.replace("v1", "v2") + ", matchPolicy: Exact", None, None),
        (any.replace("pods", "pods/status"), None, None),
        (any.replace("CREATE", "UPDATE"), None, None),
        (any.replace("[pods]", "['*'], scope: Cluster"), None, None),
        (named.clone(), None, Some(0)),
        (named, Some("b"), None),
        (excluded.clone(), None, Some(0)),
        (excluded, Some("a"), None),
    ] {
        let binding = Binding::read(&object("b", &format!("matchResources: {{{rules}}}"))).expect("a binding");
        let operation = "CREATE";
        let resource = "pods";
        let request = |version| Attributes {
            operation,
            group: "",
            version,
            resource,
            subresource: "",
            is_namespaced: true,
            name,
        };
        assert_eq!(binding.requests.matching_version(["v1", "v2"].into_iter().map(request)), want, "{rules}");
    }
}

#[test]
fn the_problems_of_a_policy_or_a_binding_have_their_field() {
    let policy = |rest: &str| {
        document(Kind::ValidatingAdmissionPolicy, &format!("matchConstraints: {{resourceRules: [{{{RULE}}}]}}, {rest}"))
    };
    let binding = |rest: &str| document(Kind::ValidatingAdmissionPolicyBinding, &format!("policyName: p, {rest}"));
    for (document, want) in [
        (policy("validations: [{expression: 'true'}]"), ""),
        (policy("validations: [{expression: '1 +'}]"), "spec.validations[0].expression"),
        (policy("validations: [{expression: params.a}]"), "spec.validations[0].expression"),
        (
            policy("variables: [{name: a-b, expression: '1'}]"),
            "spec.variables[0].name spec.validations spec.auditAnnotations",
        ),
        (policy("validations: [{expression: variables.a}]"), "spec.validations[0].expression"),
        (
            policy("validations: [{expression: 'true', messageExpression: '1'}]"),
            "spec.validations[0].messageExpression",
        ),
        (policy("auditAnnotations: [{key: a, valueExpression: 'null'}]"), ""),
        (policy("validations: [{expression: 'true', reason: Late}]"), "spec.validations[0].reason"),
        (policy("validations: 7"), "spec.validations"),
        (binding("validationActions: [Deny, Audit]"), ""),
        (binding("validationActions: [Stop]"), "spec.validationActions"),
        (binding("validationActions: [Deny, Warn]"), "spec.validationActions"),
        (binding("validationActions: [Deny], paramRef: {}"), "spec.paramRef.parameterNotFoundAction spec.paramRef"),
    ] {
        let paths: Vec<String> = validate(None, &document).into_iter().map(|problem| problem.path).collect();
        assert_eq!(paths.join(" "), want, "{document}");
    }
}

const APPLY: &str = "patchType: ApplyConfiguration, applyConfiguration: {expression: 'Object{a: variables.a}'}";

fn mutating_policy() -> String {
    format!(
        "matchConstraints: {{resourceRules: [{{{RULE}}}]}}, reinvocationPolicy: Never, mutations: [{{{APPLY}}}], \
         variables: [{{name: a, expression: object.size + 1}}], matchConditions: [{{name: c, expression: 'true'}}]"
    )
}

#[test]
fn the_problems_of_a_mutating_policy_have_their_field_and_reason() {
    let object = "'Object{a: variables.a}'";
    let expression = "mutations[0].applyConfiguration.expression: ";
    let patch = |source: &str| format!("patchType: JSONPatch, jsonPatch: {{expression: '{source}'}}");
    for (from, to, field, want) in [
        ("", "", "", ""),
        ("CREATE", "'*'", "", ""),
        (APPLY, &patch("[JSONPatch{op: \"remove\"}] + []"), "", ""),
        (object, "'object.size > 1 ? Object{a: 1} : Object{}'", "", ""),
        ("CREATE", "DELETE", "matchConstraints.resourceRules[0].operations", "Unsupported value"),
        ("reinvocationPolicy: Never,", "", "reinvocationPolicy", "Required value"),
        (&format!("{{{APPLY}}}"), "", "mutations", "Required value"),
        (APPLY, "patchType: JSONPatch", "mutations[0].jsonPatch", "Required value"),
        (APPLY, &format!("{APPLY}, jsonPatch: {{}}"), "mutations[0].jsonPatch", "must not be specified"),
        (APPLY, &patch("Object{}"), "mutations[0].jsonPatch.expression", "must evaluate to list but got Object"),
        (object, "' '", expression, "Required value"),
        (object, "'1'", expression, "must evaluate to Object but got int"),
        (object, "'Object.spec{}'", expression, "must evaluate to Object but got a part"),
        (object, "'Object{a: params.a}'", expression, "undeclared reference to 'params'"),
        (object, "'Object{a: variables.b}'", expression, "undefined field 'b'"),
        ("object.size + 1", "'Object{}'", "variables[0].expression", "it constructs a message"),
        ("'true'", "'1'", "matchConditions[0].expression", "must evaluate to bool"),
    ] {
        let found = validate(None, &document(Kind::MutatingAdmissionPolicy, &mutating_policy().replacen(from, to, 1)));
        assert_eq!(found.len(), usize::from(!want.is_empty()), "{to}: {found:?}");
        let fits = |text: String| text.starts_with(&format!("spec.{field}")) && text.contains(want);
        assert!(found.iter().map(ToString::to_string).all(fits), "{to}: {found:?}");
    }
}

#[test]
fn a_mutating_binding_needs_no_action_and_takes_no_deletion() {
    let rules = format!("policyName: p, matchResources: {{resourceRules: [{{{RULE}}}]}}");
    for (spec, want) in [
        (rules.clone(), ""),
        (rules.replace("CREATE", "DELETE"), "spec.matchResources.resourceRules[0].operations"),
        ("paramRef: {name: a}".into(), "spec.policyName spec.paramRef.parameterNotFoundAction"),
    ] {
        let found = validate(None, &document(Kind::MutatingAdmissionPolicyBinding, &spec));
        assert_eq!(found.into_iter().map(|problem| problem.path).collect::<Vec<_>>().join(" "), want, "{spec}");
    }
}

#[test]
fn a_mutation_reads_the_variables_of_the_object_as_it_is_now() {
    let policy = MutatingPolicy::read_mutating(&object("p", &mutating_policy())).expect("a policy");
    let patch = |size: Json| {
        let request = json!({"object": {"size": size}});
        let authorize = |_: &AccessRequest| Decision { allowed: false, reason: String::new() };
        let input = || Input { request: &request, namespace: &Json::Null, authorize: &authorize };
        on_large_stack(|| policy.patch(&policy.spec.mutations[0], &Json::Null, &input())).expect("a thread")
    };
    for size in [1, 2] {
        assert_eq!(patch(size.into()), Ok(Patch::ApplyConfiguration(json!({"a": size + 1}))));
    }

    assert!(patch(Json::Null).is_err_and(|why| why.contains("resulted in error: composited variable \"a\" fails")));
}

fn configuration(webhook: &str) -> Json {
    let webhooks = manifest::parse_value(&format!("[{{{webhook}}}]")).expect("YAML");
    json!({"kind": "ValidatingWebhookConfiguration", "webhooks": webhooks})
}

const WEBHOOK: &str = "name: a.example.com, sideEffects: None, admissionReviewVersions: [v1], timeoutSeconds: 10, \
    clientConfig: {service: {namespace: a, name: a, port: 443, path: /a/b}}, objectSelector: {}, \
    rules: [{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}], \
    matchConditions: [{name: c, expression: 'true'}]";

#[test]
fn the_problems_of_a_webhook_have_their_field_and_reason() {
    let service = "service: {namespace: a, name: a, port: 443, path: /a/b}";
    for (from, to, want) in [
        ("", "", ""),
        ("a.example.com", "example.com", "name: Invalid value"),
        ("None", "Some", "sideEffects: Unsupported value"),
        ("10", "31", "timeoutSeconds: Invalid value"),
        ("[v1], t", "[v2], t", "admissionReviewVersions: Invalid value"),
        ("[v1], t", "[v1, v1], t", "admissionReviewVersions[1]: Duplicate value"),
        ("Selector: {}", "Selector: {matchExpressions: [{key: a, operator: In}]}", "objectSelector: Invalid value"),
        ("443", "0", "clientConfig.service.port: Invalid value"),
        ("/a/b", "a", "clientConfig.service.path: Invalid value"),
        ("/a/b", "/a//b", "clientConfig.service.path: Invalid value"),
        ("/a/b", "/a/", ""),
        (service, "", "clientConfig: Required value"),
        (service, "url: 'https://[::1]/a@b'", ""),
        (service, "url: 'http://a'", "clientConfig.url: Invalid value"),
        (service, "url: 'https://a:b/c'", "clientConfig.url: Invalid value"),
        (service, "url: 'https:///c'", "clientConfig.url: Invalid value"),
        ("[CREATE]", "['*', CREATE]", "rules[0].operations: Invalid value"),
        ("[pods]", "[]", "rules[0].resources: Required value"),
        ("[pods]", "['*', pods]", "rules[0].resources: Invalid value"),
        ("[pods]", "['*/*', pods/log]", "rules[0].resources: Invalid value"),
        ("[pods]", "[pods/*, pods/log]", "rules[0].resources[1]: Invalid value"),
        ("[pods]", "['*', pods/log]", ""),
        ("[pods]", "[pods], scope: All", "rules[0].scope: Unsupported value"),
        ("'true'", "'1 +'", "matchConditions[0].expression: Invalid value: \"1 +\": compilation failed"),
        ("'true'", "'1'", "matchConditions[0].expression: Invalid value: \"1\": must evaluate to bool but got int"),
        ("'true'", "objekt.a", "matchConditions[0].expression: Invalid value"),
        ("'true'", "has(request.verb)", "matchConditions[0].expression: Invalid value"),
        ("'true'", "request.namespace in request.userInfo.groups && !request.dryRun", ""),
        ("'true'", "authorizer.group('').resource('pods').check('get').allowed()", ""),
        ("'true'", "params.a", "matchConditions[0].expression: Invalid value"),
        ("'true'", "' '", "matchConditions[0].expression: Required value"),
        ("'true'", "'true'}, {name: c, expression: 'true'", "matchConditions[1].name: Duplicate value"),
    ] {
        let found = validate_webhooks(None, &configuration(&WEBHOOK.replacen(from, to, 1)));
        assert_eq!(found.len(), usize::from(!want.is_empty()), "{to}: {found:?}");
        assert!(found.iter().all(|one| one.to_string().starts_with(&format!("webhooks[0].{want}"))), "{to}: {found:?}");
    }
}

#[test]
fn an_update_may_keep_a_stored_problem() {
    let stored = WEBHOOK.replace("a.example.com", "a");
    let count = |new: String| validate_webhooks(Some(&configuration(&stored)), &configuration(&new)).len();
    assert_eq!([count(stored.replace("10", "11")), count(stored.replacen("name: a", "name: b", 1))], [0, 1]);
}

#[test]
fn a_webhook_with_a_wrong_address_is_still_called() {
    for (from, to, is_read) in [
        ("", "", true),
        ("443", "[]", true),
        ("[v1], t", "7, t", true),
        ("10", "10, failurePolicy: Later", true),
        ("10", "10, matchPolicy: Later", false),
        ("[pods]", "7", false),
        ("Selector: {}", "Selector: {matchExpressions: [{key: a, operator: In}]}", false),
    ] {
        let configuration = configuration(&WEBHOOK.replacen(from, to, 1));
        assert_eq!(Webhook::read(&configuration["webhooks"][0], false).is_ok(), is_read, "{to}");
    }
}
