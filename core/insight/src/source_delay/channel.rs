//! One replication channel of a source that is itself a replica: its last row in SHOW REPLICA
//! STATUS, and what the earlier readings add to it. From these it derives the delay and the advice
//! that the status shows.

use dm_model::{
    BinlogPosition, UnixMillis, human,
    server::{Channel, ChannelThread},
};

use super::{CAUGHT_UP_SECONDS, ChannelState, seconds_between};
use crate::text::{stable_hash, truncated};

const MAX_NAME_CHARS: usize = 200;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tracked {
    channel: Channel,
    /// A position that was received by that time, and is not applied yet. `Seconds_Behind_Source`
    /// can stay 0 while a parallel applier is blocked.
    unapplied: Option<(BinlogPosition, UnixMillis)>,
    /// When both threads were last seen running, and the delay in seconds at that time.
    last_running: Option<(UnixMillis, u64)>,
    /// The I/O thread has run or tried to connect, in this reading or an earlier one.
    was_started: bool,
    /// The channel is listed in `ignore-stopped-channels`, and was not seen started.
    is_ignored: bool,
}

impl Tracked {
    /// `known` has the channels of the previous reading.
    pub(super) fn new(
        channel: &Channel,
        at: UnixMillis,
        known: &[Self],
        ignored: &[String],
    ) -> Self {
        let before = known.iter().find(|known| {
            known.channel.name == channel.name && known.channel.primary == channel.primary
        });

        // The received position goes back if the primary's address leads to another server.
        let is_unapplied = |position: &BinlogPosition| {
            channel.applied.is_before(position) && channel.received.has_reached(position)
        };
        let unapplied = before
            .and_then(|it| it.unapplied.clone())
            .into_iter()
            .chain([(channel.received.clone(), at)])
            .find(|(position, _)| is_unapplied(position));

        let last_running = if channel.is_running() {
            let waited = unapplied.as_ref().map_or(0, |(_, since)| seconds_between(*since, at));
            Some((at, channel.seconds_behind.max(waited)))
        } else {
            before.and_then(|it| it.last_running)
        };

        let was_started =
            channel.io_thread != ChannelThread::Stopped || before.is_some_and(|it| it.was_started);
        let is_ignored = !was_started && ignored.contains(&id(channel));

        Self { channel: channel.clone(), unapplied, last_running, was_started, is_ignored }
    }

    pub(super) fn state(&self) -> ChannelState {
        match self.running_delay() {
            None if self.is_ignored => ChannelState::Ignored,
            None => ChannelState::Stopped,
            Some(seconds) if seconds > CAUGHT_UP_SECONDS.unsigned_abs() => ChannelState::Behind,
            Some(_) => ChannelState::Current,
        }
    }

    /// The time since the source last had all changes of this primary. `None` if the channel was
    /// never seen running.
    pub(super) fn seconds(&self, now: UnixMillis) -> Option<u64> {
        if self.is_ignored {
            return Some(0);
        }

        let (at, seconds) = self.last_running?;
        let stopped_for = if self.channel.is_running() { 0 } else { seconds_between(at, now) };
        Some(seconds.saturating_add(stopped_for))
    }

    pub(super) fn summary(&self) -> String {
        let Channel { name, primary, io_thread, sql_thread, error_number, .. } = &self.channel;
        let primary = match name.as_str() {
            "" => printable(primary),
            name => printable(&format!("{primary} (channel {name})")),
        };

        if let Some(seconds) = self.running_delay() {
            let configured = match self.channel.delay_seconds {
                0 => String::new(),
                delay => format!(", with a SOURCE_DELAY of {}", human::seconds(delay)),
            };
            let behind = human::seconds(seconds);
            return format!("The source is {behind} behind its primary {primary}{configured}.");
        }
        if self.is_ignored {
            return format!("The source's stopped replication from {primary} is ignored.");
        }

        let reason = match (io_thread, *sql_thread == ChannelThread::Running) {
            (ChannelThread::Stopped, false) => "both threads are stopped",
            (ChannelThread::Stopped, true) => "the I/O thread is stopped",
            (ChannelThread::Connecting, true) => "the I/O thread is not connected",
            (ChannelThread::Connecting, false) | (ChannelThread::Running, _) => {
                "the SQL thread is stopped"
            }
        };
        let error = error_number.map_or_else(String::new, |it| format!(" (error {it})"));

        format!("The source does not replicate from its primary {primary}: {reason}{error}.")
    }

    pub(super) fn advice(&self) -> String {
        let channel = &self.channel;
        if !self.state().is_lag() {
            return String::new();
        }

        let start = printable(&channel.start);
        let fix = if channel.is_running() && channel.delay_seconds > 0 {
            "Set SOURCE_DELAY to 0 before the cutover, or migrate from the primary.".to_owned()
        } else if channel.is_running() {
            "Check the source's load and lock waits, or migrate from the primary.".to_owned()
        } else if (channel.io_thread, channel.sql_thread)
            == (ChannelThread::Connecting, ChannelThread::Running)
        {
            "Check the primary, and Last_IO_Error in the source's replica status. If the source \
             was promoted, stop the channel."
                .to_owned()
        } else if channel.error_number.is_some() {
            format!("Fix the error in the source's replica status, and run `{start}` there.")
        } else {
            format!("Run `{start}` in the source.")
        };

        if channel.io_thread != ChannelThread::Stopped {
            return fix;
        }

        format!(
            "{fix} If the source was promoted, instead add `ignore-stopped-channels: [{}]` to its \
             file, and run `dmctl operate-source update FILE`.",
            id(channel)
        )
    }

    /// The delay in seconds; `None` unless both threads run.
    fn running_delay(&self) -> Option<u64> {
        let (_, seconds) = self.last_running?;
        self.channel.is_running().then_some(seconds)
    }
}

/// Identifies a channel together with the positions at which it has stopped. So an entry of
/// `ignore-stopped-channels` also expires if the channel advances while no worker watches it.
fn id(channel: &Channel) -> String {
    let positions = [&channel.received, &channel.applied, &channel.relayed];
    let positions = positions.map(|it| format!("{}:{}", it.file, it.offset)).join(" ");
    let hash = stable_hash(&format!("{} {} {positions}", channel.name, channel.primary));

    format!("stop-{hash:016x}")
}

/// The source chooses the names. A backtick would let one pose as a command to run.
fn printable(text: &str) -> String {
    truncated(text, MAX_NAME_CHARS).replace(|it: char| it.is_control() || it == '`', "?")
}
