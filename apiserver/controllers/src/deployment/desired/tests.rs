//! Tests which content a guarded Deployment (one that rolls back automatically) runs after sequences of edits, in
//! virtual time. A pod never becomes ready if its image, ConfigMap or Secret is `bad`.

use minipod_api_types::{
    Deployment, KindContent, ReplicaSet,
    image_pins::{ImagePin, ImagePins},
    revision_record::{
        DESIRED, HASH_LABEL, PINS, RevisionHistory, RevisionRequest, SERVED, is_superseded, set_superseded,
    },
    rollout_sources::{COPIES, SourceTable},
};
use minipod_cluster_images::object_name;
use minipod_kube_schema::text;
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{
        GuardVerdict, RECORD,
        RolloutPhase::{Released, RolledBack, Waiting},
    },
    v1::{Object, Pod, object},
};
use serde_json::json;

use crate::{
    SharedObject,
    fake::{Cluster, digest_of, image_id, node},
    owner::hash_for_name,
    without_pinned_digests,
};

const GUARD: &str = "minipod.dev/release: Guarded, minipod.dev/release-watch: 1s";
const MAP: &str = "kind: ConfigMap\nmetadata: {name: m}\ndata: {k: m1}";
/// The value is `s1`.
const SECRET: &str = "kind: Secret\nmetadata: {name: s}\ndata: {k: czE=}";
const LOADED: &str = "app:1";
/// Its pull policy is `Always`.
const LATEST: &str = "db:latest";
const PULLED: &str = "db:16";

fn containers(image: &str) -> String {
    format!(
        "containers: [{{name: c, image: '{image}', envFrom: [{{configMapRef: {{name: m}}}}, {{secretRef: {{name: s}}}}]}}]"
    )
}

fn deployment(name: &str, annotations: &str, image: &str) -> String {
    format!(
        "kind: Deployment\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\nspec: {{replicas: 1, \
         strategy: {{type: Recreate}}, progressDeadlineSeconds: 10, selector: {{matchLabels: {{app: {name}}}}}, \
         template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{}}}}}}}",
        containers(image)
    )
}

struct App {
    cluster: Cluster,
    /// New pods go to this node.
    node: &'static str,
}

impl App {
    /// The Deployment `a`, which runs `v1 m1 s1`.
    fn running(annotations: &str, image: &str) -> App {
        let objects = [&node("one", "amd64"), &node("two", "arm64"), MAP, SECRET];
        let mut app = App { cluster: Cluster::with(&objects.join("\n---\n")), node: "one" };
        app.publish(image, "v1").cluster.add(&deployment("a", annotations, image));
        assert_eq!(app.settle(), "v1 m1 s1");
        app
    }

    /// Moves a tag. A loaded image has one archive for each architecture.
    fn publish(&mut self, image: &str, build: &str) -> &mut App {
        if image.starts_with("app:") {
            self.cluster.load_image(image, build, &["amd64"]).load_image(image, build, &["arm64"]);
        } else {
            self.cluster.nodes.registry.push(image, build);
        }
        self
    }

    fn patch(&mut self, patch: &str) -> &mut App {
        self.cluster.patch("Deployment a", patch);
        self
    }

    fn add_guard(&mut self) -> &mut App {
        self.patch(&format!("metadata: {{annotations: {{{GUARD}}}}}"))
    }

    fn set_image(&mut self, image: &str) -> &mut App {
        self.patch(&format!("spec: {{template: {{spec: {{{}}}}}}}", containers(image)))
    }

    /// Changes the template. `null` restores the first one.
    fn set_label(&mut self, value: &str) -> &mut App {
        self.patch(&format!("spec: {{template: {{metadata: {{labels: {{debug: {value}}}}}}}}}"))
    }

    fn set_config(&mut self, value: &str) -> &mut App {
        self.cluster.patch("ConfigMap m", &format!("data: {{k: {value}}}"));
        self
    }

    fn set_password(&mut self, value: &str) -> &mut App {
        self.cluster.change("Secret s", |object| {
            let Some(object::Kind::Secret(secret)) = &mut object.kind else { panic!("no Secret") };
            secret.data.insert("k".to_owned(), value.as_bytes().to_vec().into());
        });
        self
    }

