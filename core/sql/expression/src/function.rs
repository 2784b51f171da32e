//! All operators and functions, by name. Each checks the types of its arguments and gives the term that computes it.
//!
//! Functions whose result depends on the clock or on chance are missing on purpose: a row must get the same verdict in every run.

mod date;
mod logic;
mod number;
pub(crate) mod pattern;
mod string;

use std::cmp::Ordering;

use crate::{decimal::Decimal, error::Checked, term::Term};

type Compile = fn(&[Term]) -> Checked<Term>;

pub(crate) fn find(name: &str) -> Option<Compile> {
    let compile: Compile = match name {
        "OR" | "||" => logic::or,
        "AND" | "&&" => logic::and,
        "XOR" => logic::xor,
        "NOT" | "!" => logic::not,
        "IS NULL" | "IS UNKNOWN" | "ISNULL" => logic::is_null,
        "IS TRUE" => logic::is::<true>,
        "IS FALSE" => logic::is::<false>,
        "=" => |terms| logic::comparison(terms, Ordering::is_eq),
        "<>" | "!=" => |terms| logic::comparison(terms, Ordering::is_ne),
        "<" => |terms| logic::comparison(terms, Ordering::is_lt),
        "<=" => |terms| logic::comparison(terms, Ordering::is_le),
        ">" => |terms| logic::comparison(terms, Ordering::is_gt),
        ">=" => |terms| logic::comparison(terms, Ordering::is_ge),
        "<=>" => logic::null_safe_equal,
        "IN" => logic::is_in,
        "BETWEEN" => logic::between,
        "IF" => logic::choose,
        "IFNULL" | "COALESCE" => logic::coalesce,
        "LIKE" => pattern::like,
        name if pattern::REGEXP_NAMES.contains(&name) => pattern::regexp,
        "+" => |terms| match terms {
            [term] => Ok(term.clone()),
            _ if date::has_interval(terms) => date::shift(terms, 1),
            _ => number::arithmetic(terms, |a, b| Some(a.plus(b)), |a, b| a + b),
        },
        "-" => |terms| match terms {
            [_] => number::unary(terms, Decimal::negated, |a| -a),
            _ if date::has_interval(terms) => date::shift(terms, -1),
            _ => number::arithmetic(terms, |a, b| Some(a.plus(&b.negated())), |a, b| a - b),
        },
        "*" => |terms| number::arithmetic(terms, |a, b| Some(a.times(b)), |a, b| a * b),
        "%" | "MOD" => |terms| number::arithmetic(terms, Decimal::remainder, |a, b| a % b),
        "/" => number::divide,
        "DIV" => number::quotient,
        "&" => |terms| number::bits(terms, |a, b| a & b),
        "|" => |terms| number::bits(terms, |a, b| a | b),
        "^" => |terms| number::bits(terms, |a, b| a ^ b),
        "ABS" => |terms| number::unary(terms, Decimal::abs, f64::abs),
        "FLOOR" => |terms| number::unary(terms, Decimal::floor, f64::floor),
        "CEIL" | "CEILING" => |terms| number::unary(terms, |a| a.negated().floor().negated(), f64::ceil),
        "ROUND" => number::round,
        "SQRT" => number::sqrt,
        "BINARY" => string::binary,
        "CONCAT" => string::concat,
        "LENGTH" | "OCTET_LENGTH" => |terms| string::char_length(&[string::binary(terms)?]),
        "CHAR_LENGTH" | "CHARACTER_LENGTH" => string::char_length,
        "LOWER" | "LCASE" => |terms| string::change_case(terms, |c| c.to_lowercase().next()),
        "UPPER" | "UCASE" => {
            |terms| string::change_case(terms, |c| Some(c.to_uppercase()).filter(|all| all.len() == 1)?.next())
        }
        "LTRIM" => string::trim_start,
        "RTRIM" => string::trim_end,
        "TRIM" => |terms| string::trim_end(&[string::trim_start(terms)?]),
        "LEFT" => |terms| string::part(terms, |n, _| 0..n),
        "RIGHT" => |terms| string::part(terms, |n, length| length.saturating_sub(n)..length),
        "SUBSTRING" | "SUBSTR" | "MID" => string::substring,
        "INTERVAL" => date::interval,
        "DATE_ADD" | "ADDDATE" => |terms| date::shift(terms, 1),
        "DATE_SUB" | "SUBDATE" => |terms| date::shift(terms, -1),
        "DATE" => date::date,
        "DATEDIFF" => date::days_between,
        "DATE_FORMAT" => date::format,
        "YEAR" => |terms| date::field(terms, |time| Some(time.year.into())),
        "QUARTER" => |terms| date::field(terms, |time| Some(time.month.div_ceil(3).into())),
        "MONTH" => |terms| date::field(terms, |time| Some(time.month.into())),
        "DAY" | "DAYOFMONTH" => |terms| date::field(terms, |time| Some(time.day.into())),
        "HOUR" => |terms| date::field(terms, |time| Some(time.hour.into())),
        "MINUTE" => |terms| date::field(terms, |time| Some(time.minute.into())),
        "SECOND" => |terms| date::field(terms, |time| Some(time.second.into())),
        "DAYOFYEAR" => |terms| date::field(terms, |time| Some(time.to_calendar()?.day_of_year().into())),
        "DAYOFWEEK" => {
            |terms| date::field(terms, |time| Some(time.to_calendar()?.weekday().to_sunday_one_offset().into()))
        }
        "WEEKDAY" => {
            |terms| date::field(terms, |time| Some(time.to_calendar()?.weekday().to_monday_zero_offset().into()))
        }
        _ => return None,
    };
    Some(compile)
}
