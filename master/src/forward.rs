//! Which master carries out a request. Any master accepts it and forwards it to the leader.
//!
//! A request is forwarded only once. Otherwise two masters that take each other for the leader
//! could forward it for ever.
//!
//! A master that was removed from the cluster refuses all requests until it exits, so that clients
//! ask the next one.

use std::{sync::Arc, time::Duration};

use axum::{Router, body::Body, routing::post};
use dm_model::UnixMillis;
use dm_raft::node::{LeaderHint, Leadership, Standing};
use dm_runtime::{channel::was_never_sent, token::Bearer};
use tokio::time::{Instant, timeout_at};
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::{
    authorization::{CALLER_HEADER, Caller},
    context::Context,
    error::Error,
    leader_state::LeaderState,
};

/// Marks a forwarded request.
pub const FORWARDED: &str = "dm-forwarded";
/// How long a request waits for a leader, or for a new leader to be ready.
pub const LEADER_WAIT: Duration = Duration::from_secs(1);
/// How long a request waits for the next leader when its leader has died. This is enough for
/// several elections.
const WAIT_LIMIT: Duration = Duration::from_secs(10);
/// The longest pause between two checks.
const AGAIN: Duration = Duration::from_millis(50);

/// Where a request goes.
pub enum RequestRoute {
    /// This master leads and is ready.
    Here(Arc<LeaderState>),
    There(LeaderHint),
    /// Nobody is known to lead.
    Nowhere,
}

/// What a master does with a request now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardDecision {
    CarryOut,
    PassOn,
    /// Wait: there is no leader, or it is not ready.
    Wait,
    /// Another master has forwarded it to us, but we do not lead.
    Refuse,
}

/// What a master knows about the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderKnown {
    LeadsAndReady,
    LeadsNotReady,
    Follows { leader_has_address: bool },
    NoLeader,
}

/// Pure, so that the test below covers every case.
pub fn decide(leader: LeaderKnown, was_forwarded: bool) -> ForwardDecision {
    match leader {
        LeaderKnown::LeadsAndReady => ForwardDecision::CarryOut,
        LeaderKnown::LeadsNotReady | LeaderKnown::NoLeader => ForwardDecision::Wait,
        LeaderKnown::Follows { .. } if was_forwarded => ForwardDecision::Refuse,
        LeaderKnown::Follows { leader_has_address: true } => ForwardDecision::PassOn,
        LeaderKnown::Follows { leader_has_address: false } => ForwardDecision::Wait,
    }
}

/// Prepares a request to another master: adds the cluster's token, the signed identity of `caller`,
/// and the header that keeps the receiver from forwarding it again.
pub(crate) fn marked<T>(context: &Context, caller: &Caller, request: T) -> Request<T> {
    let mut request = Bearer::of_cluster().authorize(Request::new(request));
    let signed = caller.client.sign(&context.access.policy(&context.cluster.local()));
    request
        .metadata_mut()
        .insert(CALLER_HEADER, signed.parse().expect("invariant: it is hexadecimal"));
    request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
    request
}

pub fn was_forwarded(metadata: &MetadataMap) -> bool {
    metadata.contains_key(FORWARDED)
}

/// Decides where a request goes. Waits up to [`LEADER_WAIT`] for a leader.
///
/// # Errors
/// This master was removed, or the request was forwarded to it and it does not lead.
pub async fn route(context: &Context, was_forwarded: bool) -> Result<RequestRoute, Error> {
    let mut leadership = context.cluster.leadership();
    let mut leading = context.leading.subscribe();
    let mut standing = context.cluster.node().standing();
    let until = Instant::now() + LEADER_WAIT;

    loop {
        require_member(context)?;

        let now = leadership.borrow_and_update().clone();
        // The leader's state counts only if it belongs to the current leadership.
        let ready =
            leading.borrow_and_update().clone().filter(|ready| now.token() == Some(ready.token));
        let leader = match (&now, &ready) {
            (Leadership::Leader { .. }, Some(_)) => LeaderKnown::LeadsAndReady,
            (Leadership::Leader { .. }, None) => LeaderKnown::LeadsNotReady,
            (Leadership::Follower { leader }, _) => {
                LeaderKnown::Follows { leader_has_address: !leader.api_addr.is_empty() }
            }
            (Leadership::NoLeader { .. }, _) => LeaderKnown::NoLeader,
        };

        match (decide(leader, was_forwarded), now, ready) {
            (ForwardDecision::CarryOut, _, Some(ready)) => return Ok(RequestRoute::Here(ready)),
            (ForwardDecision::PassOn, Leadership::Follower { leader }, _) => {
                return Ok(RequestRoute::There(leader));
            }
            (ForwardDecision::Refuse, ..) => return Err(Error::ForwardedTwice),
            (ForwardDecision::CarryOut | ForwardDecision::PassOn | ForwardDecision::Wait, ..) => {
                let changed = async {
                    tokio::select! {
                        changed = leadership.changed() => changed.is_ok(),
                        changed = leading.changed() => changed.is_ok(),
                        Ok(()) = standing.changed() => true,
                    }
                };
                if !timeout_at(until, changed).await.unwrap_or(false) {
                    return Ok(RequestRoute::Nowhere);
                }
            }
        }
    }
}

