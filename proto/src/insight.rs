//! Conversions between messages and the types of `dm-insight`.

use dm_insight::{
    explain::{Bottleneck, Component},
    retention::Forecast,
    throttle::Gauge,
    timeline::ReplicatedDdl,
};
use dm_model::{SubtaskId, UnixMillis};

use crate::{pb, session::RecentDdl};

/// The bottleneck of subtask `id` as a message.
pub fn explanation(id: &SubtaskId, bottleneck: Bottleneck) -> pb::Explanation {
    pb::Explanation {
        cause: bottleneck.cause.as_str().to_owned(),
        component: bottleneck.cause.component().map_or("", Component::as_str).to_owned(),
        actor: bottleneck.actor().unwrap_or_default().to_owned(),
        title: bottleneck.cause.title().to_owned(),
        summary: bottleneck.summary,
        advice: bottleneck.advice,
        command: bottleneck.command.map(|command| command.to_line(id)).unwrap_or_default(),
        notes: bottleneck.notes,
    }
}

impl From<Forecast> for pb::BinlogRetention {
    fn from(forecast: Forecast) -> Self {
        Self {
            file: forecast.file,
            state: forecast.risk.as_str().to_owned(),
            seconds_by_settings: forecast.by_settings.map(|left| left.as_secs()),
            seconds_by_purges: forecast.by_purges.map(|left| left.as_secs()),
            summary: forecast.summary,
            advice: forecast.advice,
        }
    }
}

impl From<&Gauge> for pb::ThrottleGauge {
    fn from(gauge: &Gauge) -> Self {
        Self {
            key: gauge.measure.key(),
            replica: gauge.measure.replica().to_owned(),
            limit: gauge.limit,
            measured: gauge.value.as_ref().ok().copied(),
            limiting: gauge.limiting_for.is_some(),
            summary: gauge.to_string(),
        }
    }
}

impl pb::SubTaskStatus {
    /// The sentences about limits that the explanation does not contain already.
    pub fn throttle_notes(&self) -> impl Iterator<Item = String> {
        let summaries = self.throttle.iter().map(|gauge| gauge.summary.clone());
        summaries.filter(|text| self.explanation.as_ref().is_none_or(|it| !it.summary.contains(text)))
    }
}

impl From<ReplicatedDdl> for RecentDdl {
    fn from(ReplicatedDdl { number, time, text, is_translation }: ReplicatedDdl) -> Self {
        Self { number, time_ms: time.0, text, is_translation }
    }
}

impl From<RecentDdl> for ReplicatedDdl {
    fn from(RecentDdl { number, time_ms, text, is_translation }: RecentDdl) -> Self {
        Self { number, time: UnixMillis(time_ms), text, is_translation }
    }
}
