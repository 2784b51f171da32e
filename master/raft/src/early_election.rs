//! Starts an election as soon as the leader's lease has expired, if the leader's address refuses
//! connections (ADR 58).
//!
//! For the time of the lease after each message of its leader, a follower grants no other candidate
//! a vote. After that, it normally waits for a random election timeout, in case the leader is only
//! slow. A refused connection removes that wait and nothing else. The follower starts an ordinary
//! pre-vote, which fails while a majority still honours the lease. So wrong evidence, such as a
//! firewall's REJECT rule, cannot depose a leader that a majority hears.
//!
//! The module is generic over Raft's runtime, so that the simulation runs it.

use std::time::Duration;

use openraft::{
    Raft, RaftTypeConfig, alias::InstantOf, errors::Fatal, storage::RaftStateMachine,
    type_config::TypeConfigExt,
};

use crate::types::{MasterNode, Vote};

/// A pre-vote also fails if another follower heard the leader a moment later, so each follower has
/// a second attempt.
const N_ATTEMPTS: u32 = 2;

/// What early elections need from the process.
pub trait Environment {
    /// Whether this node may become the leader.
    fn may_stand(&self) -> bool;

    /// Whether a new connection to this master is actively refused. The caller limits the wait.
    fn is_refused_by(&self, node: u64, addr: &str) -> impl Future<Output = bool> + Send;
}

/// The last message that this voter has received from its leader.
#[derive(PartialEq)]
struct Contact<I> {
    at: I,
    leader: u64,
    addr: String,
    /// This node's position among the followers that vote, from 0.
    rank: u32,
    n_followers: u32,
}

impl<I> Contact<I> {
    /// How long after the contact this node makes `attempt`. Each follower has its own time slot,
    /// which replaces the random timeout in keeping candidates apart.
    ///
    /// With a lease of 240 ms and two followers, the first follower tries after 243 and 267 ms, and
    /// the second after 255 and 279 ms.
    fn delay(&self, attempt: u32, lease: Duration) -> Duration {
        let slot = lease / 20;
        lease + slot / 4 + slot * (attempt * self.n_followers + self.rank)
    }
}

/// Watches the leader of node `me` until Raft stops.
pub async fn run<C, M>(raft: Raft<C, M>, me: u64, environment: impl Environment)
where
    C: RaftTypeConfig<NodeId = u64, Node = MasterNode, Vote = Vote>,
    M: RaftStateMachine<C>,
{
    let lease = Duration::from_millis(raft.config().election_timeout_max);
    let follower = Follower { raft, me, lease };

    // The contact for which elections were already tried. It gets no further attempts.
    let mut handled = None;

    while let Ok(contact) = follower.last_contact().await {
        let new_contact = if contact == handled { None } else { contact.as_ref() };
        match new_contact {
            Some(contact) if follower.try_elections(contact, &environment).await.is_err() => return,
            Some(_) => {}
            None => C::sleep(lease / 2).await,
        }
        handled = contact;
    }
}

struct Follower<C: RaftTypeConfig, M: RaftStateMachine<C>> {
    raft: Raft<C, M>,
    me: u64,
    lease: Duration,
}

impl<C, M> Follower<C, M>
where
    C: RaftTypeConfig<NodeId = u64, Node = MasterNode, Vote = Vote>,
    M: RaftStateMachine<C>,
{
    /// Returns early if the leader is heard again, or if this node has voted meanwhile.
    async fn try_elections(
        &self,
        contact: &Contact<InstantOf<C>>,
        environment: &impl Environment,
    ) -> Result<(), Fatal<C>> {
        for attempt in 0..N_ATTEMPTS {
            C::sleep_until(contact.at + contact.delay(attempt, self.lease)).await;
            if !self.is_last(contact).await? || !environment.may_stand() {
                break;
            }

            let probe = C::timeout(
                self.lease / 2,
                environment.is_refused_by(contact.leader, &contact.addr),
            );
            let is_refused = probe.await.unwrap_or(false);
            if !is_refused || !self.is_last(contact).await? {
                break;
            }

            tracing::info!(
                leader = contact.addr,
                "the leader refuses connections, starting an early election"
            );

            let with_pre_vote = true;
            self.raft.trigger().elect(with_pre_vote).await?;
        }

        Ok(())
    }

    async fn is_last(&self, contact: &Contact<InstantOf<C>>) -> Result<bool, Fatal<C>> {
        Ok(self.last_contact().await?.as_ref() == Some(contact))
    }

    /// `None` on a leader or a learner, and during an election.
    async fn last_contact(&self) -> Result<Option<Contact<InstantOf<C>>>, Fatal<C>> {
        let me = self.me;
        let contact = self.raft.with_raft_state(move |state| {
            let vote = state.vote_ref();
            let membership = state.membership_state.effective();
            let leader = vote.committed.then_some(vote.leader_id.node_id)?;
            let followers: Vec<u64> = membership.voter_ids().filter(|id| *id != leader).collect();

            // The highest id goes first: within a term, openraft lets it override lower ones.
            let rank = followers.iter().rev().position(|id| *id == me)?;
            Some(Contact {
                at: state.vote_last_modified()?,
                leader,
                addr: membership.get_node(&leader)?.raft_addr.clone(),
                rank: u32::try_from(rank).ok()?,
                n_followers: u32::try_from(followers.len()).ok()?,
            })
        });

        contact.await
    }
}
