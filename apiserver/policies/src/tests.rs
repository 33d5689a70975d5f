use minipod_apiserver_cel::{AccessRequest, Decision, on_large_stack};
use minipod_kube_schema::admission_policy::is_dormant;
use minipod_proto::{Kind, manifest, v1::Document};
use serde_json::{Value as Json, json};

use crate::*;

const RULE: &str = "operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]";

fn object(name: &str, spec: &str) -> Json {
    json!({"metadata": {"name": name}, "spec": manifest::parse_value(&format!("{{{spec}}}")).expect("YAML")})
}

fn document(kind: Kind, spec: &str) -> Document {
    Document { kind: kind.name().into(), ..Document::from_json(object("a", spec)).expect("an object") }
}

fn verdict(policy: &str, actions: &str) -> Verdict {
    let policy = Policy::read(&object("p", policy)).expect("a policy");
    let binding = Binding::read(&object("b", &format!("validationActions: [{actions}]"))).expect("a binding");
    let request = json!({"object": {"size": 7}, "oldObject": null, "requestResource": {"resource": "pods"}});
    let authorize =
        |it: &AccessRequest| Decision { allowed: it.resource == "pods" && it.verb == "get", reason: String::new() };
    let mut verdict = Verdict::default();
    let evaluate = || {
        let input = Input { request: &request, namespace: &json!({"team": "a"}), authorize: &authorize };
        verdict.evaluate(&policy, &binding, &json!({"max": 5}), &input);
    };
    on_large_stack(evaluate).expect("a thread");
    verdict
}

#[test]
fn policies_decide() {
    let one = |fields: &str| format!("validations: [{{{fields}}}]");
    let never = one("expression: 'false'");
    let (broken, unmet) = ("{name: a, expression: object.none}", "{name: b, expression: 'false'}");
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
            verdict(&policy, "Deny").denial.map_or("allowed".into(), |it| format!("{} {}", it.code, it.message));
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
    let want = Verdict {
        denial: None,
        warnings: vec!["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': big".into()],
        audited: vec![audited],
        annotations: vec![("p/size".into(), "7".into())],
    };
    assert_eq!(verdict(policy, "Warn, Audit"), want);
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
        let (operation, resource) = ("CREATE", "pods");
        let request = |version| Attributes {
            operation,
            group: "",
            version,
            resource,
            subresource: "",
            is_namespaced: true,
            name,
        };
        assert_eq!(binding.match_resources.matching_version(["v1", "v2"].into_iter().map(request)), want, "{rules}");
    }
}

#[test]
fn only_valid_objects_get_their_effect() {
    let policy = |rest: &str| {
        document(Kind::ValidatingAdmissionPolicy, &format!("matchConstraints: {{resourceRules: [{{{RULE}}}]}}, {rest}"))
    };
    let binding = |rest: &str| document(Kind::ValidatingAdmissionPolicyBinding, &format!("policyName: p, {rest}"));
    for (mut document, want) in [
        (policy("validations: [{expression: 'true'}]"), ""),
        (policy("validations: [{expression: '1 +'}]"), "spec.validations[0].expression"),
        (policy("validations: [{expression: params.a}]"), "spec.validations[0].expression"),
        (policy("variables: [{name: a-b, expression: '1'}]"), "spec.validations spec.variables[0].name"),
        (binding("validationActions: [Deny, Audit]"), ""),
        (binding("validationActions: [Deny, Warn]"), "spec.validationActions"),
        (binding("validationActions: [Deny], paramRef: {}"), "spec.paramRef.parameterNotFoundAction spec.paramRef"),
    ] {
        let paths: Vec<String> = validate(&document).into_iter().map(|problem| problem.path).collect();
        assert_eq!(paths.join(" "), want, "{}", document.content);
        prepare(&mut document);
        assert_eq!(is_dormant(&document), !want.is_empty());
    }
}
