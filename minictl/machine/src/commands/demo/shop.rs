//! A chapter of the `minictl demo` tour: the example shop's Deployment is updated while a customer pod sends requests
//! to its Service. `SitePorts` are the local ports that forward Ingress traffic.

use minictl_core::error::CliError;
use minictl_core::rollouts::view::progress::{self, UpdateProgress};
use minipod_client::DeleteOptions;
use minipod_proto::Kind;

use super::runner::{DemoRunner, NAMESPACE};
use crate::local::SitePorts;

/// A pod that sends requests to the shop in a loop, and prints each response.
const CUSTOMER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: customer, namespace: default}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: ask
    image: minipod.local/busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, 'until wget -qO- http://shop/ 2>/dev/null; do sleep 0.1; done;
      while true; do wget -qO- http://shop/ || echo FAILED; sleep 0.02; done']
";

pub async fn run(runner: &DemoRunner, ports: SitePorts) -> Result<(), CliError> {
    let claim = "A Deployment of three pods behind the Service http://shop, with a database in a StatefulSet.\n\
                 All pods are replaced while a customer asks, and no request fails.";
    runner.chapter("shop: an update under load", claim).await;
    let objects = runner.read("shop.yaml")?;
    for object in &objects {
        runner.client.create_object(object.clone(), false).await?;
    }
    until_rolled_out(runner).await?;
    runner.create(CUSTOMER).await?;
    runner.until_ready("customer").await?;
    runner.until_logged("customer", "ask", &["version 1"]).await?;

    let patch = r#"{"spec":{"template":{"metadata":{"labels":{"version":"2"}}}}}"#;
    runner.patch(Kind::Deployment, "shop", patch).await?;
    until_rolled_out(runner).await?;
    let old = minipod_client::Query::namespace(NAMESPACE).with_labels("app=shop,version=1");
    runner
        .until_some("the old pods are gone", async || {
            let left = runner.client.list_objects(Kind::Pod, &old).await?.items.len();
            Ok(if left == 0 { Ok(()) } else { Err(format!("{left} are left")) })
        })
        .await?;
    let responses = runner.until_logged("customer", "ask", &["version 2"]).await?;
    let [old, new] = ["version 1", "version 2"].map(|version| responses.matches(version).count());
    let claim = format!("no request has failed: {old} answers of version 1, and {new} of version 2");
    runner.prove(&claim, !responses.contains("FAILED"), &responses)?;

    runner.delete("customer").await?;
    super::host_name::run(runner, ports).await?;
    super::database::run(runner).await?;
    runner.say("minictl delete -f shop.yaml");
    for (kind, object) in objects.iter().filter_map(|object| Some((object.kind_of()?, object))) {
        runner.client.delete_object(kind, NAMESPACE, &object.meta().name, &DeleteOptions::default()).await?;
    }
    Ok(())
}

async fn until_rolled_out(runner: &DemoRunner) -> Result<(), CliError> {
    runner.say("minictl rollout status deployment/shop");
    let mut shown = String::new();
    let poll = async || {
        let shop = runner.client.get_object(Kind::Deployment, NAMESPACE, "shop").await?;
        let (UpdateProgress::InProgress(state) | UpdateProgress::Stuck(state)) = progress::of(&shop) else {
            return Ok(Ok(()));
        };
        if std::mem::replace(&mut shown, state.clone()) != state {
            runner.quote(&state);
        }
        Ok(Err(state))
    };
    runner.until_some("the shop is rolled out", poll).await
}
