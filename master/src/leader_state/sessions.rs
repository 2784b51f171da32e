//! The sessions that this leader hears, when it heard them last, and which streams to wake for a
//! new assignment.
//!
//! No session is ended here: the scheduler gets the facts, and a committed command ends the
//! session. All of this is in memory; a new leader starts its timers again.
//!
//! A session outlives the gRPC stream that carries its heartbeats. `Silence::Quiet` means that no
//! connection failure is known. After `Silence::Broken` the leader redials the worker's port; a
//! refused connection proves that the process is dead. `Heard::NotSince` means no heartbeat since
//! the timers were started.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::{SessionId, SourceId};
use dm_state::{
    State,
    scheduler::{
        Expiry, Heard, LeaderFacts, Millis, Redial, Silence, Ttl, expire_decision,
        expiry::ExpiryCause,
        view::{Health, SessionFacts},
    },
};
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Debug)]
pub struct Sessions {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    timers_since: Millis,
    /// How long workers may need to find this leader.
    grace: Millis,
    next_stream: u64,
    live: BTreeMap<SessionId, Live>,
    unattached: BTreeMap<SessionId, UnattachedSession>,
    /// For sources that are being moved away: the revision of the first assignments without them.
    asked_to_drain: BTreeMap<SourceId, u64>,
}

/// A session whose stream has not reached this leader yet.
#[derive(Debug)]
struct UnattachedSession {
    /// When it was first seen. It may have been opened just before, and its stream may still come.
    since: Millis,
    /// The result of connecting to its address.
    silence: Silence,
}

#[derive(Debug)]
struct Live {
    stream: u64,
    heard: Heard,
    silence: Silence,
    departure: Departure,
    /// The worker cannot decrypt the passwords that the masters can.
    lacks_key: bool,
    wake: Arc<Notify>,
}

/// How far the shutdown of a worker has come. It never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Departure {
    Staying,
    /// Its subtasks run until the leader moves their sources.
    HandingOver,
    /// It ends all its subtasks, and is about to exit.
    Leaving,
}

/// A session to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostSession {
    pub session: SessionId,
    pub cause: ExpiryCause,
    /// When this leader had heard it last. The worker may be heard again before the end of its
    /// session is committed.
    pub heard: Option<Millis>,
}

/// Whether the process of a session is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// The session has a stream, and was heard a moment ago.
    Alive,
    Dead,
    /// This leader is too new to know: a living worker may still be looking for it.
    Unknown,
}

/// One stream of a session. A newer stream of the same session ends an older one.
#[derive(Debug, Clone)]
pub struct SessionStream {
    pub session: SessionId,
    number: u64,
    /// There may be a new assignment, or another stream has replaced this one.
    pub wake: Arc<Notify>,
}

impl Sessions {
    /// A leadership begins. `grace`: how long workers may need to find this leader.
    pub fn new(now: Millis, grace: Millis) -> Self {
        Self {
            inner: Mutex::new(Inner {
                timers_since: now,
                grace,
                next_stream: 1,
                live: BTreeMap::new(),
                unattached: BTreeMap::new(),
                asked_to_drain: BTreeMap::new(),
            }),
        }
    }

    /// A new stream of a session. The session counts as heard.
    pub fn attach(&self, session: SessionId, now: Millis) -> SessionStream {
        let mut inner = self.inner.lock();
        let number = inner.next_stream;
        inner.next_stream += 1;

        let wake = Arc::new(Notify::new());
        let live = Live {
            stream: number,
            heard: Heard::At(now),
            silence: Silence::Quiet,
            departure: Departure::Staying,
            lacks_key: false,
            wake: Arc::clone(&wake),
        };
        if let Some(older) = inner.live.insert(session, live) {
            older.wake.notify_one();
        }

        SessionStream { session, number, wake }
    }

    /// Notes that the worker cannot decrypt the passwords that the masters can.
    pub fn note_lacking_key(&self, session: SessionId) {
        if let Some(live) = self.inner.lock().live.get_mut(&session) {
            live.lacks_key = true;
        }
    }

    /// False also for a session that this leader has not heard yet.
    pub fn lacks_key(&self, session: SessionId) -> bool {
        self.inner.lock().live.get(&session).is_some_and(|live| live.lacks_key)
    }

    /// Whether this is still the newest stream of its session.
    pub fn is_current(&self, stream: &SessionStream) -> bool {
        self.inner.lock().live.get(&stream.session).is_some_and(|live| live.stream == stream.number)
    }

