//! Tests that editing a Compose file changes only the affected objects.

use super::{inputs_of, project_of};
use crate::{PinnedImages, translate};

const FILES: &str = "\
services:
  db: {image: postgres, environment: {PASSWORD: $DB}, volumes: ['data:/data']}
  migrate:
    build: .
    image: app
    environment: {TOKEN: $TOKEN}
    volumes: ['./schema.sql:/schema.sql:ro']
    secrets: [key]
  web:
    image: app
    ports: ['8080:80']
    depends_on: {migrate: {condition: service_completed_successfully}}
  proxy: {image: nginx, depends_on: {db: {condition: service_started, restart: true}}}
volumes: {data: {}}
secrets: {key: {file: key}}
--- .env
DB=db-one
TOKEN=token-one
--- schema.sql
schema-one
--- key
key-one";

/// The name and the text of each object.
fn objects(files: &str, images: &PinnedImages) -> Vec<(String, String)> {
    let inputs = inputs_of(files);
    let plan = translate(&project_of(&inputs), &inputs, images).expect("translated");
    let named = plan.objects.iter().map(|planned| &planned.object);
    named
        .map(|object| {
            (format!("{}/{}", object.kind_of().expect("a kind"), object.meta().name), object.to_json().to_string())
        })
        .collect()
}

fn changed(files: &str, images: &PinnedImages) -> String {
    let before = objects(FILES, &PinnedImages::new());
    let after = objects(files, images).into_iter().filter(|object| !before.contains(object));
    after.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_change_reaches_only_the_objects_that_it_concerns() {
    for (old, new, want) in [
        ("services:", "# More lines.\n\nservices:", ""),
        ("services:", "services:\n  cache: {image: redis}", "Service/cache Deployment/cache"),
        ("8080", "8081", "Service/web-published"),
        ("token-one", "token-two", "Secret/migrate-env Job/migrate"),
        ("schema-one", "schema-two", "ConfigMap/migrate-schema-sql-c2aeba Job/migrate"),
        ("key-one", "key-two", "Secret/migrate-secret-key Job/migrate"),
        // db's Deployment is unchanged: it uses guarded rollouts (with automatic rollback), which start by themselves
        // when a Secret changes. The proxy has `restart: true`.
        ("db-one", "db-two", "Secret/db-env Deployment/proxy"),
    ] {
        assert_eq!(changed(&FILES.replacen(old, new, 1), &PinnedImages::new()), want, "{new}");
    }
}

#[test]
fn a_built_image_is_pinned_in_all_services_that_name_it() {
    let reference = format!("app@sha256:{}", "a".repeat(64));
    let images = PinnedImages::from([("app".to_owned(), reference.clone())]);
    assert_eq!(changed(FILES, &images), "Job/migrate Deployment/web");
    assert_eq!(objects(FILES, &images).iter().filter(|(_, text)| text.contains(&reference)).count(), 2);
}
