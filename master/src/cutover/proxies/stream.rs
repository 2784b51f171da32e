//! The leader's end of one proxy's gRPC stream. It sends the directive whenever the Raft log
//! changes it, relays the leader's questions, such as a survey, and records the reports. The end of
//! a stream changes nothing in the replicated state: the proxy may still be forwarding.

use std::{collections::BTreeMap, time::Duration};

use dm_access::audit::Outcome;
use dm_model::TaskName;
use dm_proto::proxy::{
    Answer, Hello, ProxyMessage, Question, Rejected, Report, leader_message::Body as Down,
    proxy_message::Body as Up,
};
use dm_proxy_gate::Status;
use dm_state::{Command, command::DetachProxies, record::Proxy};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep_until, timeout},
};
use tonic::Streaming;
use tracing::info;

use super::{json, membership};
use crate::{
    authorization::Caller,
    context::Context,
    error::Error,
    leader_state::{
        LeaderState,
        proxies::{Link, attached},
    },
};

/// A proxy that leaves so many messages unread loses its stream.
pub(crate) const OUTBOX: usize = 256;
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE: Duration = Duration::from_secs(5);

/// Serves a stream until it ends, the caller's rule is revoked, or this master no longer leads.
/// `audit` is called when the proxy has attached, or was denied its task.
pub(crate) async fn serve(
    context: &Context,
    caller: &Caller,
    mut inbox: Streaming<ProxyMessage>,
    outbox: mpsc::Sender<Down>,
    audit: impl FnOnce(&Hello, Outcome),
) {
    let Ok(Ok(Some(ProxyMessage { body: Some(Up::Hello(hello)) }))) =
        timeout(SILENCE, inbox.message()).await
    else {
        return;
    };

    let reject = |rejected: Rejected| {
        let leader_addr =
            context.cluster.leader().map(|leader| leader.api_addr).unwrap_or_default();
        let master_addrs = context.cluster.client_addresses();
        let _gone =
            outbox.try_send(Down::Rejected(Rejected { leader_addr, master_addrs, ..rejected }));
    };

    let Some(leading) = context.leading.borrow().clone() else {
        return reject(membership::rejected(Error::LeadershipLost));
    };

    // This comes first, so that the answer does not reveal whether another task exists.
    let authorize = || caller.require_proxy(context, &hello.task);
    if let Err(denial) = authorize() {
        audit(&hello, Outcome::Denied);
        return reject(membership::rejected(denial));
    }

    let (task, proxy, welcome) = match membership::attach(context, &leading, &hello).await {
        Ok(attached) => attached,
        Err(rejected) => return reject(rejected),
    };

    audit(&hello, Outcome::Done);
    let _gone = outbox.try_send(Down::Welcome(welcome));
    info!(%task, proxy = proxy.name, addr = proxy.address, "proxy attached");

    let conversation =
        converse(&leading, &task, &proxy, hello.version.clone(), inbox, &outbox, &authorize);
    leading.cancel.run_until_cancelled(conversation).await;
    leading.proxies.0.send_modify(|all| all.retain(|_, link| !link.questions.is_closed()));

    // A proxy that has said goodbye takes a stream that ends without a rejection as the
    // confirmation that it is detached. So every other end needs a rejection.
    if let Err(denial) = authorize() {
        reject(membership::rejected(denial));
    } else if attached(&leading.cluster.local(), &task).contains(&proxy) {
        reject(Rejected { message: "it has ended the stream".to_owned(), ..Rejected::default() });
    }

    info!(%task, proxy = proxy.name, "proxy's stream ended");
}

/// Returns `None` as soon as the stream is of no use.
async fn converse(
    leading: &LeaderState,
    task: &TaskName,
    proxy: &Proxy,
    version: String,
    mut inbox: Streaming<ProxyMessage>,
    outbox: &mpsc::Sender<Down>,
    authorize: &(impl Fn() -> Result<(), Error> + Sync),
) -> Option<()> {
    let (questions, mut asked) = mpsc::channel(1);
    let links = &leading.proxies.0;
    // Identifies this stream's link. It is weak, so that replacing the link closes the channel.
    let own = questions.downgrade();

    // This ends an earlier stream of the process, by closing its channel of questions.
    let link = Link { questions, version, status: Status::default(), report: Report::default() };
    links.send_modify(|all| drop(all.insert(proxy.instance_uuid.clone(), link)));

    let mut applied = leading.cluster.node().revision();
    let mut beat = interval(HEARTBEAT);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut sent = None;
    let mut heard_at = Instant::now();
    let mut last_id = 0;
    let mut question = None;
    let mut open: BTreeMap<u64, oneshot::Sender<_>> = BTreeMap::new();

    loop {
        // Every log entry wakes this loop, so a revocation ends the stream at once.
        authorize().ok()?;
        let state = leading.cluster.local();
        let directive =
            state.route(task).filter(|route| route.proxies.contains(proxy))?.directive(&state);
        if sent.replace(directive) != Some(directive) {
            outbox.try_send(Down::Directive(json(&directive))).ok()?;
        }

        // A question follows the directive of the step that asks it.
        if let Some(question) = question.take() {
            outbox.try_send(Down::Question(question)).ok()?;
        }

        tokio::select! {
            biased;
            next = asked.recv() => {
                let (body, reply) = next?;
                last_id += 1;
                open.retain(|_, reply| !reply.is_closed());
                open.insert(last_id, reply);
                question = Some(Question { id: last_id, body: Some(body) });
            }
            message = inbox.message() => {
                heard_at = Instant::now();
                match message.ok()??.body? {
                    Up::Report(report) => {
                        let status = serde_json::from_slice(&report.status).ok()?;
                        let own = own.upgrade()?;
                        links.send_modify(|all| {
                            if let Some(link) = all.get_mut(&proxy.instance_uuid)
                                && link.questions.same_channel(&own)
                            {
                                (link.status, link.report) = (status, report);
                            }
                        });
                    }
                    Up::Answer(Answer { id, body }) => {
                        if let Some(reply) = open.remove(&id) {
                            let _abandoned = reply.send(body?);
                        }
                    }
                    Up::Goodbye(_) => {
                        let instances = vec![proxy.instance_uuid.clone()];
                        leading
                            .propose(Command::DetachProxies(DetachProxies { instances }))
                            .await
                            .ok()?;
                    }
                    Up::Hello(_) => return None,
                }
            }
            () = sleep_until(heard_at + SILENCE) => return None,
            // The heartbeat is the directive, sent again.
            _ = beat.tick() => sent = None,
            changed = applied.changed() => changed.ok()?,
        }
    }
}
