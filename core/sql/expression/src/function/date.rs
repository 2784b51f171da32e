//! Functions on dates. Those that need a calendar give NULL for a date with a zero month or day.

use jiff::Span;

use crate::{
    collation::Collation,
    date_time::DateTime,
    error::{ARGUMENTS, Checked},
    term::{SqlValue, Term, Type},
};

pub(super) fn field(terms: &[Term], field: fn(DateTime) -> Option<i32>) -> Checked<Term> {
    let [term] = terms else { return Err(ARGUMENTS) };
    let time = term.to_date_time()?;
    Ok(Term::integer(move |row| field(time(row)?)))
}

pub(super) fn date(terms: &[Term]) -> Checked<Term> {
    let [term] = terms else { return Err(ARGUMENTS) };
    let time = term.to_date_time()?;
    Ok(Term::new(Type::DateTime, move |row| Some(SqlValue::DateTime(time(row)?.date()))))
}

pub(super) fn days_between(terms: &[Term]) -> Checked<Term> {
    let [a, b] = terms else { return Err(ARGUMENTS) };
    let (a, b) = (a.to_date_time()?, b.to_date_time()?);
    Ok(Term::integer(move |row| Some((a(row)?.to_calendar()?.date() - b(row)?.to_calendar()?.date()).get_days())))
}

/// `INTERVAL amount unit`, as a number of months or of seconds.
pub(super) fn interval(terms: &[Term]) -> Checked<Term> {
    let [amount, unit] = terms else { return Err(ARGUMENTS) };
    let (in_months, factor) = match unit.constant_text() {
        Some("SECOND") => (false, 1),
        Some("MINUTE") => (false, 60),
        Some("HOUR") => (false, 3600),
        Some("DAY") => (false, 86_400),
        Some("WEEK") => (false, 7 * 86_400),
        Some("MONTH") => (true, 1),
        Some("QUARTER") => (true, 3),
        Some("YEAR") => (true, 12),
        _ => return Err("this unit of time is not supported"),
    };
    let amount = amount.to_integer()?;
    Ok(Term { of_type: Type::Interval { in_months }, ..Term::integer(move |row| amount(row)?.checked_mul(factor)) })
}

pub(super) fn has_interval(terms: &[Term]) -> bool {
    terms.iter().any(|term| matches!(term.of_type, Type::Interval { .. }))
}

/// DATE_ADD if `sign` is 1, DATE_SUB if it is -1.
pub(super) fn shift(terms: &[Term], sign: i64) -> Checked<Term> {
    let [time, interval] = terms else { return Err(ARGUMENTS) };
    let Type::Interval { in_months } = interval.of_type else { return Err("expected a date, and then an INTERVAL") };
    let (time, amount) = (time.to_date_time()?, Term { of_type: Type::Integer, ..interval.clone() }.to_integer()?);
    Ok(Term::new(Type::DateTime, move |row| {
        let amount = i64::try_from(amount(row)?).ok()?.checked_mul(sign)?;
        let span = if in_months { Span::new().try_months(amount) } else { Span::new().try_seconds(amount) };
        DateTime::of_calendar(time(row)?.to_calendar()?.checked_add(span.ok()?).ok()?).map(SqlValue::DateTime)
    }))
}

pub(super) fn format(terms: &[Term]) -> Checked<Term> {
    let [time, pattern] = terms else { return Err(ARGUMENTS) };
    let pattern = pattern.constant_text().filter(|text| !text.is_empty() && print(DateTime::default(), text).is_some());
    let pattern =
        pattern.ok_or("the format must be a constant string with only %Y, %m, %d, %H, %i, %s and %f")?.to_owned();
    let time = time.to_date_time()?;
    Ok(Term::string(Collation::CONSTANT, move |row| print(time(row)?, &pattern).map(String::into_bytes)))
}

fn print(time: DateTime, pattern: &str) -> Option<String> {
    let mut parts = pattern.split('%');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (letter, rest) = part.split_at_checked(1)?;
        let (number, width) = match letter {
            "f" => (time.micros, 6),
            "Y" => (time.year.into(), 4),
            "m" => (time.month.into(), 2),
            "d" => (time.day.into(), 2),
            "H" => (time.hour.into(), 2),
            "i" => (time.minute.into(), 2),
            "s" | "S" => (time.second.into(), 2),
            _ => return None,
        };
        text.push_str(&format!("{number:0width$}{rest}"));
    }
    Some(text)
}