    fn request(&mut self, request: &RevisionRequest) -> &mut App {
        self.cluster.change("Deployment a", |object| request.write(object.meta_mut().expect("metadata")));
        self
    }

    fn drain_to(&mut self, node: &'static str) -> &mut App {
        self.node = node;
        for pod in self.cluster.pods() {
            self.cluster.delete(&format!("Pod {}", pod.name()));
        }
        self
    }

    /// Copies the template and annotations of the second-newest ReplicaSet, as kubectl and the API server together do.
    fn kubectl_undo(&mut self) -> &mut App {
        let revisions = self.history().revisions;
        let set = self.get(Kind::ReplicaSet, &revisions[revisions.len() - 2].set);
        let mut template = ReplicaSet::of(&set).spec.template;
        template["metadata"]["labels"].as_object_mut().expect("labels").remove(HASH_LABEL);

        let mut annotations = set.meta().annotations.clone();
        annotations.retain(|name, _| ![COPIES, PINS, SERVED].contains(&name.as_str()));
        assert!(!annotations.contains_key(RECORD) && !annotations.contains_key(DESIRED));

        self.cluster.change("Deployment a", |object| {
            let mut deployment = Deployment::of(object);
            assert_ne!(deployment.spec.template, template, "kubectl would skip the rollback");
            set_superseded(&mut template, false);
            deployment.spec.template = template;

            let mut meta = object.meta().clone();
            meta.annotations.extend(annotations);
            *object = deployment.to_document(meta).into();
        });
        self
    }

    fn get(&self, kind: Kind, name: &str) -> SharedObject {
        self.cluster.context().view.get(kind, &format!("default/{name}")).expect(name)
    }

    fn verdict(&self) -> GuardVerdict {
        GuardVerdict::of(self.get(Kind::Deployment, "a").meta()).expect("a readable record").expect("a verdict")
    }

    fn history(&self) -> RevisionHistory {
        let sets = self.cluster.context().view.list(Kind::ReplicaSet, "");
        RevisionHistory::of(self.get(Kind::Deployment, "a").meta(), sets.iter().map(|set| -> &Object { set }))
            .expect("readable records")
    }

    /// Lets the rollouts end. Returns the build, configuration and password with which each pod has started.
    fn settle(&mut self) -> String {
        for _ in 0..9 {
            self.cluster.pass(4);
            for pod in self.cluster.pods().iter().filter(|pod| pod.node_name().is_none()) {
                self.start(pod);
            }
        }
        self.cluster.column("Pod", "/status/message")
    }

    fn start(&mut self, pod: &Pod) {
        let container = &pod.spec().containers[0];
        let image = self.cluster.image_for(self.node, pod, container).expect("an image");
        let map = self.get(Kind::ConfigMap, &container.env_from[0].config_map_ref.as_ref().expect("a name").name);
        let secret = self.get(Kind::Secret, &container.env_from[1].secret_ref.as_ref().expect("a name").name);
        let Some(object::Kind::Secret(secret)) = &secret.kind else { panic!("no Secret") };

        let password = String::from_utf8_lossy(&secret.data["k"]);
        let content = format!("{} {} {password}", image.build, text(&map.to_json()["data"]["k"]));
        let is_ready = !content.contains("bad");
        let status = json!({"name": "c", "ready": is_ready, "imageID": image.status_id(&container.image),
            "state": {"running": {"startedAt": self.cluster.context().now}}});
        let patch =
            json!({"spec": {"nodeName": self.node}, "status": {"message": content, "containerStatuses": [status]}});

        self.cluster.patch(&format!("Pod {}", pod.name()), &patch.to_string());
        self.cluster.set_phase(pod.name(), if is_ready { "Ready" } else { "Running" });
    }
}

fn pins(image: &str, build: &str) -> ImagePins {
    ImagePins([(image.to_owned(), ImagePin::of_digest(&digest_of(build)))].into())
}

