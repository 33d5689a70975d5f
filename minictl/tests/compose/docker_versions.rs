//! Tests that a project keeps its image versions on the way from Docker and back. A script plays the engine.

use minipod_proto::v1::ClusterImageLoadSummary;
use minipod_proto::v1::cluster_image_load_summary::Image as SummaryImage;
use tonic::Status;

use super::*;

const FILE: &str = "name: shop\nservices: {db: {image: db}}";

/// Prints the file that has the name of its last argument, and logs the commands that change something.
const ENGINE: &str = r#"#!/bin/sh
for last; do :; done
case "$1 $2" in
"container ls") echo containers;;
*" inspect") read -r answer <"${0%/*}/answer-${last##*/}" && echo "$answer";;
*) echo "$*" >>"${0%/*}/log"; echo archive;;
esac
"#;

/// Docker has the version `old` of `db`, and its tag has the version `new`.
struct Docker {
    dir: TempDir,
    flag: String,
}

impl Docker {
    /// `containers` has the service and the image name of each container. All have the version `old`.
    fn with(text: &str, containers: &[(&str, &str)]) -> Docker {
        let dir = project(text);
        let engine = file(dir.path(), "engine", ENGINE);
        std::fs::set_permissions(&engine, std::fs::Permissions::from_mode(0o755)).expect("executable");
        let docker = Docker { dir, flag: format!("--engine={engine}") };

        let containers = containers.iter().map(|(service, image)| {
            let labels = json!({"com.docker.compose.project": "shop", "com.docker.compose.service": service});
            json!({"Name": "/c", "Image": "sha256:old-id", "Config": {"Image": image, "Labels": labels}})
        });
        docker.answer("containers", &containers.collect());
        docker.answer("sha256:old-id", &json!([{"Id": "sha256:old-id", "RepoDigests": ["db@sha256:old"]}]));

        let new = json!([{"Id": "sha256:new-id", "RepoTags": ["db:latest"], "RepoDigests": ["db@sha256:new"]}]);
        docker.answer("sha256:new-id", &new);
        docker.answer("db", &new);
        docker
    }

    fn answer(&self, name: &str, json: &Value) {
        file(self.dir.path(), &format!("answer-{name}"), &format!("{json}\n"));
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    async fn run(&self, fake: &Fake, words: &str) -> CommandOutput {
        compose(fake, &self.dir, &format!("{words} {}", self.flag)).await
    }

    async fn start(&self, fake: &Fake, words: &str) {
        let (started, ()) = tokio::join!(self.run(fake, words), make_ready(fake, "db", 1));
        ok(&started);
    }
}

fn image_of(fake: &Fake) -> String {
    deployment(fake, "db")["spec"]["template"]["spec"]["containers"][0]["image"].to_string()
}

fn accept_loads(fake: &Fake) {
    let image = SummaryImage { id: "sha256:old-id".to_owned(), ..SummaryImage::default() };
    fake.keep_images(ClusterImageLoadSummary { images: vec![image], ..ClusterImageLoadSummary::default() });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_service_gets_the_version_of_its_container_or_else_of_the_local_image() {
    for (containers, words, expected) in [
        (&[("db", "db")][..], "up", "sha256:old"),
        (&[("app", "docker.io/library/db:latest")], "up", "sha256:old"),
        (&[("db", "db:15")], "up", "sha256:new"),
        (&[], "up", "sha256:new"),
        (&[("db", "db")], "up --pull always", "sha256:latest"),
    ] {
        let fake = fake().await;
        fake.put_image_tag("db", "sha256:latest");

        Docker::with(FILE, containers).start(&fake, words).await;
        assert!(request_of(&fake).contains(expected), "{containers:?} {words}: {}", request_of(&fake));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_decides_only_the_first_version_and_gets_the_last_one_back() {
    let fake = fake().await;
    let docker = Docker::with(FILE, &[("db", "db")]);
    let preview = docker.run(&fake, "up --dry-run").await;
    assert!(ok(&preview).contains("prepare service db: keep Docker's version db@old"), "{}", preview.stdout);

    docker.start(&fake, "up").await;
    serve_digest(&fake, "sha256:latest").await;
    ok(&docker.run(&fake, "up").await);
    assert_eq!(request_of(&fake), "");

    file(docker.dir.path(), "compose.yaml", "name: shop\nservices: {other: {image: other, scale: 0}}");
    ok(&docker.run(&fake, "up").await);
    file(docker.dir.path(), "compose.yaml", FILE);
    docker.start(&fake, "up").await;
    assert!(request_of(&fake).contains("sha256:latest"), "a service that returns: {}", request_of(&fake));

    serve_digest(&fake, "sha256:latest").await;
    let down = docker.run(&fake, "down").await;
    assert!(down.stderr.contains("other versions than have run on the data: db@latest"), "{}", down.stderr);
    assert_eq!(docker.log(), "");

    assert_eq!(ok(&docker.run(&fake, "export-images").await), "db: Docker has db@sha256:latest\n");
    assert_eq!(docker.log(), "pull -- db@sha256:latest\ntag -- db@sha256:latest db\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_the_registry_has_lost_is_loaded_and_stays_until_a_pull() {
    let fake = fake().await;
    let docker = Docker::with(FILE, &[("db", "db")]);
    fake.fail_image_inspections(Some(Status::failed_precondition("no such manifest")));
    accept_loads(&fake);

    fails_with(&docker.run(&fake, "up").await, "Docker has the version old-id of db, but the nodes cannot get it");
    fake.put_image_tag("db", "sha256:latest");
    assert!(ok(&docker.run(&fake, "up --dry-run").await).contains("which the registry has lost"));
    assert_eq!(docker.log(), "");

    docker.start(&fake, "up").await;
    let loaded = image_of(&fake);
    let name = loaded.trim_matches('"').strip_suffix("@sha256:old-id").expect("Docker's id");
    assert_eq!(docker.log(), format!("tag -- sha256:old-id {name}\nsave -- {name}\n"));

    let mut image = ClusterImage::new(name);
    image.status.versions.push(ImageVersion { id: "sha256:old-id".into(), current: true, ..ImageVersion::default() });
    fake.put(image.to_object());
    fake.fail_image_inspections(None);
    ok(&compose(&fake, &docker.dir, "up").await);
    assert_eq!(image_of(&fake), loaded, "also without Docker");

    ok(&compose(&fake, &docker.dir, "pull").await);
    ok(&docker.run(&fake, "up").await);
    assert!(image_of(&fake) == "\"db\"" && request_of(&fake).contains("sha256:latest"), "{}", image_of(&fake));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_built_service_gets_the_image_of_its_container() {
    let fake = fake().await;
    let docker = Docker::with("name: shop\nservices: {db: {build: .}}", &[("db", "shop_db")]);
    accept_loads(&fake);

    docker.start(&fake, "up").await;
    assert_eq!(docker.log(), "tag -- sha256:old-id minipod.local/shop-db\nsave -- minipod.local/shop-db\n");
}
