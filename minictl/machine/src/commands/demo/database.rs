//! A chapter of the `minictl demo` tour: the example shop's database moves to the other node, with its data.

use minictl_core::error::CliError;
use minictl_core::volumes::operations;
use minipod_proto::Kind;
use minipod_proto::data_kinds::{MoveSpec, Phase, new_object};

use super::runner::{DemoRunner, NAMESPACE};

const POD: &str = "db-0";
const CLAIM: &str = "data-db-0";

/// The shop must be running.
pub async fn run(runner: &DemoRunner) -> Result<(), CliError> {
    let claim =
        "The database has its data in a directory of one node. A move takes the data and the pod to the other node.";
    runner.chapter("shop: the database moves", claim).await;
    let before = runner.until_ready(POD).await?;
    runner.say(&format!("minictl exec {POD} -- sh -c 'echo coffee >/data/order'"));
    runner.exec(POD, "db", &["sh", "-c", "echo coffee >/data/order"]).await?;

    runner.say(&format!("minictl volume move {CLAIM}"));
    let spec = MoveSpec { claim: CLAIM.to_owned(), ..MoveSpec::default() };
    let object = new_object(Kind::VolumeMove, &operations::named(NAMESPACE, CLAIM), &spec);
    runner.client.create_object(object, false).await?;
    let poll = async || {
        let object = runner.client.get_object(Kind::VolumeMove, NAMESPACE, CLAIM).await?;
        let status = operations::progress(&object);
        match status.phase {
            Phase::Succeeded => Ok(Ok(())),
            Phase::Failed => Err(operations::failure(&object)),
            _ => Ok(Err(status.message)),
        }
    };
    runner.until_some("the PVC has moved", poll).await?;

    let after = runner.until_ready(POD).await?;
    let [from, to] = [&before, &after].map(|pod| pod.node_name().unwrap_or_default());
    runner.say(&format!("minictl exec {POD} -- cat /data/order"));
    let (_, order) = runner.exec(POD, "db", &["cat", "/data/order"]).await?;
    runner.quote(&order);
    let claim = format!("{POD} runs on {to} now, and has the file that it wrote on {from}");
    runner.prove(&claim, from != to && order == "coffee", &order)
}
