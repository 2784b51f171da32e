//! A time series as SVG. Positions are percentages, so the chart fits any width while its text
//! keeps its size.

use dm_model::human::{self, count};
use dm_proto::pb;
use maud::{Html, html};

use super::Tone;
use crate::format;

/// The time axis has this many intervals, with one point at each end of each.
const N_STEPS: i64 = 60;
/// The axis of a longer chart has dates.
const DATED_SPAN_MS: i64 = 12 * 3_600_000;

/// What a chart shows of a task's sources.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Measure {
    /// The highest lag.
    Lag,
    /// The sum of the row rates.
    Rows,
}

/// Something that happened at one time.
pub(crate) struct Event {
    pub(crate) time_ms: i64,
    pub(crate) tone: Tone,
    pub(crate) kind: String,
    /// Whether `text` is a statement.
    pub(crate) is_ddl: bool,
    /// The source or the caller; may be empty.
    pub(crate) origin: String,
    pub(crate) text: String,
}

pub(crate) struct Chart {
    measure: Measure,
    start_ms: i64,
    step_ms: i64,
    /// `None` where nothing was measured, which is drawn as a gap and never as zero.
    points: Vec<(i64, Option<i64>)>,
}

impl Measure {
    fn text(self, value: i64) -> String {
        match self {
            Self::Lag => human::seconds(value),
            Self::Rows => count(value),
        }
    }

    /// The top of the axis: a round number whose half is round, too.
    fn ceiling(self, peak: i64) -> i64 {
        match self {
            Self::Lag => [10, 30, 60, 120, 240, 600, 1200, 3600, 7200, 21_600, 43_200]
                .into_iter()
                .find(|top| *top >= peak)
                .unwrap_or((peak / 86_400 + 1).saturating_mul(86_400)),
            Self::Rows => {
                let unit = 10_i64.pow(peak.max(10).ilog10());
                (peak / unit + 1).saturating_mul(unit)
            }
        }
    }

    /// The value of one point, from the samples of all sources that overlap the interval. A sample
    /// covers the `span_ms` before its `time_ms`. Rows are averaged for each source, and then
    /// summed.
    fn between(self, series: &[pb::LagSeries], after_ms: i64, until_ms: i64) -> Option<i64> {
        let windows = series.iter().filter_map(|series| {
            let first_idx = series.samples.partition_point(|sample| sample.time_ms <= after_ms);
            let end_idx = series
                .samples
                .partition_point(|sample| sample.time_ms.saturating_sub(sample.span_ms) < until_ms);
            series.samples.get(first_idx..end_idx).filter(|samples| !samples.is_empty())
        });

        match self {
            Self::Lag => windows.flatten().map(|it| it.lag_seconds).max().filter(|lag| *lag >= 0),
            Self::Rows => windows
                .map(|samples| {
                    samples.iter().map(|sample| sample.rows_per_second.max(0)).sum::<i64>()
                        / samples.len() as i64
                })
                .reduce(i64::saturating_add),
        }
    }
}

impl Chart {
    /// The shortest span of whole minutes that shows all samples.
    pub(crate) fn whole_span_ms(timeline: &pb::GetTimelineResponse, now_ms: i64) -> i64 {
        let oldest_ms =
            timeline.series.iter().filter_map(|it| it.samples.first()).map(|it| it.time_ms).min();
        let step_seconds = oldest_ms.map_or(0, |it| now_ms - it) / 1000 / (N_STEPS - 1) + 1;
        step_seconds.max(timeline.interval_ms / 1000).max(1) * 1000 * N_STEPS
    }

    pub(crate) fn new(
        measure: Measure,
        timeline: &pb::GetTimelineResponse,
        now_ms: i64,
        span_ms: i64,
    ) -> Self {
        let step_ms = span_ms / N_STEPS;
        // Aligned steps keep the shape of the line from one update to the next.
        let start_ms = (now_ms / step_ms + 1 - N_STEPS) * step_ms;
        // A point looks back for longer than the sampling interval, so that steps which are shorter
        // than that interval leave no gaps.
        let reach_ms = step_ms.max(timeline.interval_ms * 3 / 2);
        let value = |time_ms| measure.between(&timeline.series, time_ms - reach_ms, time_ms);
        let points = (0..=N_STEPS).map(|step| (step, value(start_ms + step * step_ms))).collect();

        Self { measure, start_ms, step_ms, points }
    }

    pub(crate) fn render(&self, title: &str, events: &[Event]) -> Html {
        let peak = self.points.iter().filter_map(|(_, value)| *value).max();
        let top = self.measure.ceiling(peak.unwrap_or(0));
        let summary = peak
            .map_or("not measured".to_owned(), |peak| format!("peak {}", self.measure.text(peak)));
        let x = |step: i64| format!("{:.2}%", step as f64 * 100.0 / N_STEPS as f64);

        let pattern =
            if self.step_ms * N_STEPS > DATED_SPAN_MS { "%b %-d %H:%M" } else { "%H:%M:%S" };
        let time = |step: i64| format::time(self.start_ms + step * self.step_ms, pattern);
        html! {
            figure.chart data-chart=(title) {
                figcaption { (title) span { (summary) } }
                svg role="img" aria-label={ (title) ", " (summary) } {
                    @for (y, value) in [("0%", top), ("50%", top / 2), ("100%", 0)] {
                        line.rule x2="100%" y1=(y) y2=(y) {}
                        text x="-8" y=(y) dy="4" text-anchor="end" { (self.measure.text(value)) }
                    }
                    @for (step, anchor) in
                        [(0, "start"), (N_STEPS / 2, "middle"), (N_STEPS, "end")]
                    {
                        text x=(x(step)) y="100%" dy="20" text-anchor=(anchor) { (time(step)) }
                    }
                    (self.curves(top))
                    @for (step, value) in
                        self.points.iter().filter_map(|(step, value)| Some((*step, (*value)?)))
                    {
                        g.probe {
                            line x1=(x(step)) x2=(x(step)) y2="100%" {}
                            text x="100%" y="-20" text-anchor="end" {
                                (self.measure.text(value)) " at " (time(step))
                            }
                        }
                    }
                    @for event in events.iter().filter(|event| event.time_ms >= self.start_ms) {
                        @let at = x(((event.time_ms - self.start_ms) / self.step_ms).min(N_STEPS));
                        g.mark.(event.tone) {
                            title { (event.kind) ": " (event.text.replace('`', "")) }
                            line x1=(at) x2=(at) y2="100%" {}
                            circle cx=(at) r="4.5" {}
                        }
                    }
                }
            }
        }
    }

    /// One line, and the area below it, for each sequence of points without a gap.
    fn curves(&self, top: i64) -> Html {
        let point = |(step, value): &(i64, Option<i64>)| {
            value.map(|value| format!(" {step},{:.1}", 100.0 - value as f64 * 100.0 / top as f64))
        };
        html! {
            svg viewBox={ "0 0 " (N_STEPS) " 100" } preserveAspectRatio="none" {
                @for run in
                    self.points.split(|(_, value)| value.is_none()).filter(|run| !run.is_empty())
                {
                    @let line = run.iter().filter_map(point).collect::<String>();
                    path.area d={ "M" (line) "V100H" (run[0].0) "Z" } {}
                    path.curve d={ "M" (line) "h0" } {}
                }
            }
        }
    }
}
