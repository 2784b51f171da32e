//! The normal form of JSON: keys are sorted, and each number has one spelling. No digit is rounded
//! away.

use serde_json::Value;

/// `None`: the text is no JSON, or it is nested too deeply.
pub(crate) fn normalize(text: &[u8]) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    write(&serde_json::from_slice(text).ok()?, &mut out)?;
    Some(out)
}

fn write(value: &Value, out: &mut String) -> Option<()> {
    match value {
        Value::Null | Value::Bool(_) | Value::String(_) => out.push_str(&value.to_string()),
        Value::Number(text) => out.push_str(&number(text.as_str())?),
        Value::Array(items) => {
            out.push('[');
            for item in items {
                write(item, out)?;
                out.push(',');
            }
            out.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|(key, _)| *key);
            out.push('{');

            for (key, member) in members {
                out.push_str(&format!("{key:?}:"));
                write(member, out)?;
                out.push(',');
            }

            out.push('}');
        }
    }

    Some(())
}

/// The significant digits and an exponent: `1.50` becomes `15e-1`.
fn number(text: &str) -> Option<String> {
    let (sign, text) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let significant = digits.trim_end_matches('0');
    let exponent =
        i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - significant.len() as i64;

    Some(match significant.trim_start_matches('0') {
        "" => "0".to_owned(),
        significant => format!("{sign}{significant}e{exponent}"),
    })
}
