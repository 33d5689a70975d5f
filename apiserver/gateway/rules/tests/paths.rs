//! Checks that this crate's path matching agrees with the route that the gateway (the built-in ingress proxy) chooses.

use minipod_api_types::PathType;
use minipod_apiserver_gateway_rules::paths::Path;
use minipod_routing::{
    matching::{Matcher, RouteMatch},
    route::{Action, Route},
};

#[test]
fn a_path_fits_exactly_when_the_gateway_chooses_it() {
    let fragments = ["/", "/", "a", "A", "b", ".", "(", ")", "|", "?", "*", "[", "]", "\\", "$", "ä", "%61", ";"];
    let requests = ["/", "/a", "/A", "/b", "/a/", "/a/b", "/ab", "/aa", "/a.", "/a(", "/%C3%A4", "/b/a"];
    let types = [PathType::Exact, PathType::Prefix, PathType::ImplementationSpecific];
    let mut random = fastrand::Rng::with_seed(1);
    let mut fitting = 0;

    for _ in 0..2_000 {
        let rest: String = (0..random.usize(..6)).map(|_| fragments[random.usize(..fragments.len())]).collect();
        let text = format!("/{rest}");
        let path = Path::read(&text, &types[random.usize(..3)], random.bool());
        let path = path.and_then(|path| path.check_pattern().map(|()| path));
        let path = path.unwrap_or_else(|_| Path::covering_invalid_path(&text));
        let route = Route { path: path.test.clone(), action: Action::Forward(Box::default()), ..Route::default() };
        let matcher = Matcher::new(&[route]).expect("the gateway can compile every test");
        for request in requests {
            assert_eq!(path.fits(request), matcher.choose(request) == RouteMatch::Route(0), "{path:?} {request}");
            fitting += usize::from(path.fits(request));
        }

        let cookie = path.cookie_path();
        assert!(cookie.starts_with('/') && cookie.is_ascii() && !cookie.contains(';'), "{path:?}");
    }

    assert!(fitting > 2_000, "{fitting}");
}
