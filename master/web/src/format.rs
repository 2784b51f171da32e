//! Numbers, durations and timestamps for people. As in the API, a negative number means "unknown".

use jiff::Timestamp;

/// Shown in place of a value that is unknown or does not apply.
pub const UNKNOWN: &str = "–";

/// For example `1,234,567`.
pub fn count(value: impl TryInto<u64>) -> String {
    let Ok(value) = value.try_into() else { return UNKNOWN.to_owned() };
    match value {
        0..1000 => value.to_string(),
        _ => format!("{},{:03}", count(value / 1000), value % 1000),
    }
}

/// For example `1 table` or `2 tables`.
pub fn plural(value: impl TryInto<u64>, noun: &str) -> String {
    let number = count(value);
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// For example `1.5 MiB`.
pub fn bytes(n_bytes: i64) -> String {
    match n_bytes {
        ..0 => UNKNOWN.to_owned(),
        0..1024 => format!("{n_bytes} B"),
        _ => {
            let power = n_bytes.ilog(1024).min(4);
            let unit = ["KiB", "MiB", "GiB", "TiB"][power as usize - 1];
            format!("{:.1} {unit}", n_bytes as f64 / 1024_i64.pow(power) as f64)
        }
    }
}

/// The two largest units, for example `2m 5s`.
pub fn duration(seconds: i64) -> String {
    let (large, small, units) = match seconds {
        ..0 => return UNKNOWN.to_owned(),
        0..60 => return format!("{seconds}s"),
        60..3600 => (seconds / 60, seconds % 60, ('m', 's')),
        3600..86_400 => (seconds / 3600, seconds % 3600 / 60, ('h', 'm')),
        _ => (seconds / 86_400, seconds % 86_400 / 3600, ('d', 'h')),
    };
    if small == 0 { format!("{large}{}", units.0) } else { format!("{large}{} {small}{}", units.0, units.1) }
}

/// For example `240 ms`, `1.5 s` or `2m 5s`. The downtime clock in console.js has the same form.
pub fn millis(time_ms: u64) -> String {
    match time_ms {
        0..1000 => format!("{time_ms} ms"),
        1000..60_000 if time_ms.is_multiple_of(1000) => format!("{} s", time_ms / 1000),
        1000..60_000 => format!("{}.{} s", time_ms / 1000, time_ms % 1000 / 100),
        _ => duration((time_ms / 1000).cast_signed()),
    }
}

/// For example `db1:3306 and 3 more`.
pub fn some_of<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    match (names.next().unwrap_or(UNKNOWN), names.count()) {
        (first, 0) => first.to_owned(),
        (first, n_more) => format!("{first} and {n_more} more"),
    }
}

/// A Unix timestamp in UTC, with a `strftime` pattern.
pub fn time(time_ms: i64, pattern: &str) -> String {
    Timestamp::from_millisecond(time_ms).unwrap_or_default().strftime(pattern).to_string()
}

/// A table name without its backticks, unless they are needed to read it.
pub fn table(quoted: &str) -> String {
    let parts = quoted.strip_prefix('`').and_then(|it| it.strip_suffix('`')?.split_once("`.`"));
    let is_plain = |part: &str| !part.is_empty() && !part.contains('`') && !part.contains('.');
    match parts {
        Some((database, table)) if is_plain(database) && is_plain(table) => [database, table].join("."),
        _ => quoted.to_owned(),
    }
}

/// Capitalises the first word of a message, unless it looks like a name.
pub fn sentence(text: &str) -> String {
    let mut text = text.to_owned();
    if text.split([' ', ':', ',']).next().is_some_and(|word| word.chars().all(|it| it.is_alphabetic() || it == '\''))
        && let Some(first) = text.get_mut(..1)
    {
        first.make_ascii_uppercase();
    }
    text
}
