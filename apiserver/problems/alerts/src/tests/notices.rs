//! Tests notices, the alerts about something that has succeeded.

use minipod_proto::alerts::MinSeverity;

use super::*;

fn updated() -> Vec<Problem> {
    vec![Problem { kind: "ImageUpdated".to_owned(), ..problem("Pod", "web") }]
}

#[test]
fn a_notice_is_sent_once_and_only_a_webhook_gets_its_resolution() {
    for (format, resolution) in [(AlertFormat::Ntfy, &[][..]), (AlertFormat::Alertmanager, &["-web"])] {
        let mut world = World::with(1, target(format));
        world.notices = updated();
        assert_eq!(world.run(300), ["+web"]);

        world.restart(0);
        assert_eq!(world.run(300), [""; 0]);

        world.notices.clear();
        assert_eq!(world.run(300), resolution);
        assert_eq!(world.target.status.alarms, []);
    }
}

#[test]
fn a_notice_is_no_open_problem() {
    let mut world = World::new(1);
    world.notices = updated();
    world.run(60);
    assert!(world.last_body().starts_with("INFO ImageUpdated deployment/web in shop, at "), "{}", world.last_body());

    assert_eq!(world.have(&[critical("db")], 60), ["+db"]);
    assert!(!world.last_body().contains("Other open problems"), "{}", world.last_body());
}

#[test]
fn a_notice_skips_the_targets_for_other_namespaces_and_for_critical_problems() {
    let mut of_blog = target(AlertFormat::Ntfy);
    of_blog.spec.namespaces = vec!["blog".to_owned()];
    let mut pager = target(AlertFormat::Ntfy);
    pager.spec.min_severity = MinSeverity::Critical;

    for target in [of_blog, pager] {
        let mut world = World::with(1, target);
        world.notices = updated();
        assert_eq!(world.run(300), [""; 0]);
    }
}