#[test]
fn removing_a_setting_does_not_bring_back_an_older_image() {
    for image in [LOADED, LATEST] {
        let mut app = App::running(GUARD, image);
        assert_eq!(app.publish(image, "v2").set_label("a").settle(), "v2 m1 s1");
        assert_eq!(app.set_label("null").settle(), "v2 m1 s1");
        assert_eq!(app.history().revisions.iter().filter(|revision| revision.has_served == Some(true)).count(), 3);

        // Helm 3 must find only the new ReplicaSet.
        let first = app.get(Kind::ReplicaSet, &app.history().revisions[0].set);
        assert!(is_superseded(&ReplicaSet::of(&first).spec.template));
    }
}

#[test]
fn a_fixed_image_runs_when_its_failed_template_is_applied_again() {
    let mut app = App::running(GUARD, LOADED);
    assert_eq!(app.publish("app:2", "bad").set_image("app:2").settle(), "v1 m1 s1");
    app.set_image(LOADED).settle();
    assert_eq!(app.publish("app:2", "v2").set_image("app:2").settle(), "v2 m1 s1");
}

#[test]
fn a_rollback_and_a_reverted_template_keep_the_image_that_served() {
    for image in [LOADED, LATEST] {
        let mut app = App::running(GUARD, image);
        assert_eq!(app.publish(image, "bad").set_label("a").settle(), "v1 m1 s1");
        assert_eq!(app.verdict().phase, RolledBack);

        let pod = app.cluster.names("Pod");
        app.set_label("null").settle();
        assert_eq!((app.verdict().phase, app.cluster.names("Pod")), (Released, pod));
    }
}

#[test]
fn a_moved_tag_reaches_no_pod_unasked() {
    for (image, after_edit) in [(LOADED, "v2 m2 s1"), (LATEST, "v2 m2 s1"), (PULLED, "v1 m2 s1")] {
        let mut app = App::running(GUARD, image);
        assert_eq!(app.publish(image, "v2").drain_to("two").settle(), "v1 m1 s1");
        assert_eq!(app.set_config("m2").settle(), "v1 m2 s1");

        app.cluster.delete(&format!("ReplicaSet {}", app.verdict().set));
        assert_eq!(app.settle(), "v1 m2 s1");
        assert_eq!(app.set_label("a").settle(), after_edit);
    }
}

#[test]
fn adding_the_guard_pins_what_the_pods_run() {
    for image in [LOADED, LATEST] {
        let mut app = App::running("", image);
        app.publish(image, "bad").add_guard().settle();
        assert_eq!((app.cluster.created(Kind::ReplicaSet), app.cluster.created(Kind::Pod)), (1, 1));

        let pod = &app.cluster.pods()[0];
        let restarted = app.cluster.image_for("one", pod, &pod.spec().containers[0]).expect("an image");
        assert_eq!((restarted.build.as_str(), pod.spec().containers[0].image.as_str()), ("v1", image));
        assert_eq!(app.set_label("a").settle(), "v1 m1 s1");
    }
}

#[test]
fn adding_the_guard_with_a_broken_setting_releases_nothing() {
    let mut app = App::running("", LATEST);
    app.patch("spec: {strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}").settle();

    assert!(app.set_config("bad").add_guard().settle().contains("v1 m1 s1"));
    assert!(app.verdict().phase.has_failed(), "{:?}", app.verdict());
}

#[test]
fn pods_that_disagree_give_no_pin() {
    let mut app = App::running("", LATEST);
    app.publish(LATEST, "v2").patch("spec: {replicas: 2}").settle();
    assert_eq!(app.add_guard().settle(), "v1 m1 s1 v2 m1 s1");
    assert!(app.history().revisions[0].pins.is_empty());
}

