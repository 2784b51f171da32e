//! Finds a name that other servers know for a source's own time zone.
//!
//! A server calls the zone of its machine `SYSTEM`, and `system_time_zone` is an abbreviation that
//! several zones share. Zones differ in their offsets, so the source is asked for one offset per
//! week, and all zones with the same offsets are its names.
//!
//! The target needs such a name to execute a DDL in the same time zone as the source did.
//!
//! For `SYSTEM` and `system_time_zone`, see the MySQL manual, "MySQL Server Time Zone Support".

use std::time::Duration;

use dm_runtime::shared::Answers;
use jiff::{
    Timestamp,
    civil::{DateTime, date},
    tz::TimeZoneDatabase,
};
use mysql_async::{Conn, prelude::Queryable};

use crate::{Error, Result, ServerFacts, ServerIdentity, query::typed};

const DOING: &str = "ask the source for its time zone";
const WEEK: i64 = 7 * 24 * 3600;
/// The length of the query for one offset; the answer is shorter.
const BYTES_PER_TIMESTAMP: usize = 40;
/// 2038-01-01 in Unix seconds. The range of TIMESTAMP columns ends soon after.
const END: i64 = 2_145_916_800;
/// Names with these prefixes are sorted first, because every installation of the time zone database
/// has them. Aliases may be missing.
const REGIONS: [&str; 6] = ["Africa/", "America/", "Asia/", "Australia/", "Europe/", "Pacific/"];

/// How long an answer serves other subtasks. A machine's zone changes with a restart of the server,
/// which changes the key.
const MAX_AGE: Duration = Duration::from_secs(600);

/// The results by server, the time of its start, and its `system_time_zone`. They are cached,
/// because the query has thousands of expressions, which the server is slow to parse.
static ZONES: Answers<(ServerIdentity, i64, Option<String>), Vec<String>> = Answers::new();

/// The offset from UTC at a timestamp, in seconds.
type Sample = (Timestamp, i32);

/// Names of the time zone of the server's machine; all of them mean the same. If its offset never
/// changes, the result is this offset, which every server knows. If no known zone matches, it is
/// the current offset. `server` describes `conn`, which must have the time zone UTC.
pub async fn system_time_zone(conn: &mut Conn, server: &ServerFacts) -> Result<Vec<String>> {
    let abbreviation: Option<Option<String>> =
        typed::first(conn, "SELECT @@system_time_zone").await.map_err(Error::query(DOING))?;
    let key = (server.identity(), server.server_start, abbreviation.flatten());
    let found = ZONES.get(key, MAX_AGE, Box::pin(compare_offsets(conn))).await?;
    Ok(found.to_vec())
}

async fn compare_offsets(conn: &mut Conn) -> Result<Vec<String>> {
    conn.query_drop("SET SESSION time_zone = 'SYSTEM'").await.map_err(Error::query(DOING))?;
    let timestamps: Vec<i64> = (0..END).step_by(WEEK as usize).collect();
    let (now, max_packet): (i64, usize) = conn
        .query_first("SELECT UNIX_TIMESTAMP(), @@max_allowed_packet")
        .await
        .map_err(Error::query(DOING))?
        .unwrap_or((0, 1024));
    let mut samples: Vec<Sample> = Vec::new();

    for some in timestamps.chunks((max_packet / BYTES_PER_TIMESTAMP).clamp(10, timestamps.len())) {
        // MariaDB 11.8 has no text for timestamp 0, and CONCAT_WS leaves NULL out. See
        // `from_unixtime_of_zero_is_null` in `tests/cases/servers/behaviour.txt`.
        let list: Vec<String> =
            some.iter().map(|timestamp| format!("IFNULL(FROM_UNIXTIME({timestamp}),'')")).collect();
        let sql = format!("SELECT CONCAT_WS(',', {}) AS moments", list.join(","));
        let texts: String = typed::one(conn, &sql).await.map_err(Error::query(DOING))?;
        samples.extend(
            some.iter()
                .zip(texts.split(','))
                .filter_map(|(timestamp, text)| sample(*timestamp, text)),
        );
    }

    conn.query_drop("SET SESSION time_zone = '+00:00'").await.map_err(Error::query(DOING))?;

    let names = names(&samples);
    if !names.is_empty() {
        return Ok(names);
    }

    let current = samples
        .iter()
        .rev()
        .find(|(timestamp, _)| timestamp.as_second() <= now)
        .map_or(0, |(_, offset)| *offset);
    tracing::warn!(
        offset = offset_text(current),
        "the source's time zone is unknown: its current offset is used for all timestamps"
    );

    Ok(vec![offset_text(current)])
}

/// How many seconds the session's time zone is east of UTC when its clocks show this time.
pub async fn offset_of_local_time(conn: &mut Conn, local: DateTime) -> Result<i32> {
    const DOING: &str = "ask the source for the offset of its time zone";

    // Not all servers convert times outside of the range of TIMESTAMP.
    let local = local
        .clamp(date(1970, 1, 3).at(0, 0, 0, 0), date(2038, 1, 17).at(0, 0, 0, 0))
        .strftime("%F %T");
    let sql = format!(
        "SELECT TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', '{local}') - UNIX_TIMESTAMP('{local}')"
    );
    let offset: Option<Option<i32>> = conn.query_first(sql).await.map_err(Error::query(DOING))?;

    offset
        .flatten()
        .ok_or_else(|| Error::query(DOING)(mysql_async::Error::Other("the answer is NULL".into())))
}

