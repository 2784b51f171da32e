//! Keeps the latest results of each case in the cache, and draws them as an SVG bar chart.

use std::{collections::BTreeMap, fmt::Write, fs, path::PathBuf};

use anyhow::{Context, Result};

use super::{BASELINE, OURS};
use crate::ratios::{data, measurements::Series};

/// For each case, the contenders with their minimum, median and maximum in rows per second.
type Results = BTreeMap<String, Vec<(String, [f64; 3])>>;

const LEFT: f64 = 200.0;
const BAR_WIDTH: f64 = 440.0;
const LINE_HEIGHT: u32 = 24;

fn path() -> Result<PathBuf> {
    Ok(data::cache()?.join("production.json"))
}

fn load() -> Result<Results> {
    Ok(serde_json::from_slice(&fs::read(path()?).context("no results: run `make bench` first")?)?)
}

pub(super) fn store(title: &str, rates: impl Iterator<Item = (String, Series)>) -> Result<()> {
    let bars = rates
        .filter(|(name, _)| name != BASELINE)
        .map(|(name, it)| (name, [it.min(), it.median(), it.max()]));
    let mut results = load().unwrap_or_default();
    results.insert(title.to_owned(), bars.collect());
    Ok(fs::write(path()?, serde_json::to_vec(&results)?)?)
}

/// The chart of the stored results. Each case has its own scale, which begins at zero.
///
/// # Errors
/// No benchmark has stored results.
pub fn draw() -> Result<String> {
    let mut body = String::new();
    let mut y = 0;
    for (title, bars) in load()? {
        y += LINE_HEIGHT + 12;
        writeln!(body, r#"<text x="16" y="{y}" font-weight="bold">{title}</text>"#)?;

        let scale = BAR_WIDTH / bars.iter().map(|(_, [.., max])| *max).fold(1.0, f64::max);
        for (name, rates) in bars {
            y += LINE_HEIGHT;
            let [min, median, max] = rates.map(|rate| (rate * scale).round());
            let colour = if name == OURS { "#2563eb" } else { "#b6bec9" };
            let label = rates[1] / 1e3;
            writeln!(
                body,
                r##"<g transform="translate({LEFT} {y})"><text x="-10" text-anchor="end">{name}</text>
<rect y="-13" width="{median}" height="17" rx="2" fill="{colour}"/><path d="M{min} -4.5H{max}" stroke="#1f2328"/>
<text x="{max}" dx="8">{label:.1}</text></g>"##
            )?;
        }
    }

    let height = y + 2 * LINE_HEIGHT;

    Ok(format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="720" viewBox="0 0 720 {height}" font-family="sans-serif" font-size="13" fill="#1f2328">
<rect width="100%" height="100%" rx="8" fill="#fff"/>
{body}<text x="16" y="{height}" dy="-14" font-size="12" fill="#59636e">Thousand rows per second, median and range. MySQL 8.4 to 8.4, durable, data four times the buffer pool.</text>
</svg>
"##
    ))
}
