//! Changes wall clocks. The effect is proven if the process itself answers with the wrong time, and
//! with the right time afterwards.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use dm_tests::http;
use dm_tests::wait;
use parking_lot::Mutex;

use super::{WHO_LIMIT, resolve};
use crate::{clock::Clocks, environment::Environment, history::Effect, plan::Role};

/// A new leader may be a process whose clock was changed before. This can happen once for each
/// master.
const MAX_FRESH_TRIES: usize = 6;

/// A process reads its clock file about once a second.
const LIMIT: Duration = Duration::from_secs(8);
/// The allowed difference between the time in an answer and the expected time, in seconds.
const SLACK_S: i64 = 3;
/// If the date in the answers stays the same for this long, the clock was set back.
const STILL: Duration = Duration::from_millis(2500);

#[derive(Debug)]
pub(super) struct Moved {
    pub(super) names: Vec<String>,
    offset_s: i64,
    /// The processes with a wrong clock, and how this was observed.
    seen: Vec<String>,
}

pub(super) async fn shift(env: &Environment, who: Role, offset_s: i64) -> Result<Moved> {
    let clocks = env.nodes().clocks().cloned().context("find the clocks")?;
    let names = fresh(env, &clocks, who).await?;
    for name in &names {
        let pid = env.nodes().process(name)?.pid();
        clocks.note_jump(pid);
    }

    for name in &names {
        clocks.set(name, offset_s)?;
    }

    let seen =
        futures::future::join_all(names.iter().map(|name| sees(env, name, 0, offset_s))).await;

    Ok(Moved { names, offset_s, seen: seen.into_iter().filter_map(Result::ok).collect() })
}

pub(super) async fn set_right(env: &Environment, moved: Moved) -> Result<Effect> {
    let Moved { names, offset_s, mut seen } = moved;
    let clocks = env.nodes().clocks().cloned().context("find the clocks")?;
    for name in &names {
        clocks.set(name, 0)?;
    }

    let right =
        futures::future::join_all(names.iter().map(|name| sees(env, name, offset_s, 0))).await;
    let n_right = right.iter().filter(|right| right.is_ok()).count();
    let is_seen = seen.len() == names.len() && n_right == names.len();
    seen.push(format!("{n_right} of {} set right", names.len()));
    let words = seen.join("; ");

    Ok(if is_seen { Effect::Proven(words) } else { Effect::NotSeen(words) })
}

/// Finds the processes that have a role, and makes sure that their clocks were never changed. A
/// process whose clock was changed may still answer with an old date, so its answers would prove
/// nothing. Such a process is restarted first.
async fn fresh(env: &Environment, clocks: &Clocks, who: Role) -> Result<Vec<String>> {
    for _ in 0..MAX_FRESH_TRIES {
        let names = resolve(env, who).await?;
        let mut stale = Vec::new();
        for name in &names {
            if clocks.has_jumped(env.nodes().process(name)?.pid()) {
                stale.push(name.clone());
            }
        }

        if stale.is_empty() {
            return Ok(names);
        }

        for name in stale {
            {
                let mut nodes = env.nodes();
                nodes.kill(&name)?;
                nodes.start_node(&name)?;
            }

            let api = env.nodes().api(&name)?;
            wait::until("a process that was started again", WHO_LIMIT, || async {
                Ok(Some(http::get(api, "/status").await?))
            })
            .await?;
        }
    }

    bail!("every process of {} has seen a jump", who.words())
}

/// Waits until a process shows that its clock has changed, and says how it does.
///
/// Normally the date in its answers is wrong by the offset. A process that has answered before
/// keeps the date that it has formatted until this date is over. So if its clock is set back, the
/// date does not change for some time.
async fn sees(env: &Environment, name: &str, from_s: i64, to_s: i64) -> Result<String> {
    let api = env.nodes().api(name)?;
    let before = Mutex::new(None::<(Instant, i64)>);

    wait::until("a moved clock", LIMIT, || async {
        let answer = http::get(api, "/status").await?;
        let date = answer.header("date").and_then(unix_seconds).context("read a date")?;
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(0));
        let found = date - now;
        if (found - to_s).abs() <= SLACK_S {
            return Ok(Some(format!("{name} answers with a date {found:+} s off")));
        }

        let mut before = before.lock();
        let (since, first) = *before.get_or_insert((Instant::now(), date));
        if since.elapsed() < STILL {
            return Ok(None);
        }

        *before = Some((Instant::now(), date));
        Ok((to_s < from_s && date <= first)
            .then(|| format!("the date of {name}'s answers stands still: its clock went back")))
    })
    .await
}

/// Converts `Tue, 24 Nov 2026 02:48:12 GMT` to seconds since 1970.
fn unix_seconds(date: &str) -> Option<i64> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

    let words: Vec<&str> = date.split([' ', ':', ',']).filter(|word| !word.is_empty()).collect();
    let [_, day, month, year, hour, minute, second, _] = words[..] else { return None };
    let month = i64::try_from(MONTHS.iter().position(|name| *name == month)?).ok()? + 1;
    let [day, year, hour, minute, second] =
        [day, year, hour, minute, second].map(|word| word.parse::<i64>().ok());

    // Counts days since 1970 in years that begin in March, so that a leap day is the last day of
    // its year.
    let year = if month <= 2 { year? - 1 } else { year? };
    let day = day?;
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = 365 * year + year / 4 - year / 100 + year / 400 + day_of_year - 719_468;

    Some(days * 86_400 + hour? * 3600 + minute? * 60 + second?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_http_are_read() {
        assert_eq!(unix_seconds("Thu, 01 Jan 1970 00:00:00 GMT"), Some(0));
        assert_eq!(unix_seconds("Tue, 29 Feb 2000 23:59:59 GMT"), Some(951_868_799));
        assert_eq!(unix_seconds("Tue, 24 Nov 2026 02:48:12 GMT"), Some(1_795_488_492));
        assert_eq!(unix_seconds("soon"), None);
    }
}