/// Answers the call with which dmctl chooses among its addresses. The method is in no service, so
/// dmctl of every version takes `Unimplemented` to mean that it may use this master.
pub(crate) fn greeting(context: &Context) -> Router {
    let context = context.clone();
    let answer = move || async move {
        let status = match require_member(&context) {
            Ok(()) => Status::unimplemented("this dm-master accepts requests"),
            Err(error) => error.into(),
        };
        status.into_http::<Body>()
    };

    Router::new().route("/pb.Master/AreYouThere", post(answer))
}

fn require_member(context: &Context) -> Result<(), Error> {
    let standing = *context.cluster.node().standing().borrow();
    match standing {
        Standing::Member => Ok(()),
        Standing::Disowned | Standing::Removed => {
            Err(Error::NotAMember { name: context.name.clone() })
        }
    }
}

/// Whether a forwarded request was certainly not carried out: it was never sent, or the other
/// master says so.
pub fn is_not_done(status: &Status) -> bool {
    status.code() == tonic::Code::FailedPrecondition || was_never_sent(status)
}

/// Waits for a moment, or until the leadership may have changed.
pub async fn pause(context: &Context) {
    let mut leadership = context.cluster.leadership();
    leadership.mark_unchanged();
    // in both cases the caller checks again
    let _ = timeout_at(Instant::now() + AGAIN, leadership.changed()).await;
}

/// Limits how long a request that was not carried out is sent again, to the next leader.
#[derive(Debug)]
pub struct ForwardRetries {
    until: Instant,
    n_tries: u32,
}

impl ForwardRetries {
    /// Until the client's own deadline, but for `WAIT_LIMIT` at most.
    pub fn new(metadata: &MetadataMap) -> Self {
        let asked = metadata.get("grpc-timeout").and_then(|text| grpc_timeout(text.to_str().ok()?));
        Self { until: Instant::now() + asked.unwrap_or(WAIT_LIMIT).min(WAIT_LIMIT), n_tries: 0 }
    }

    /// Whether the request was sent to a leader that does not lead any more.
    pub fn has_seen_a_leader_die(&self) -> bool {
        self.n_tries > 0
    }

    /// Waits for a moment. True when there is time for another try.
    pub async fn once_more(&mut self, context: &Context) -> bool {
        self.n_tries += 1;
        pause(context).await;
        Instant::now() < self.until
    }
}

/// A number with its unit, such as `100m`.
fn grpc_timeout(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let n: u64 = text[..text.len() - unit.len_utf8()].parse().ok()?;
    match unit {
        'H' => Some(Duration::from_secs(n.saturating_mul(3600))),
        'M' => Some(Duration::from_secs(n.saturating_mul(60))),
        'S' => Some(Duration::from_secs(n)),
        'm' => Some(Duration::from_millis(n)),
        'u' => Some(Duration::from_micros(n)),
        'n' => Some(Duration::from_nanos(n)),
        _ => None,
    }
}

/// Since when nobody leads; the present time if somebody does.
pub fn leaderless_since(leadership: &Leadership) -> UnixMillis {
    let wall = dm_runtime::clock::wall();
    match leadership {
        Leadership::NoLeader { since } => {
            UnixMillis(wall.0 - i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX))
        }
        Leadership::Leader { .. } | Leadership::Follower { .. } => wall,
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_what_surely_was_not_carried_out_is_asked_for_again() {
        let reset = || io::Error::from(io::ErrorKind::ConnectionReset);
        let of = |source: Arc<dyn std::error::Error + Send + Sync>| {
            let mut status = Status::unavailable("x");
            status.set_source(source);
            status
        };

        for (status, expected) in [
            (of(Arc::new(tonic::ConnectError(reset().into()))), true),
            (of(Arc::new(reset())), false),
            (Status::failed_precondition("not the leader"), true),
            (Status::unavailable("who knows"), false),
            (Status::unknown("x"), false),
            (Status::cancelled("x"), false),
        ] {
            assert_eq!(is_not_done(&status), expected, "{status:?}");
        }
    }

    #[test]
    fn a_deadline_is_read_in_every_unit_and_garbage_is_none() {
        assert_eq!(grpc_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(grpc_timeout("2S"), Some(Duration::from_secs(2)));
        assert_eq!(grpc_timeout("1H"), Some(Duration::from_secs(3600)));
        for garbage in ["", "S", "5", "x5S", "5é"] {
            assert_eq!(grpc_timeout(garbage), None, "{garbage}");
        }
    }

    #[test]
    fn every_standing_has_one_decision() {
        let follows = |leader_has_address| LeaderKnown::Follows { leader_has_address };
        for (leader, was_forwarded, expected) in [
            (LeaderKnown::LeadsAndReady, false, ForwardDecision::CarryOut),
            (LeaderKnown::LeadsAndReady, true, ForwardDecision::CarryOut),
            (LeaderKnown::LeadsNotReady, false, ForwardDecision::Wait),
            (LeaderKnown::LeadsNotReady, true, ForwardDecision::Wait),
            (LeaderKnown::NoLeader, false, ForwardDecision::Wait),
            (LeaderKnown::NoLeader, true, ForwardDecision::Wait),
            (follows(true), false, ForwardDecision::PassOn),
            (follows(false), false, ForwardDecision::Wait),
            (follows(true), true, ForwardDecision::Refuse),
            (follows(false), true, ForwardDecision::Refuse),
        ] {
            assert_eq!(decide(leader, was_forwarded), expected, "{leader:?} {was_forwarded}");
        }
    }
}