/// The current offset of the server's default time zone. The session has that zone afterwards.
///
/// # Errors
/// A query fails.
pub async fn default_offset(conn: &mut Conn) -> Result<jiff::tz::Offset> {
    const DOING: &str = "ask the server for the offset of its time zone";

    conn.query_drop("SET SESSION time_zone = @@global.time_zone")
        .await
        .map_err(Error::query(DOING))?;

    let sql = "SELECT TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW())";
    let seconds: Option<Option<i32>> = conn.query_first(sql).await.map_err(Error::query(DOING))?;

    // TiDB rounds one of the two times and truncates the other, so its answer can be wrong by a
    // second. See `tidb_rounds_utc_timestamp` in `tests/cases/servers/behaviour.txt`.
    let rounded = seconds
        .flatten()
        .map(|seconds| seconds.saturating_add(30).div_euclid(60).saturating_mul(60));
    let offset = rounded.and_then(|seconds| jiff::tz::Offset::from_seconds(seconds).ok());

    offset.ok_or_else(|| {
        Error::query(DOING)(mysql_async::Error::Other("the answer is no offset".into()))
    })
}

/// The zone's offset at a timestamp, as `SET time_zone` takes it; `None` for a zone that is not
/// known here.
pub fn offset_at(name: &str, unix_seconds: i64) -> Option<String> {
    if name.starts_with(['+', '-']) {
        return Some(name.to_owned());
    }
    let zone = TimeZoneDatabase::bundled().get(name).ok()?;
    Some(offset_text(zone.to_offset(Timestamp::from_second(unix_seconds).ok()?).seconds()))
}

/// Parses the server's local time for a timestamp, `2020-01-01 09:00:00`.
fn sample(timestamp: i64, text: &str) -> Option<Sample> {
    let local: DateTime = text.parse().ok()?;
    let shown = local.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok()?.timestamp().as_second();
    Some((Timestamp::from_second(timestamp).ok()?, i32::try_from(shown - timestamp).ok()?))
}

fn names(samples: &[Sample]) -> Vec<String> {
    let Some((_, first)) = samples.first() else { return Vec::new() };
    if samples.iter().all(|(_, offset)| offset == first) {
        return vec![offset_text(*first)];
    }

    let zones = TimeZoneDatabase::bundled();
    let is_like = |name: &str| {
        zones.get(name).is_ok_and(|zone| {
            samples.iter().all(|(at, offset)| zone.to_offset(*at).seconds() == *offset)
        })
    };
    let mut names: Vec<String> =
        zones.available().map(|name| name.to_string()).filter(|name| is_like(name)).collect();
    names.sort_by_key(|name| !REGIONS.iter().any(|region| name.starts_with(region)));

    names
}

fn offset_text(seconds: i32) -> String {
    let sign = if seconds < 0 { '-' } else { '+' };
    let minutes = seconds.abs() / 60;
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answers of a server in that zone.
    fn samples(zone: &str) -> Vec<Sample> {
        let zone = TimeZoneDatabase::bundled().get(zone).unwrap();
        let answer = |timestamp: i64| {
            let local = Timestamp::from_second(timestamp)
                .unwrap()
                .to_zoned_datetime(zone.clone())
                .datetime();
            sample(timestamp, &local.strftime("%Y-%m-%d %H:%M:%S").to_string()).unwrap()
        };

        (0..END).step_by(WEEK as usize).map(answer).collect()
    }

    #[test]
    fn a_zone_is_found_by_its_offsets() {
        assert_eq!(names(&samples("UTC")), ["+00:00"]);
        assert_eq!(names(&samples("Asia/Tokyo")), ["+09:00"]);
        assert_eq!(names(&samples("America/Phoenix")), ["-07:00"]);

        for zone in ["Europe/Berlin", "Asia/Shanghai", "America/New_York", "America/St_Johns"] {
            let names = names(&samples(zone));
            assert!(names.iter().any(|name| name == zone), "{zone}: {names:?}");
            assert!(REGIONS.iter().any(|region| names[0].starts_with(region)), "{names:?}");
        }

        assert!(
            !names(&samples("Asia/Shanghai")).contains(&"+08:00".to_owned()),
            "it had summer times"
        );
        assert_eq!(names(&[]), Vec::<String>::new());
    }

    #[test]
    fn at_a_moment_a_zone_is_an_offset() {
        assert_eq!(offset_at("Europe/Berlin", 1_593_597_600).as_deref(), Some("+02:00"));
        assert_eq!(offset_at("America/St_Johns", 1_577_880_000).as_deref(), Some("-03:30"));
        assert_eq!(offset_at("-08:00", 0).as_deref(), Some("-08:00"));
        assert_eq!(offset_at("Mars/Base", 0), None);
    }
}
