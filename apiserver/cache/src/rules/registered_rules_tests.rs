//! Tests the stored list of inter-pod rule selectors. Each pod selector (`Who`) hashes to a *conflict key*: a
//! datastore key that the bindings of matching pods compare and write, so that concurrent bindings cannot violate the
//! rule. One selector *covers* another if it matches at least the same pods.

use super::*;

fn one(namespaces: &[&str], labels: &str) -> RuleSelector {
    let anywhere = namespaces == ["*"];
    let namespaces = if anywhere { Vec::new() } else { namespaces.iter().map(|name| (*name).to_owned()).collect() };
    RuleSelector { namespaces, anywhere, labels: labels.to_owned() }
}

fn who(namespaces: &[&str], by_label: bool, labels: Option<&str>) -> Who {
    let parse = |text| LabelSelector::parse(text).expect("a selector");
    Who {
        namespaces: namespaces.iter().map(|name| (*name).to_owned()).collect(),
        namespace_selector: by_label.then(|| parse("team=a")),
        labels: labels.map(parse),
    }
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn a_rule_converts_to_its_stored_selector() {
    for (who, want) in [
        (who(&["b", "a"], false, Some("x in (2,1),!y")), Some(one(&["a", "b"], "x in (1,2),!y"))),
        (who(&["a"], false, Some("")), Some(one(&["a"], ""))),
        // A namespace selector may match other namespaces later, so the rule is registered for all namespaces.
        (who(&["a"], true, Some("x=1")), Some(one(&["*"], "x=1"))),
        (who(&["a"], false, None), None),
    ] {
        assert_eq!(RuleSelector::of(&who), want, "{who:?}");
    }
}

#[test]
fn a_pod_gets_the_conflict_keys_of_matching_selectors() {
    let all = [one(&["a"], "x=1"), one(&["a", "b"], "y"), one(&["*"], "z=1"), one(&["c"], "")];
    let registered_rules =
        RegisteredRules::decode(&RegisteredRules::new(all.to_vec()).encode()).expect("it comes back");
    let conflict_keys =
        |indexes: &[usize]| indexes.iter().fold(0, |conflict_keys, index| conflict_keys | all[*index].conflict_key());

    for (namespace, pod, want) in [
        ("a", labels(&[("x", "1")]), &[0][..]),
        ("b", labels(&[("x", "1")]), &[]),
        ("a", labels(&[("x", "2")]), &[]),
        ("a", labels(&[("x", "1"), ("y", "")]), &[0, 1]),
        ("b", labels(&[("y", "2"), ("z", "1")]), &[1, 2]),
        ("elsewhere", labels(&[("z", "1")]), &[2]),
        ("c", labels(&[]), &[3]),
        ("elsewhere", labels(&[]), &[]),
    ] {
        assert_eq!(registered_rules.conflict_keys_of(namespace, &pod), conflict_keys(want), "{namespace} {pod:?}");
    }

    for (asked, want) in [
        (one(&["a"], "x=1"), Some(&[0][..])),
        (one(&["b"], "x=1"), None),
        (one(&["b"], "y"), Some(&[1])),
        (one(&["a", "b"], "y"), Some(&[1])),
        (one(&["a", "c"], "y"), None),
        (one(&["*"], "y"), None),
        (one(&["q"], "z=1"), Some(&[2])),
        (one(&["*"], "z=1"), Some(&[2])),
        (one(&["c"], "whatever"), Some(&[3])),
        (one(&["c", "d"], "whatever"), None),
    ] {
        assert_eq!(registered_rules.covering(&asked), want.map(conflict_keys), "{asked:?}");
    }

    // A pod that matches a rule also matches every selector that covers the rule. So both bindings share at least one
    // conflict key.
    let both = registered_rules.conflict_keys_of("c", &labels(&[("q", "1")]))
        & registered_rules.covering(&one(&["c"], "q=1")).unwrap_or(0);
    assert_ne!(both, 0);
}

#[test]
fn unused_selectors_are_pruned() {
    let registered_rules = RegisteredRules::new(vec![one(&["a"], "x=1"), one(&["a"], "x=2"), one(&["b"], "")]);
    let needed = BTreeSet::from([one(&["a"], "x=2"), one(&["b"], "x=7")]);
    let (next, dropped) = registered_rules.with(&[one(&["c"], "x=3")], Some(&needed));
    assert_eq!(next.all, [one(&["a"], "x=2"), one(&["b"], ""), one(&["c"], "x=3")]);
    assert_eq!(dropped, one(&["a"], "x=1").conflict_key(), "its conflict key is compared when it is taken back");
    let (next, dropped) = registered_rules.with(&[one(&["c"], "x=3")], None);
    assert_eq!((next.len(), dropped), (4, 0), "who is not told what is needed takes nothing back");
}

#[test]
fn excess_selectors_are_coarsened_without_losing_coverage() {
    let many: Vec<RuleSelector> = (0..=LIMIT).map(|n| one(&[&format!("n{}", n % 7)], &format!("x={n}"))).collect();
    let (next, dropped) = RegisteredRules::default().with(&many, None);
    assert_eq!((next.len(), dropped), (7, 0), "one for each namespace");
    assert!(many.iter().all(|one| next.covering(one).is_some()));
    let many: Vec<RuleSelector> = (0..=LIMIT).map(|n| one(&[&format!("n{n}")], "x=1")).collect();
    let (next, _) = RegisteredRules::default().with(&many, None);
    assert_eq!(next.len(), 1, "one for all");
    assert!(many.iter().all(|one| next.covering(one).is_some()));
    assert_eq!(next.conflict_keys_of("any", &Labels::new()).count_ones(), 1);
}

#[test]
fn conflict_keys_are_used_evenly_and_never_change() {
    let mut used = [0; CONFLICT_KEYS];
    for n in 0..1_600 {
        numbers(one(&["default"], &format!("app=a{n}")).conflict_key())
            .for_each(|conflict_key| used[conflict_key] += 1);
    }
    assert!(used.iter().all(|count| (50..200).contains(count)), "{used:?}");
    // All servers, of any release, must compute the same key.
    assert_eq!(numbers(one(&["default"], "app=web").conflict_key()).collect::<Vec<_>>(), [CONFLICT_KEY_OF_WEB]);
}

/// The conflict key number for `app=web` in the `default` namespace. It must never change.
const CONFLICT_KEY_OF_WEB: usize = 7;
