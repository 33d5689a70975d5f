//! Tests what `describe` and `why` say about a pod's injected sidecars during a handover.

use minipod_proto::v1::{Pod, Time};

use crate::commands::describe;
use crate::view::injected_sidecars::fixture::pod_with_overlapping_sidecars;
use crate::view::pod_problem;
use crate::why;

#[test]
fn why_lists_each_failing_version_once() {
    let mut pod = pod_with_overlapping_sidecars();
    let text = |pod: &Pod| why::view::pod::why(pod, None, &[], Time::from_unix(60, 0));
    let expected = r"pod shop/web: Running, on a
sidecar proxy (sidecar/mesh, revision 2): ErrImagePull: no\nimage
  more: minictl why sidecar/mesh -n shop
";
    assert_eq!(text(&pod), expected);

    pod.status_mut().init_container_statuses[0].ready = false;
    assert!(text(&pod).contains("revision 1): runs, not ready"), "{}", text(&pod));
    pod.status_mut().init_container_statuses[0].container_id = "minipod://u/proxy-abcdef/0".into();
    assert_eq!(text(&pod), expected.replace(r"ErrImagePull: no\nimage", "runs, not ready"));
}

#[test]
fn a_sidecar_is_blamed_only_if_the_app_is_ready() {
    let mut pod = pod_with_overlapping_sidecars();
    pod.spec_mut().helpers[0].required = true;
    pod.status_mut().init_container_statuses[0].ready = false;
    for (is_app_ready, culprit) in [(false, "container app"), (true, "container proxy")] {
        pod.status_mut().container_statuses[0].ready = is_app_ready;
        let line = pod_problem::first_problem([&pod]).expect("the pod is not ready");
        assert!(line.contains(culprit), "{line}");
        assert_eq!(line.ends_with("(injected by sidecar/mesh)"), is_app_ready, "{line}");
    }
}

#[test]
fn describe_shows_the_origin_and_the_handover() {
    let mut pod = pod_with_overlapping_sidecars();
    let expected = r"
Hand-over:
  sidecar proxy (sidecar/mesh, revision 1) ends when revision 2 is ready; state: ready
  sidecar proxy (sidecar/mesh, revision 2) replaces revision 1; state: ErrImagePull: no\nimage
Init containers:
  proxy:
    From:          sidecar/mesh, revision 1 (not required)
";

    let page = describe::view::pod(&pod, &[], Time::from_unix(60, 0));
    assert!(page.contains(expected), "{page}");
    pod.spec_mut().helpers.remove(0);
    let page = describe::view::pod(&pod, &[], Time::from_unix(60, 0));
    assert!(!page.contains("Hand-over") && page.contains("sidecar/mesh, revision 2"), "{page}");
}