    /// A heartbeat has arrived. `leaving`: the worker is about to end and begins nothing any more.
    pub fn heard(&self, stream: &SessionStream, now: Millis, leaving: bool) {
        if let Some(live) = self.inner.lock().live.get_mut(&stream.session) {
            live.heard = Heard::At(now);
            live.silence = Silence::Quiet;
            if leaving {
                live.departure = Departure::Leaving;
            }
        }
    }

    /// The worker wants its sources to be moved away before it shuts down.
    pub(crate) fn note_handing_over(&self, session: SessionId) {
        if let Some(live) = self.inner.lock().live.get_mut(&session) {
            live.departure = live.departure.max(Departure::HandingOver);
        }
    }

    /// Whether the worker has begun to shut down.
    pub fn is_leaving(&self, session: SessionId) -> bool {
        self.inner
            .lock()
            .live
            .get(&session)
            .is_some_and(|live| live.departure != Departure::Staying)
    }

    /// Whether the process of a session is alive: it has a stream and was heard within `limit`. If
    /// it has not reached this leader yet, that is unknown for a while, unless its address refuses
    /// connections.
    pub fn liveness(&self, session: SessionId, now: Millis, limit: Millis) -> Liveness {
        let inner = self.inner.lock();
        let within = |since: Millis, limit: Millis| now.0.saturating_sub(since.0) <= limit.0;
        match inner.live.get(&session).map(|live| (live.silence, live.heard)) {
            Some((Silence::Quiet, Heard::At(at))) if within(at, limit) => Liveness::Alive,
            Some((Silence::Quiet, Heard::NotSince(since))) if within(since, limit) => {
                Liveness::Unknown
            }
            Some((Silence::Quiet | Silence::Broken { .. }, _)) => Liveness::Dead,
            None => {
                let silence = inner.unattached.get(&session).map(|unattached| unattached.silence);
                let is_dead =
                    matches!(silence, Some(Silence::Broken { redial: Redial::Refused, .. }));
                if !is_dead && within(inner.timers_since, inner.grace) {
                    Liveness::Unknown
                } else {
                    Liveness::Dead
                }
            }
        }
    }

    /// Notes that a stream has ended without the worker's goodbye. Returns false, and changes
    /// nothing, if a newer stream has replaced it.
    pub fn broken(&self, stream: &SessionStream, now: Millis) -> bool {
        let mut inner = self.inner.lock();
        match inner.live.get_mut(&stream.session).filter(|live| live.stream == stream.number) {
            Some(live) => {
                live.silence = Silence::Broken { at: now, redial: Redial::Pending };
                true
            }
            None => false,
        }
    }

    /// The result of connecting to the worker after its stream has ended.
    pub fn redialled(&self, stream: &SessionStream, result: Redial) {
        if let Some(live) = self
            .inner
            .lock()
            .live
            .get_mut(&stream.session)
            .filter(|live| live.stream == stream.number)
            && let Silence::Broken { redial, .. } = &mut live.silence
        {
            *redial = result;
        }
    }

    /// Sessions whose stream has not reached this leader and that are not known to be dead, with
    /// their addresses.
    pub fn unattached(&self, state: &State) -> Vec<(SessionId, String)> {
        let inner = self.inner.lock();
        let is_dead = |id: &SessionId| {
            let silence = inner.unattached.get(id).map(|unattached| unattached.silence);
            matches!(silence, Some(Silence::Broken { redial: Redial::Refused, .. }))
        };

        state
            .sessions()
            .filter(|session| !inner.live.contains_key(&session.id) && !is_dead(&session.id))
            .map(|session| (session.id, session.addr.clone()))
            .collect()
    }

    /// Notes the result of connecting to the worker of an [unattached](Self::unattached) session.
    pub fn dialled(&self, session: SessionId, result: Redial, now: Millis) {
        let mut inner = self.inner.lock();
        if !inner.live.contains_key(&session) {
            let silence = Silence::Broken { at: now, redial: result };
            inner
                .unattached
                .entry(session)
                .or_insert(UnattachedSession { since: now, silence })
                .silence = silence;
        }
    }

    pub fn wake(&self, sessions: &BTreeSet<SessionId>) {
        let inner = self.inner.lock();
        for live in sessions.iter().filter_map(|session| inner.live.get(session)) {
            live.wake.notify_one();
        }
    }

