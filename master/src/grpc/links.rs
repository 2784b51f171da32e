//! Receives the members' reports on their links, and tests and reports the member links of this
//! master (see `dm_state::links`). Every master does both, and neither needs a leader.
//!
//! Each master keeps a table of all links, to determine how many masters may fail and which one
//! should lead. Workers call `report_links`; masters call `exchange_links`, whose answer is the
//! receiver's whole table. A request without a report only tests the link.

use dm_access::{Denial, Identity, Role};
use dm_proto::pb::{
    LinkReport, LinksRequest, LinksResponse, links_client::LinksClient, links_server::Links,
};
use dm_raft::node::RaftMember;
use dm_runtime::channel::links::{Prober, REPORT_PERIOD, cause};
use futures::future::join;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, transport::Channel};

use super::ApiService;
use crate::{
    authorization::{Caller, Rpc},
    cluster::client_address,
    context::Context,
    error::Error,
    forward::marked,
};

#[tonic::async_trait]
impl Links for ApiService {
    async fn report_links(
        &self,
        request: Request<LinksRequest>,
    ) -> Result<Response<LinksResponse>, Status> {
        // This needs the same role as `Attach`, because a link counts only if the worker could open
        // a session over it.
        self.admit(request.extensions(), Rpc::Attach)?;

        if let Some(report) = report_in(&self.context, request.into_inner())? {
            let report = LinkReport { is_master: false, ..report };
            self.context.cluster.links.on_reports([report], Instant::now());
        }

        Ok(Response::new(LinksResponse::default()))
    }

    async fn exchange_links(
        &self,
        request: Request<LinksRequest>,
    ) -> Result<Response<LinksResponse>, Status> {
        if !matches!(Caller::of(request.extensions()).client.identity, Identity::Master(_)) {
            return Err(Error::from(Denial::NotMember { needed: Role::Master }).into());
        }

        let mut reports = Vec::new();
        if let Some(report) = report_in(&self.context, request.into_inner())? {
            self.context.cluster.links.on_reports([report], Instant::now());
            reports = self.context.cluster.links.reports();
        }

        Ok(Response::new(LinksResponse { reports }))
    }
}

/// The report in `request`, if it has one. Fails if the sender belongs to another cluster.
fn report_in(context: &Context, request: LinksRequest) -> Result<Option<LinkReport>, Status> {
    let state = context.cluster.local();
    let is_foreign = !request.cluster_id.is_empty()
        && state.cluster_id().is_some_and(|own| own.as_str() != request.cluster_id);
    if is_foreign {
        return Err(Status::failed_precondition("the address belongs to another cluster"));
    }

    Ok(request.report)
}

/// Keeps this master's table current, until `stop`.
pub(crate) async fn maintain(context: Context, stop: CancellationToken) {
    let mut prober = Prober::new(context.access.tls.clone());
    let rounds = async {
        loop {
            round(&context, &mut prober).await;
            sleep(REPORT_PERIOD).await;
        }
    };

    // The table needs a tick every second. That has a loop of its own, because a round of probes
    // takes seconds if packets are dropped.
    let ticks = async {
        loop {
            context.cluster.links.on_tick();
            sleep(REPORT_PERIOD).await;
        }
    };

    stop.run_until_cancelled(join(rounds, ticks)).await;
}

/// Tests this master's links to the others, sends them the result, and merges their tables.
async fn round(context: &Context, prober: &mut Prober) {
    let addrs = others(context).into_iter().map(|(addr, _)| addr).collect();
    let errors = prober.probe(addrs, |addr, channel| probe(context, addr, channel)).await;
    let own = LinkReport {
        member: context.name.to_string(),
        is_master: true,
        errors: errors.into_iter().collect(),
        age_ms: 0,
    };

    let asked = Instant::now();
    context.cluster.links.on_reports([own.clone()], asked);

    let answers = prober.report(|channel| exchange(context, channel, Some(own.clone()))).await;
    context.cluster.links.on_reports(answers.into_iter().flatten(), asked);
}

/// The other masters whose client address is known, with that address.
fn others(context: &Context) -> Vec<(String, RaftMember)> {
    let node = context.cluster.node();
    let state = context.cluster.local();

    node.members()
        .into_iter()
        .map(|member| (client_address(&state, &member), member))
        .filter(|(addr, member)| !addr.is_empty() && member.node != node.node_id())
        .collect()
}

/// Tests the link to the master whose client address is `addr`. Both of its ports must work: the
/// peer port for Raft, and the client port for forwarded commands.
async fn probe(context: &Context, addr: String, channel: Channel) -> Result<(), Status> {
    for (other, member) in others(context) {
        if other == addr
            && let Err(status) = context.cluster.node().ping_on_new_connection(&member).await
        {
            return Err(Status::unavailable(format!("peer port: {}", cause(&status))));
        }
    }

    exchange(context, channel, None).await.map(drop)
}

async fn exchange(
    context: &Context,
    channel: Channel,
    report: Option<LinkReport>,
) -> Result<Vec<LinkReport>, Status> {
    let cluster_id = context.cluster.local().cluster_id().map(ToString::to_string);
    let request = LinksRequest { cluster_id: cluster_id.unwrap_or_default(), report };
    let request = marked(context, &Caller::master(context), request);

    Ok(LinksClient::new(channel).exchange_links(request).await?.into_inner().reports)
}
