//! Tells every master to which masters this worker can open a new connection (see
//! `dm_state::links`). That needs no session, so the followers hear of a worker that is cut off
//! from the leader.
//!
//! Each period has two steps: an empty request to every master as a test, and then a report of the
//! errors.

use dm_model::WorkerName;
use dm_proto::pb::{LinkReport, LinksRequest, links_client::LinksClient};
use dm_runtime::{
    channel::links::{Prober, REPORT_PERIOD},
    tls::Tls,
    token::Bearer,
};
use dm_subtask::assignment::Assignments;
use tokio::{sync::watch, time::sleep};
use tonic::{Status, transport::Channel};

/// Never returns. `masters` has their client addresses.
pub(crate) async fn report(
    name: WorkerName,
    tls: Option<Tls>,
    masters: watch::Receiver<Vec<String>>,
    desired: watch::Receiver<Option<Assignments>>,
) {
    let mut prober = Prober::new(tls);

    loop {
        sleep(REPORT_PERIOD).await;

        let addrs = masters.borrow().clone();
        let cluster_id = desired.borrow().as_ref().map(|desired| desired.cluster_id.to_string());
        let mut request = LinksRequest { cluster_id: cluster_id.unwrap_or_default(), report: None };
        let errors = prober.probe(addrs, |_, channel| send(channel, request.clone())).await;

        request.report = Some(LinkReport {
            member: name.to_string(),
            errors: errors.into_iter().collect(),
            ..LinkReport::default()
        });
        prober.report(|channel| send(channel, request.clone())).await;
    }
}

async fn send(channel: Channel, request: LinksRequest) -> Result<(), Status> {
    let mut client = LinksClient::with_interceptor(channel, Bearer::of_cluster());
    client.report_links(request).await.map(drop)
}