    pub fn wake_all(&self) {
        for live in self.inner.lock().live.values() {
            live.wake.notify_one();
        }
    }

    /// This process stood still for so long that it may have missed heartbeats.
    pub fn restart_timers(&self, now: Millis) {
        let mut inner = self.inner.lock();
        inner.timers_since = now;
        for live in inner.live.values_mut() {
            live.heard = Heard::NotSince(now);
        }
    }

    /// The health of every session in the state, and the sessions to end. Forgets sessions that
    /// have ended. `silent` is the cluster's `keepalive-ttl`, for workers that have not asked for a
    /// time of their own.
    pub fn facts(
        &self,
        state: &State,
        now: Millis,
        silent: Millis,
    ) -> (LeaderFacts, Vec<LostSession>) {
        let mut inner = self.inner.lock();

        // A session's id is the index of the entry that opened it. An id above the applied index
        // therefore belongs to a session that is too new for `state`, and not to one that has
        // ended.
        let lives = |session: &SessionId| {
            state.session(*session).is_some() || session.0 > state.applied().0
        };
        inner.live.retain(|session, live| {
            let lives = lives(session);
            if !lives {
                live.wake.notify_one();
            }
            lives
        });

        let Inner { live, unattached, timers_since, grace, .. } = &mut *inner;
        unattached.retain(|session, _| lives(session) && !live.contains_key(session));

        let mut facts = LeaderFacts::default();
        let mut lost = Vec::new();
        for session in state.sessions() {
            let (heard, silence) = match live.get(&session.id) {
                Some(live) => (live.heard, live.silence),
                None => {
                    let unattached = unattached
                        .entry(session.id)
                        .or_insert(UnattachedSession { since: now, silence: Silence::Quiet });
                    (Heard::NotSince(unattached.since.max(*timers_since)), unattached.silence)
                }
            };

            let silent =
                if session.keepalive_ms > 0 { Millis(session.keepalive_ms) } else { silent };
            let ttl = Ttl::of_keepalive(silent, *grace);
            let departure = live.get(&session.id).map_or(Departure::Staying, |live| live.departure);
            if departure == Departure::Leaving {
                facts.leaving.insert(session.id);
            }

            let health = match expire_decision(heard, silence, now, &ttl) {
                Expiry::Alive { .. }
                    if departure != Departure::Staying
                        || state.worker(&session.worker).is_some_and(|worker| worker.drained) =>
                {
                    Health::Draining
                }
                Expiry::Alive { .. } => Health::Healthy,
                Expiry::Suspect { .. } => Health::Suspect,
                Expiry::Expired(cause) => {
                    let heard = match heard {
                        Heard::At(at) => Some(at),
                        Heard::NotSince(_) => None,
                    };
                    lost.push(LostSession { session: session.id, cause, heard });
                    Health::Lost
                }
            };
            facts.sessions.insert(session.id, SessionFacts { health, capacity: None });
        }

        (facts, lost)
    }

    /// Notes that the assignments of `revision` are being sent to `session`. For each of its
    /// sources that is being moved away, the first such revision is kept: it is the one that asks
    /// the worker to drain the source.
    pub fn mark_notified(&self, state: &State, session: SessionId, revision: u64) {
        let mut inner = self.inner.lock();
        inner.asked_to_drain.retain(|source, _| {
            state.source(source).is_some_and(|source| source.moving_to.is_some())
        });

        for source in state.sources_on(session).filter(|source| source.moving_to.is_some()) {
            inner.asked_to_drain.entry(source.id.clone()).or_insert(revision);
        }
    }

    /// For each source that is being moved away, the revision of the first assignments without it.
    /// A subtask that is missing from a heartbeat counts as released only if the worker has seen
    /// that revision.
    pub fn asked_to_drain(&self) -> BTreeMap<SourceId, u64> {
        self.inner.lock().asked_to_drain.clone()
    }