#[test]
fn a_pin_without_an_architecture_is_corrected_without_a_rollout() {
    let mut app = App::running(GUARD, LOADED);
    app.publish(LOADED, "bad").set_label("a").settle();
    let verdict = app.verdict();
    let pods = app.cluster.created(Kind::Pod);

    let wrong = json!({LOADED: {"ids": {"": image_id("bad", "amd64")}}}).to_string();
    let as_stored = json!({"metadata": {"annotations": {PINS: wrong, SERVED: null}}});
    app.cluster.patch(&format!("ReplicaSet {}", verdict.stable), &as_stored.to_string());
    app.cluster.change("Deployment a", |object| {
        let meta = object.meta_mut().expect("metadata");
        meta.annotations.remove(DESIRED);
        RevisionRequest::for_pins(pins(LOADED, "v2")).write(meta);
    });

    app.settle();
    assert_eq!((app.verdict(), app.cluster.created(Kind::Pod)), (verdict, pods));
    assert_eq!(app.drain_to("one").settle(), "v1 m1 s1");
}

#[test]
fn undo_restores_the_whole_previous_revision_until_the_next_edit() {
    let mut app = App::running(GUARD, LOADED);
    app.publish(LOADED, "v2").set_label("a").settle();
    assert_eq!(app.publish(LOADED, "v3").set_config("wrong").settle(), "v2 wrong s1");

    let previous = app.history().previous_good().expect("a revision").set.clone();
    assert_eq!(app.request(&RevisionRequest::Revision(previous)).settle(), "v2 m1 s1");

    app.patch("spec: {revisionHistoryLimit: 0}").cluster.patch("ConfigMap m", "metadata: {labels: {a: b}}").restart();
    assert_eq!(app.settle(), "v2 m1 s1");
    assert_eq!(app.set_config("m2").settle(), "v2 m2 s1");
}

#[test]
fn kubectl_undo_restores_configuration_and_images() {
    let mut app = App::running(GUARD, LATEST);
    assert_eq!(app.publish(LATEST, "v2").set_password("s2").set_label("a").settle(), "v2 m1 s2");
    assert_eq!(app.kubectl_undo().settle(), "v1 m1 s1");
    assert_eq!(app.kubectl_undo().settle(), "v2 m1 s2");

    app.set_config("bad").settle();
    assert_eq!(app.kubectl_undo().settle(), "v2 m1 s2");
    assert_eq!(app.verdict().phase, Released);
}

#[test]
fn a_new_password_reaches_the_pods_while_an_edit_keeps_failing() {
    for changes_template in [true, false] {
        let mut app = App::running(GUARD, LOADED);
        if changes_template {
            app.publish(LOADED, "bad").set_config("m2").set_label("a").settle();
        } else {
            app.set_config("bad").settle();
            app.set_config("bad-too").settle();
        }

        app.cluster.after_writes = Some(Box::new(|cluster| {
            let deployment = cluster.context().view.get(Kind::Deployment, "default/a").expect("the Deployment");
            assert_ne!(
                GuardVerdict::of(deployment.meta()).expect("a readable record").expect("a verdict").phase,
                Released
            );
        }));
        assert_eq!(app.set_password("s2").settle(), "v1 m1 s2");
        assert_eq!(app.verdict().phase, RolledBack);

        app.set_password("bad").settle();
        assert_eq!(app.settle(), "v1 m1 s2");
        assert_eq!(app.set_password("s3").settle(), "v1 m1 s3");
    }
}

#[test]
fn requested_pins_roll_out_and_a_failed_one_is_not_inherited() {
    let mut app = App::running(GUARD, LATEST);
    app.request(&RevisionRequest::for_pins(pins(LATEST, "v1"))).settle();
    assert_eq!(app.cluster.created(Kind::Pod), 1);

    app.publish(LATEST, "v2").publish(LATEST, "bad");
    assert_eq!(app.request(&RevisionRequest::for_pins(pins(LATEST, "v2"))).settle(), "v2 m1 s1");
    assert_eq!(app.request(&RevisionRequest::for_pins(pins(LATEST, "bad"))).settle(), "v2 m1 s1");
    assert_eq!(app.set_config("m2").settle(), "v2 m2 s1");
    assert_eq!(app.verdict().phase, Released);
}

