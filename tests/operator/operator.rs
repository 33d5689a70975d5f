//! Runs a small operator, built with kube-rs, against a real cluster. For each `Greeting`, the operator maintains a
//! ConfigMap with the same text.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use k8s_openapi::{
    api::core::v1::{ConfigMap, Node},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{
    Api, Client, Config, CustomResource, CustomResourceExt, Resource, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams, PostParams},
    config::{KubeConfigOptions, Kubeconfig},
    discovery::Discovery,
    runtime::{
        Controller,
        controller::Action,
        events::{Event, EventType, Recorder},
        finalizer::{self, finalizer},
        wait::{await_condition, conditions},
        watcher,
    },
};
use minipod_tests::{cluster::Cluster, wait::until};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(CustomResource, Debug, Clone, Deserialize, Serialize, JsonSchema)]
#[kube(group = "example.com", version = "v1", kind = "Greeting", namespaced, status = "Progress")]
struct GreetingSpec {
    #[schemars(length(max = 10))]
    text: String,
}

#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
struct Progress {
    /// The generation of the spec that the ConfigMap shows.
    shown: Option<i64>,
}

async fn show(greeting: &Greeting, client: &Client) -> kube::Result<Action> {
    let name = greeting.name_any();
    let apply = PatchParams::apply("greeter").force();
    let metadata = json!({"name": name, "ownerReferences": [greeting.controller_owner_ref(&())]});
    let map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": greeting.spec.text}});
    Api::<ConfigMap>::default_namespaced(client.clone()).patch(&name, &apply, &Patch::Apply(map)).await?;

    let status =
        json!({"apiVersion": "example.com/v1", "kind": "Greeting", "status": {"shown": greeting.meta().generation}});
    Api::<Greeting>::default_namespaced(client.clone()).patch_status(&name, &apply, &Patch::Apply(status)).await?;
    Ok(Action::await_change())
}

async fn say_goodbye(greeting: &Greeting, client: &Client) -> kube::Result<Action> {
    let reason = "Goodbye".into();
    let action = "Delete".into();
    let note = Some(greeting.spec.text.clone());
    let event = Event { type_: EventType::Normal, reason, note, action, secondary: None };
    Recorder::new(client.clone(), "greeter".into()).publish(&event, &greeting.object_ref(&())).await?;
    Ok(Action::await_change())
}

async fn operate(client: Client) {
    let greetings = Api::<Greeting>::default_namespaced(client.clone());
    let reconcile = async |greeting, client: Arc<Client>| {
        let step = async |event| match event {
            finalizer::Event::Apply(greeting) => show(&greeting, &client).await,
            finalizer::Event::Cleanup(greeting) => say_goodbye(&greeting, &client).await,
        };
        finalizer(&Api::default_namespaced(Client::clone(&client)), "example.com/goodbye", greeting, step).await
    };

    // Cover both ways in which kube-rs can start a watch: a streaming list and an ordinary list.
    let controller = Controller::new(greetings, watcher::Config::default().streaming_lists())
        .owns(Api::<ConfigMap>::default_namespaced(client.clone()), watcher::Config::default());
    let results = controller.run(reconcile, |_, _, _| Action::requeue(Duration::from_millis(100)), Arc::new(client));
    results.for_each(async |result| eprintln!("{result:?}")).await;
}

async fn connect(cluster: &Cluster) -> Client {
    let file = Kubeconfig::read_from(cluster.local.admin_kubeconfig()).expect("a kubeconfig");
    let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await.expect("a context");
    Client::try_from(config).expect("a client")
}

#[tokio::test]
async fn an_operator_reconciles_its_objects() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let client = connect(&cluster).await;
    assert_eq!(
        Api::<Node>::all(client.clone()).list_metadata(&ListParams::default()).await.expect("nodes").items.len(),
        1
    );
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    definitions.create(&PostParams::default(), &Greeting::crd()).await.expect("defined");
    await_condition(definitions, Greeting::crd_name(), conditions::is_crd_established()).await.expect("established");
    assert!(Discovery::new(client.clone()).run().await.expect("discovered").has_group("example.com"));
    let operator = tokio::spawn(operate(client.clone()));

    let greetings = Api::<Greeting>::default_namespaced(client.clone());
    let maps = Api::<ConfigMap>::default_namespaced(client.clone());
    let set = async |text: &str| {
        greetings
            .patch(
                "hi",
                &PatchParams::apply("user"),
                &Patch::Apply(Greeting::new("hi", GreetingSpec { text: text.into() })),
            )
            .await
    };
    let shows = async |text: &str, generation: i64| {
        let (map, greeting) =
            tokio::try_join!(maps.get("hi"), greetings.get("hi")).map_err(|error| error.to_string())?;
        let seen = (map.data.unwrap_or_default().remove("text"), greeting.status.unwrap_or_default().shown);
        if seen == (Some(text.into()), Some(generation)) { Ok(()) } else { Err(format!("{seen:?}")) }
    };
    set("hello").await.expect("created");
    until("the first text", || shows("hello", 1)).await;
    set("hallo").await.expect("changed");
    until("the second text", || shows("hallo", 2)).await;
    assert!(matches!(set("far too many words").await, Err(kube::Error::Api(status)) if status.code == 422));
    maps.delete("hi", &DeleteParams::default()).await.expect("deleted");
    until("the ConfigMap again", || shows("hallo", 2)).await;

    assert!(greetings.delete("hi", &DeleteParams::default()).await.expect("marked").is_left());
    until("the end of the finalizer", async || {
        greetings.get_opt("hi").await.ok().filter(Option::is_none).ok_or("it is there")
    })
    .await;
    let events = cluster.minictl(&["get", "events", "--field-selector=reason=Goodbye"]);
    assert!(String::from_utf8_lossy(&events.stdout).contains("greeting/hi   hallo"), "{events:?}");
    operator.abort();
    cluster.local.stop().expect("taken down");
}
