//! Fuzzes path normalization and routing in the gateway (the built-in reverse proxy). Normalization must be idempotent,
//! and a lenient backend must never interpret a public route's path as belonging to the access-restricted route.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use minipod_routing::{
    matching::{Matcher, RouteMatch},
    path::{lenient_reading, normalise},
    route::{Action, PathMatch, Route},
};

const GUARDED: usize = 0;

static MATCHER: LazyLock<Matcher> = LazyLock::new(|| {
    let open = |path| Route { path, action: Action::Forward(Box::default()), ..Route::default() };
    let routes = [
        Route { path: PathMatch::Prefix("/a".into()), action: Action::Refuse, ..Route::default() },
        open(PathMatch::Exact("/b".into())),
        open(PathMatch::Pattern("/c(/|$)(.*)".into())),
        open(PathMatch::Prefix("/".into())),
    ];
    Matcher::new(&routes).expect("valid patterns")
});

fuzz_target!(|path: &str| {
    let Ok(normal) = normalise(path) else { return };
    assert_eq!(normalise(&normal).as_deref(), Ok(&*normal));
    assert!(!normal.contains("//") && normal.split('/').all(|segment| segment != "." && segment != ".."));
    let is_below_guard = |path: &str| path == "/a" || path.starts_with("/a/");
    match MATCHER.choose(&normal) {
        RouteMatch::Route(GUARDED) => assert!(is_below_guard(&normal)),
        RouteMatch::Route(open) => {
            assert!(!is_below_guard(&normal) && !lenient_reading(&normal).is_some_and(|path| is_below_guard(&path)));
            assert!(MATCHER.rewrite(open, &normal, "/d/$2").starts_with("/d/"));
        }
        RouteMatch::Ambiguous => {}
        RouteMatch::None => panic!("the last route fits every path"),
    }
});