#[test]
fn a_restored_deployment_gets_its_own_copy_of_a_shared_config_map_but_no_other_secret() {
    let mut app = App::running(GUARD, LATEST);
    app.publish(LATEST, "v2");
    app.cluster
        .add("kind: ConfigMap\nmetadata: {name: m-0123456789, annotations: {minipod.dev/copy-of: m}}\ndata: {k: m0}");
    app.cluster.add("kind: Secret\nmetadata: {name: s-production}\ndata: {k: b25l}");

    let copies = SourceTable::parse("ConfigMap/m=0123456789,Secret/s=production");
    let request = RevisionRequest::Content { copies, pins: pins(LATEST, "v1") }.to_annotation();
    app.cluster.add(&deployment("b", &format!("{GUARD}, minipod.dev/revision-request: '{request}'"), LATEST));
    assert_eq!(app.settle(), "v1 m1 s1 v1 m0 s1");
    assert_eq!(app.cluster.delete("Deployment b").all("ConfigMap").len(), 2);
}

#[test]
fn a_failed_revision_without_copies_of_its_own_stays_in_the_history() {
    let mut app = App::running(GUARD, LOADED);
    app.publish(LOADED, "bad").set_label("a").settle();
    assert_eq!(app.publish(LOADED, "v2").set_config("m2").set_label("b").settle(), "v2 m2 s1");
    assert_eq!(app.history().revisions.len(), 3);
}

#[test]
fn neither_failures_nor_the_history_exhaust_a_quota() {
    let mut app = App::running(GUARD, LOADED);
    for password in ["bad-1", "bad-2"] {
        app.set_password(password).settle();
        assert_eq!(app.cluster.all("Secret").len(), 3);
    }

    app.cluster.add("kind: ResourceQuota\nmetadata: {name: q}\nspec: {hard: {secrets: '4'}}");
    app.cluster.admission = Some(|cluster, object| {
        (object.kind_of() == Some(Kind::Secret) && cluster.all("Secret").len() >= 4).then_some("exceeded quota")
    });
    for password in ["s2", "s3", "s4"] {
        assert_eq!(app.set_password(password).settle(), format!("v1 m1 {password}"));
    }
    assert_eq!(app.history().revisions.len(), 3);
}

#[test]
fn a_deleted_secret_or_image_leaves_no_way_back() {
    let mut app = App::running(GUARD, LOADED);
    app.cluster.delete("Secret s").add(SECRET).pass(3);
    assert!(app.verdict().no_way_back.contains("Secret/s"), "{:?}", app.verdict());

    app.settle();
    app.cluster.delete(&format!("ClusterImage {}", object_name(LOADED)));
    app.publish(LOADED, "v2").set_label("a").cluster.pass(1);
    assert!(app.verdict().no_way_back.contains(LOADED), "{:?}", app.verdict());
}

#[test]
fn scaling_during_a_pull_keeps_the_old_revision() {
    let mut app = App::running(GUARD, LATEST);
    app.cluster.nodes.agent("one").pull_s = 60;
    app.patch("spec: {progressDeadlineSeconds: 600}").publish(LATEST, "v2").set_label("a").cluster.pass(1);
    assert_eq!(app.patch("spec: {replicas: 2}").settle(), "v1 m1 s1 v1 m1 s1");
    assert_eq!(app.settle(), "v2 m1 s1 v2 m1 s1");
}

#[test]
fn an_unreadable_record_holds_a_rollout_until_it_is_repaired() {
    for (kind, key) in [(Kind::Deployment, RECORD), (Kind::Deployment, DESIRED), (Kind::ReplicaSet, PINS)] {
        let mut app = App::running(GUARD, PULLED);
        let name = if kind == Kind::Deployment { "a".to_owned() } else { app.verdict().set };
        let intact = app.get(kind, &name).meta().annotations[key].clone();
        let store = |value: &str| json!({"metadata": {"annotations": {key: value}}}).to_string();
        let pods = app.cluster.names("Pod");

        app.cluster.patch(&format!("{kind} {name}"), &store("{"));
        app.set_config("m2").set_label("a").cluster.pass(60);
        assert_eq!(app.cluster.names("Pod"), pods, "{key}");
        assert_eq!(app.get(kind, &name).meta().annotations[key], "{");
        assert!(app.cluster.warnings.iter().any(|warning| warning.contains(key)), "{:?}", app.cluster.warnings);

        app.cluster.patch(&format!("{kind} {name}"), &store(&intact));
        assert_eq!(app.settle(), "v1 m2 s1", "{key}");
    }
}

