//! Tests of CEL semantics and evaluation limits.

use std::{
    cell::RefCell,
    panic::{AssertUnwindSafe, catch_unwind},
};

use kube_cel::cel::Value;
use serde_json::{Value as Json, json};

use crate::{
    AccessRequest, Decision, Declaration, Expression, Run, Variable, budget::Budget, evaluate::Evaluator, functions,
    on_large_stack, pattern, url::Url,
};

fn compile(source: &str) -> Expression {
    Expression::compile(source).unwrap_or_else(|why| panic!("{source}: {why}"))
}

/// Evaluates an expression in which `self` is the object of `testdata/object.json`.
fn evaluate(source: &str) -> Result<Json, String> {
    let object: Json = serde_json::from_str(include_str!("../testdata/object.json")).expect("JSON");
    let variables = [Variable { schema: &object["schema"], ..Variable::json("self", &object["value"]) }];
    on_large_stack(|| Expression::compile(source).and_then(|expression| Run::new().json(&expression, &variables)))
        .expect("no crash")
}

#[test]
fn expressions_mean_what_they_mean_in_kubernetes() {
    let mut wrong = Vec::new();
    for line in include_str!("../testdata/expressions.txt").lines().filter(|line| !line.starts_with('#')) {
        let (source, wanted) = line.split_once(" => ").unwrap_or((line, "true"));
        match evaluate(source) {
            Ok(found) if serde_json::from_str::<Json>(wanted).is_ok_and(|wanted| wanted == found) => {}
            Err(why) if wanted.strip_prefix("error: ").is_some_and(|wanted| why.contains(wanted)) => {}
            found => wrong.push(format!("{line}: {found:?}")),
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn check(source: &str) -> Result<Option<&'static str>, String> {
    let object: Json = serde_json::from_str(include_str!("../testdata/object.json")).expect("JSON");
    let own = Declaration { schema: &object["schema"], is_resource: true, ..Declaration::any("self") };
    let checked = on_large_stack(|| Expression::compile(source)?.check(&[own, Declaration::any("authorizer")]));
    checked.expect("no crash")
}

#[test]
fn the_checker_accepts_the_expressions_that_kubernetes_runs() {
    let (recorded, _) = include_str!("../testdata/expressions.txt").split_once("# These follow").expect("two parts");
    for source in recorded.lines().filter(|line| !line.starts_with('#') && !line.contains(" => ")) {
        assert_eq!(check(source), Ok(Some("bool")), "{source}");
    }
}

#[test]
fn the_checker_names_mistakes() {
    for line in include_str!("../testdata/checks.txt").lines().filter(|line| !line.starts_with('#')) {
        let (source, wanted) = line.split_once(" => ").expect("two parts");
        let found = check(source).map_or_else(|why| why, |result| result.unwrap_or("dyn").to_owned());
        assert!(found.starts_with(wanted), "{line}: {found}");
    }
}

#[test]
fn the_cost_of_loops_grows_with_the_limits_of_the_schema() {
    let bounded = json!({"type": "array", "maxItems": 10, "items": {"type": "string"}});
    let unbounded = json!({"type": "array", "items": {"type": "string"}});
    for (source, schema, count, cost) in [
        ("size(self) > 1", &unbounded, None, 0),
        ("self.all(a, self.all(b, a == b))", &bounded, Some(3), 3 * 10 * (2 + 10 * 2)),
        ("self.all(a, true)", &unbounded, Some(1), 2 * 1_048_575),
        ("self.all(a, true)", &bounded, None, 20 * 1_048_576),
    ] {
        assert_eq!(on_large_stack(|| compile(source).least_cost(schema, count)), Ok(cost), "{source}");
    }
}

#[test]
fn a_url_keeps_its_parts_when_it_is_written_again() {
    let fragments = ["a", "://", "/", ":", "8", "@", "[", "]", "%", "%2F", "?", "#", "&", "=", " ", "ä"];
    let mut random = fastrand::Rng::with_seed(7);
    let mut valid = 0;
    for _ in 0..5_000 {
        let tail: String = (0..random.usize(..7)).map(|_| fragments[random.usize(..fragments.len())]).collect();
        let Some(url) = Url::parse(&format!("s://{tail}")) else { continue };
        let Some(Value::String(path)) = url.call("getEscapedPath") else { panic!("{tail}") };
        let again = Url::parse(&format!("s://host{path}")).and_then(|url| url.call("getEscapedPath"));
        assert!(again == Some(Value::String(path)) && url.call("getQuery").is_some(), "{tail}");
        valid += 1;
    }

    assert!(valid > 500);
}

#[test]
fn a_value_cannot_grow_without_limit() {
    let doubled = |step: &str| format!("['0123456789']{}", format!(".map(x, {step})").repeat(50));
    for source in [doubled("x + x"), doubled("[x, x]"), doubled("x.replace('', x)"), "lists.range(99999999)".into()] {
        assert!(evaluate(&source).is_err_and(|why| why.contains("cost limit exceeded")), "{source}");
    }
}

/// Checks and evaluates a mutation: a list of `JSONPatch` if it begins with `[`, and else an `Object`.
fn mutation(source: &str) -> Result<Json, String> {
    let evaluate = || {
        let expression = Expression::compile_mutation(source)?;
        expression.check(&[])?;
        match source.starts_with('[') {
            true => Run::new().json_patches(&expression, &[]).map(Json::from),
            false => Run::new().object(&expression, &[]),
        }
    };
    on_large_stack(evaluate).expect("no crash")
}

#[test]
fn a_mutation_constructs_messages() {
    for (source, wanted) in [
        ("Object{}", "{}"),
        ("Object{b: 1, a: Object.a{c: [Object.a.c{d: true,}]}}", r#"{"a":{"c":[{"d":true}]},"b":1}"#),
        ("Object{a: {'k': Object.a{b: null}}}", r#"{"a":{"k":{"b":null}}}"#),
        ("Object{a: [1, 2].map(x, Object.a{b: x})}", r#"{"a":[{"b":1},{"b":2}]}"#),
        ("Object{?a: optional.none(), ?b: optional.of(1), __if__: 2, `c-d`: 3}", r#"{"b":1,"c-d":3,"if":2}"#),
        ("Object{a: 2.0, b: 0.5, c: b'a', d: duration('1m')}", r#"{"a":2,"b":0.5,"c":"YQ==","d":"60s"}"#),
        ("Object{a: timestamp('2026-01-31T13:00:00+01:00')}", r#"{"a":"2026-01-31T12:00:00Z"}"#),
        ("Object{a: Object{b: 7}.b, c: has(Object{}.b)}", r#"{"a":7,"c":false}"#),
        ("Object{a: [Object{b: 1} == Object{b: 1}, Object{} == Object.b{}]}", r#"{"a":[true,false]}"#),
        ("[]", "[]"),
        ("[JSONPatch{op: 'remove', path: jsonpatch.escapeKey('a/b~')}]", r#"[{"op":"remove","path":"a~1b~0"}]"#),
        ("[JSONPatch{value: Object.a.b{c: Object.a.b.c{}}}]", r#"[{"value":{"c":{}}}]"#),
        ("[[JSONPatch{op: 'a'}], [JSONPatch{op: 'b'}]].flatten()", r#"[{"op":"a"},{"op":"b"}]"#),
        ("Objects{}", "undeclared reference to 'Objects'"),
        ("Object{a: b}", "undeclared reference to 'b'"),
        ("Object.a{}", "type mismatch: must evaluate to Object but got Object.a"),
        ("{'a': 1}", "type mismatch: must evaluate to Object but got map"),
        ("Object{a: [Object.b{}]}", r#"type mismatch: unexpected type name "Object.b", expected "Object.a""#),
        ("Object{a: {1: 2}}", "no such overload: found int, want a string as the key"),
        ("[Object{}]", "type mismatch: must evaluate to JSONPatch but got Object"),
        ("[JSONPatch{pth: 'a'}]", "undefined field 'pth'"),
        ("[JSONPatch{path: 1}]", "expected type of field 'path' is 'string'"),
    ] {
        let found = mutation(source).map_or_else(|why| why, |json| json.to_string());
        assert!(found.starts_with(wanted), "{source}: {found}");
    }

    assert!(evaluate("Object{}").is_err_and(|why| why.contains("constructs a message")));
}

#[test]
fn a_message_cannot_grow_without_limit() {
    let doubled = format!("[1]{}", ".map(x, Object.a{b: [x, x]})".repeat(50));
    let plain = format!("[1]{}", ".map(x, [x, x])".repeat(50));
    let deep = format!("[1]{}", ".map(x, [[[x]]])".repeat(50));
    for (value, wanted) in [
        (plain, "too large"),
        (deep, "too large"),
        (format!("{doubled} == {doubled}"), "cost limit exceeded"),
        (format!("{doubled}.distinct()"), "cost limit exceeded"),
    ] {
        let found = mutation(&format!("Object{{a: {value}}}"));
        assert!(found.as_ref().is_err_and(|why| why.contains(wanted)), "{value}: {found:?}");
    }
}

#[test]
fn a_variable_is_evaluated_once_and_only_if_used() {
    let requested = RefCell::new(Vec::new());
    let authorize = |request: &AccessRequest| {
        requested.borrow_mut().push(request.clone());
        Decision { allowed: request.verb == "get", reason: "a role".into() }
    };
    let sources = [("may", "authorizer.requestResource.check('get')"), ("bad", "1 / 0"), ("own", "variables.own")];
    let compiled = sources.map(|(name, source)| (name, compile(source)));
    let named: Vec<_> = compiled.iter().map(|(name, expression)| ((*name).to_owned(), expression)).collect();
    let pods = AccessRequest { resource: "pods".into(), ..AccessRequest::default() };
    let evaluate = |source| {
        let expression = compile(source);
        Run::new().with_variables(named.clone()).with_authorizer(pods.clone(), &authorize).json(&expression, &[])
    };
    assert_eq!(evaluate("[variables.may.allowed(), variables.may.reason()]"), Ok(json!([true, "a role"])));
    assert_eq!(requested.take(), [AccessRequest { verb: "get".into(), ..pods.clone() }]);
    assert!(evaluate("variables.bad").is_err_and(|why| why.contains("\"bad\" fails")));
    assert!(evaluate("variables.own").is_err_and(|why| why.contains("no such key: own")));

    let other = "authorizer.serviceAccount('a', 'b').group('g').resource('r').subresource('s').namespace('n').name('o')\
        .check('delete').allowed()";
    assert_eq!(evaluate(other), Ok(json!(false)));
    let wanted = AccessRequest {
        service_account: Some("system:serviceaccount:a:b".into()),
        path: None,
        group: "g".into(),
        resource: "r".into(),
        subresource: "s".into(),
        namespace: "n".into(),
        name: "o".into(),
        verb: "delete".into(),
    };
    assert_eq!(requested.take(), [wanted]);
}

#[test]
fn quoted_text_matches_itself_and_no_pattern_crashes() {
    let characters: Vec<char> = r"[]{}()^$-&~\.*+?|,:dwbQ1ä<".chars().collect();
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..500 {
        let text: String = (0..random.usize(..9)).map(|_| characters[random.usize(..characters.len())]).collect();
        let _ = pattern::compile(&text);
        assert!(pattern::compile(&format!(r"^\Q{text}\E$")).is_ok_and(|quoted| quoted.is_match(&text)), "{text}");
    }
}

/// A release build aborts on panic, so a function that panics would crash the API server.
#[test]
fn no_function_crashes_on_extreme_arguments() {
    let (names, sources) = include_str!("../testdata/extremes.txt").split_once("\n\n").expect("two parts");
    let value = |source| Evaluator::new(&Run::new(), &[]).evaluate(&compile(source).tree).expect(source);
    let values =
        on_large_stack(|| sources.lines().map(|source| (source, value(source))).collect::<Vec<_>>()).expect("no crash");
    let mut random = fastrand::Rng::with_seed(7);
    let mut lists = Vec::new();

    for first in &values {
        lists.push(vec![first]);
        for second in &values {
            lists.push(vec![first, second]);
            lists.push(vec![first, second, &values[random.usize(..values.len())]]);
        }
    }

    let mut run = Run::new();
    let mut crashes = Vec::new();
    for name in names.split_whitespace() {
        for list in &lists {
            let (sources, arguments): (Vec<_>, Vec<_>) = list.iter().copied().cloned().unzip();
            run.budget = Budget::new();
            let method = name.strip_prefix('.');
            let call = || functions::call(&run, method.unwrap_or(name), method.is_some(), arguments);
            if catch_unwind(AssertUnwindSafe(call)).is_err() {
                crashes.push(format!("{name} {sources:?}"));
            }
        }
    }

    assert!(crashes.is_empty(), "{}", crashes.join("\n"));
}

#[test]
fn no_damaged_expression_crashes() {
    let lines = include_str!("../testdata/expressions.txt").lines().filter(|line| !line.starts_with('#'));
    let sources: Vec<&str> = lines.filter_map(|line| line.split(" => ").next()).collect();
    let characters: Vec<char> = r#"()[]{}.,?:!-'"\`0uxeb ä"#.chars().collect();
    let mut random = fastrand::Rng::with_seed(7);
    let mut crashes = Vec::new();

    for _ in 0..1_000 {
        let mut source: Vec<char> = sources[random.usize(..sources.len())].chars().collect();
        let start = random.usize(..=source.len());
        let end = source.len().min(start + random.usize(..4));
        source.splice(start..end, [characters[random.usize(..characters.len())]]);
        let source = String::from_iter(source);
        if catch_unwind(|| (evaluate(&source), check(&source))).is_err() {
            crashes.push(source);
        }
    }

    assert!(crashes.is_empty(), "{}", crashes.join("\n"));
}