    /// Whether it makes sense to ask the worker: its stream has not ended. A new leader assumes
    /// that workers it has not heard yet are alive.
    pub fn may_answer(&self, session: SessionId) -> bool {
        self.inner
            .lock()
            .live
            .get(&session)
            .is_none_or(|live| matches!(live.silence, Silence::Quiet))
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{ClusterId, Revision, UnixMillis, WorkerName};
    use dm_state::{
        Command, EntryMetadata, apply,
        apply::session::SessionTakeover,
        command::{Bootstrap, OpenSession, RegisterWorker},
    };

    use super::*;

    const SESSION: SessionId = SessionId(3);
    const GRACE: Millis = Millis(1_000);

    /// One worker with session 3 that may be silent for this long; 0: as the cluster says.
    fn state(keepalive_ms: u64) -> State {
        let mut state = State::default();
        let worker = WorkerName::parse("w").unwrap();
        let open = OpenSession {
            worker: worker.clone(),
            instance_uuid: "i".into(),
            addr: "h:1".into(),
            version: String::new(),
            takeover: SessionTakeover::Refuse,
            keepalive_ms,
        };

        let commands = [
            Command::Bootstrap(Bootstrap {
                cluster_id: ClusterId("c".into()),
                initial_members: Vec::new(),
            }),
            Command::RegisterWorker(RegisterWorker {
                name: worker,
                addr: "h:1".into(),
                ephemeral: false,
            }),
            Command::OpenSession(open),
        ];

        for (index, command) in (1..).zip(commands) {
            apply(&mut state, EntryMetadata::new(Revision(index), UnixMillis(0)), command);
        }

        state
    }

    fn health_in(state: &State, sessions: &Sessions, at: u64) -> Health {
        sessions.facts(state, Millis(at), Millis(5_000)).0.sessions[&SESSION].health
    }

    fn health(sessions: &Sessions, at: u64) -> Health {
        health_in(&state(0), sessions, at)
    }

    #[test]
    fn a_new_leader_gives_unattached_sessions_their_ttl_and_the_time_to_find_it() {
        let sessions = Sessions::new(Millis(100), GRACE);
        assert_ne!(health(&sessions, 100), Health::Lost);
        assert_eq!(health(&sessions, 6_099), Health::Suspect);
        assert_eq!(health(&sessions, 6_100), Health::Lost);
    }

    #[test]
    fn a_new_leader_gives_up_a_worker_whose_address_refuses_once_the_living_could_come() {
        let sessions = Sessions::new(Millis(100), GRACE);
        assert_eq!(sessions.unattached(&state(0)), [(SESSION, "h:1".to_owned())]);

        health(&sessions, 100);
        sessions.dialled(SESSION, Redial::Answered, Millis(110));
        assert_eq!(sessions.unattached(&state(0)).len(), 1, "an answer proves nothing");

        sessions.dialled(SESSION, Redial::Refused, Millis(200));
        assert_eq!(sessions.unattached(&state(0)), []);
        assert_ne!(health(&sessions, 1_099), Health::Lost);
        assert_eq!(health(&sessions, 1_100), Health::Lost);
    }

    #[test]
    fn a_worker_that_came_is_not_given_up_for_what_dialling_it_gave() {
        let sessions = Sessions::new(Millis(100), GRACE);
        sessions.dialled(SESSION, Redial::Refused, Millis(110));
        sessions.attach(SESSION, Millis(900));
        sessions.dialled(SESSION, Redial::Refused, Millis(901));
        assert_eq!(health(&sessions, 2_000), Health::Healthy);
        assert_eq!(sessions.unattached(&state(0)), []);
    }

    #[test]
    fn a_worker_is_given_the_time_it_asks_for_by_every_leader() {
        let long = state(60_000);
        let sessions = Sessions::new(Millis(0), GRACE);
        assert_ne!(health_in(&long, &sessions, 30_000), Health::Lost);
        sessions.attach(SESSION, Millis(1_000));
        assert_eq!(health_in(&long, &sessions, 30_000), Health::Healthy);
        assert_eq!(health_in(&long, &sessions, 61_100), Health::Lost);
    }

    #[test]
    fn a_session_that_was_opened_a_moment_ago_is_not_given_up_before_its_stream_is_there() {
        let sessions = Sessions::new(Millis(100), GRACE);
        assert_ne!(health(&sessions, 60_000), Health::Lost);
    }

    #[test]
    fn only_a_broken_stream_makes_a_worker_one_that_does_not_answer() {
        let sessions = Sessions::new(Millis(0), GRACE);
        assert!(sessions.may_answer(SESSION), "not heard yet by this leader");
        let stream = sessions.attach(SESSION, Millis(1_000));
        assert!(sessions.may_answer(SESSION));
        sessions.broken(&stream, Millis(2_000));
        assert!(!sessions.may_answer(SESSION));
    }

    #[test]
    fn a_name_is_held_by_who_speaks_and_by_who_may_not_have_found_the_leader_yet() {
        let limit = Millis(1_500);
        let sessions = Sessions::new(Millis(0), GRACE);
        let liveness = |at| sessions.liveness(SESSION, Millis(at), limit);
        assert_eq!((liveness(10), liveness(1_000)), (Liveness::Unknown, Liveness::Unknown));
        assert_eq!(liveness(1_001), Liveness::Dead, "a living one would have come");

        sessions.dialled(SESSION, Redial::Answered, Millis(20));
        assert_eq!(liveness(30), Liveness::Unknown);

        sessions.dialled(SESSION, Redial::Refused, Millis(40));
        assert_eq!(liveness(50), Liveness::Dead, "its process is dead");

        let stream = sessions.attach(SESSION, Millis(1_000));
        assert_eq!(liveness(2_500), Liveness::Alive);
        assert_eq!(liveness(2_501), Liveness::Dead, "silent for too long");

        sessions.heard(&stream, Millis(2_600), false);
        assert_eq!(liveness(2_700), Liveness::Alive);

        sessions.restart_timers(Millis(60_000));
        assert_eq!(
            (liveness(61_500), liveness(61_501)),
            (Liveness::Unknown, Liveness::Dead),
            "the leader stood still"
        );

        sessions.heard(&stream, Millis(70_000), false);
        sessions.broken(&stream, Millis(70_100));
        assert_eq!(liveness(70_100), Liveness::Dead, "its stream broke");
    }

    #[test]
    fn a_stream_is_not_dropped_for_a_state_that_was_read_before_its_session_opened() {
        let before = state(0);
        let sessions = Sessions::new(Millis(0), GRACE);
        let newer = sessions.attach(SessionId(before.applied().0 + 1), Millis(10));
        let older = sessions.attach(SessionId(before.applied().0 - 1), Millis(10));
        sessions.facts(&before, Millis(20), Millis(5_000));
        assert!(sessions.is_current(&newer));
        assert!(!sessions.is_current(&older), "that one has ended");
    }

    #[test]
    fn a_worker_that_leaves_is_being_emptied_until_it_is_gone() {
        let sessions = Sessions::new(Millis(0), GRACE);
        let stream = sessions.attach(SESSION, Millis(1_000));
        assert_eq!(health(&sessions, 1_100), Health::Healthy);

        let is_unpaced =
            || sessions.facts(&state(0), Millis(1_200), Millis(5_000)).0.leaving.contains(&SESSION);
        sessions.note_handing_over(SESSION);
        assert_eq!((health(&sessions, 1_150), is_unpaced()), (Health::Draining, false));

        sessions.heard(&stream, Millis(1_200), true);
        sessions.note_handing_over(SESSION);
        assert!(is_unpaced());

        sessions.heard(&stream, Millis(1_300), false);
        assert_eq!(health(&sessions, 1_400), Health::Draining, "a session never stops draining");
    }

    #[test]
    fn a_dead_process_is_given_up_at_once_unless_it_came_back() {
        let sessions = Sessions::new(Millis(0), GRACE);
        let stream = sessions.attach(SESSION, Millis(1_000));
        assert!(sessions.broken(&stream, Millis(2_000)));

        sessions.redialled(&stream, Redial::Refused);
        assert_eq!(health(&sessions, 2_400), Health::Lost);

        let again = sessions.attach(SESSION, Millis(2_500));
        assert_eq!(health(&sessions, 2_600), Health::Healthy);
        assert!(
            !sessions.broken(&stream, Millis(2_700)),
            "the old stream has nothing to say any more"
        );
        assert!(sessions.is_current(&again) && !sessions.is_current(&stream));
    }

    #[test]
    fn a_lost_session_is_lost_since_it_was_silent_whatever_it_says_later() {
        let sessions = Sessions::new(Millis(0), GRACE);
        let stream = sessions.attach(SESSION, Millis(1_000));
        let (_, lost) = sessions.facts(&state(0), Millis(6_000), Millis(5_000));
        sessions.heard(&stream, Millis(6_100), false);
        assert_eq!(
            lost,
            [LostSession {
                session: SESSION,
                cause: ExpiryCause::Silent,
                heard: Some(Millis(1_000))
            }]
        );
    }

    #[test]
    fn after_a_standstill_nobody_is_given_up_for_what_was_not_heard() {
        let sessions = Sessions::new(Millis(0), GRACE);
        sessions.attach(SESSION, Millis(1_000));
        sessions.restart_timers(Millis(60_000));
        assert_ne!(health(&sessions, 60_100), Health::Lost);
    }
}
