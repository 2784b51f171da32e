//! The leader's duty to exchange refused passwords with the other masters, and to ask for their
//! certificates. So the next leader knows the refusals before its first login.
//!
//! Members stop their automatic logins with a refused password, because repeated failures could
//! lock the account. The certificates are collected for warnings, such as about their expiry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_mysql::connector::background;
use dm_proto::pb::{self, route_check_client::RouteCheckClient};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    authorization::Caller,
    context::Context,
    forward::marked,
    leader_state::{
        LeaderState,
        credentials::{Member, of_master},
    },
};

/// The pause between two exchanges. A new refusal ends it, and so is passed on at once.
const PERIOD: Duration = Duration::from_secs(2);
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Runs until the leadership ends.
pub(super) async fn run(context: Context, leading: Arc<LeaderState>) {
    let mut refusals = background::Changes::subscribe();
    let rounds = async {
        loop {
            let _unchanged = timeout(PERIOD, refusals.changed()).await;
            round(&context, &leading).await;
        }
    };

    leading.cancel.run_until_cancelled(rounds).await;
}

/// Exchanges reports with every other master, and drops what is outdated of absent members.
async fn round(context: &Context, leading: &LeaderState) {
    let node = context.cluster.node();
    let masters = node.members();
    let own = of_master(context.access.tls.as_ref());

    let mut exchanges = Vec::new();
    for member in &masters {
        let mut report = own.clone();
        exchanges.push(async move {
            if member.node != node.node_id() {
                report = exchange(context, &member.master.api_addr, report).await?;
            }

            leading.credentials.take(Member::Master(member.master.name.clone()), report);
            Some(member.master.name.clone())
        });
    }
    let heard: BTreeSet<_> = join_all(exchanges).await.into_iter().flatten().collect();

    let state = context.cluster.local();
    let exists = |member: &Member| match member {
        Member::Master(name) => masters.iter().any(|known| known.master.name == *name),
        Member::Worker(name) => state.worker(name).is_some(),
    };
    let is_heard = |member: &Member| match member {
        Member::Master(name) => heard.contains(name),
        Member::Worker(name) => state.session_of(name).is_some(),
    };
    leading.credentials.retain(exists, is_heard);

    context.metrics.show_refused_passwords(leading.credentials.refused_accounts().len());
}

/// Sends `own` to the master at `addr`, and returns its report. `None` if it does not answer, or
/// has an earlier version without this request.
async fn exchange(context: &Context, addr: &str, own: pb::Credentials) -> Option<pb::Credentials> {
    let request = marked(context, &Caller::master(context), own);
    let mut client = RouteCheckClient::new(context.channel(addr).ok()?);
    let answer = timeout(ANSWER_LIMIT, client.share_credentials(request)).await.ok()?.ok()?;

    Some(answer.into_inner())
}