#[test]
fn a_deployment_with_unreadable_pins_reports_that_its_pod_is_gone() {
    let mut app = App::running(GUARD, PULLED);
    let damage = json!({"metadata": {"annotations": {PINS: "{"}}}).to_string();
    app.cluster.patch(&format!("ReplicaSet {}", app.verdict().set), &damage);
    app.drain_to("two").settle();

    let status = Deployment::of(&app.get(Kind::Deployment, "a")).status;
    let available = status.conditions.iter().find(|condition| condition.r#type == "Available").expect("a condition");
    assert_eq!((status.ready_replicas, status.available_replicas, available.status.as_str()), (0, 0, "False"));
}

#[test]
fn restored_content_outlasts_a_new_label_on_the_original() {
    let mut app = App::running(GUARD, LATEST);
    app.cluster.delete("Deployment a");
    app.cluster
        .add("kind: ConfigMap\nmetadata: {name: m-0123456789, annotations: {minipod.dev/copy-of: m}}\ndata: {k: m0}");

    let copies = SourceTable::parse("ConfigMap/m=0123456789");
    let request = RevisionRequest::Content { copies, pins: ImagePins::default() }.to_annotation();
    app.cluster.add(&deployment("a", &format!("{GUARD}, minipod.dev/revision-request: '{request}'"), LATEST));
    assert_eq!(app.settle(), "v1 m0 s1");

    app.cluster.patch("ConfigMap m", "metadata: {labels: {a: b}}");
    assert_eq!(app.settle(), "v1 m0 s1");
    assert_eq!(app.set_config("m2").settle(), "v1 m2 s1");
}

#[test]
fn a_lost_choice_does_not_repeat_a_failure_whose_replica_set_is_gone() {
    let mut app = App::running(GUARD, PULLED);
    app.set_config("bad").settle();
    let failed = app.history().current().expect("a revision").clone();
    app.cluster.delete(&format!("ReplicaSet {}", failed.set));

    // A name without the pins.
    let template = Deployment::of(&app.get(Kind::Deployment, "a")).spec.template;
    let set = format!("a-{}", hash_for_name(&format!("{template}{}0", failed.copies), 10));
    let stored = GuardVerdict { set, cause_kind: None, ..app.verdict() };
    assert_adoption_keeps(&mut app, &stored);
}

#[test]
fn a_lost_choice_does_not_give_a_failed_secret_to_a_waiting_deployment() {
    let mut app = App::running(GUARD, PULLED);
    app.set_password("bad").set_label("a").settle();
    app.cluster.set_phase(&app.cluster.names("Pod"), "Running");

    let stored = GuardVerdict { phase: Waiting, cause_kind: None, retry_at_ms: None, ..app.verdict() };
    assert_adoption_keeps(&mut app, &stored);
}

/// Gives the Deployment only a verdict, and no desired revision.
fn assert_adoption_keeps(app: &mut App, stored: &GuardVerdict) {
    let pods = app.cluster.names("Pod");
    let patch = json!({"metadata": {"annotations": {DESIRED: null, RECORD: json!(stored).to_string()}}});
    app.patch(&patch.to_string()).settle();

    assert_eq!(app.verdict(), *stored);
    assert_eq!(app.cluster.names("Pod"), pods);
}

#[test]
fn a_pod_whose_digest_is_denied_stays_pinned_under_its_tag() {
    let mut app = App::running(GUARD, LATEST);
    app.publish(LATEST, "v2");

    let by_tag = without_pinned_digests(&app.cluster.pods()[0]).expect("it had a digest");
    let container = &by_tag.spec().containers[0];
    assert_eq!(container.image, LATEST);
    assert_eq!(app.cluster.image_for("one", &by_tag, container).expect("an image").build, "v1");

    let mut own_digest = by_tag.clone();
    own_digest.spec_mut().containers[0].image = format!("{LATEST}@{}", digest_of("v2"));
    assert_eq!(without_pinned_digests(&own_digest), None);
}
