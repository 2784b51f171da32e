//! Compares two values. Their types decide how: as dates, as strings, as exact numbers, or else as floating-point numbers.

use std::{cmp::Ordering, sync::Arc};

use crate::{
    decimal::Decimal,
    error::Checked,
    term::{Getter, SqlValue, Term, Type},
};

/// `holds` selects the orderings for which the result is true.
pub(crate) fn compare(a: &Term, b: &Term, holds: fn(Ordering) -> bool) -> Checked<Getter<bool>> {
    let has = |of_type| a.of_type == of_type || b.of_type == of_type;
    if has(Type::Null) {
        return Ok(Arc::new(|_| None));
    }
    if has(Type::DateTime) {
        return Ok(both(a.to_date_time()?, b.to_date_time()?, holds));
    }
    if has(Type::Time) {
        return Ok(both(a.to_time()?, b.to_time()?, holds));
    }
    if a.of_type.is_string() && b.of_type.is_string() {
        let collation = a.collation().with(b.collation())?.known()?;
        // Only `<`, `<=`, `>` and `>=` need an order.
        if holds(Ordering::Less) != holds(Ordering::Greater) && !collation.has_order() {
            return Err("the order of strings is not known for this collation; `BINARY column` compares their bytes");
        }
        let (a, b) = (a.to_text()?, b.to_text()?);
        return Ok(Arc::new(move |row| Some(holds(collation.compare(&a(row)?, &b(row)?, row.fold)))));
    }
    if (has(Type::Bits) || has(Type::Year)) && (a.of_type.is_string() || b.of_type.is_string()) {
        return Err("bits, ZEROFILL and YEAR can only be compared with a number");
    }
    let is_short =
        |term: &Term| matches!(&term.constant, Some(SqlValue::Exact(year)) if !year.is_zero() && year.to_f64() < 100.0);
    if has(Type::Year) && (is_short(a) || is_short(b)) {
        return Err("write the year with four digits");
    }
    if let (Ok(a), Ok(b)) = (exact(a), exact(b)) {
        return Ok(Arc::new(move |row| Some(holds(a(row)?.compare(&b(row)?)))));
    }
    Ok(both(a.to_double()?, b.to_double()?, holds))
}

/// Servers lose no digit of a number in quotes when they compare it with an exact column.
fn exact(term: &Term) -> Checked<Getter<Decimal>> {
    match term.constant_text().and_then(Decimal::parse) {
        Some(number) => Ok(Arc::new(move |_| Some(number.clone()))),
        None => term.to_exact(),
    }
}

fn both<T: PartialOrd + 'static>(a: Getter<T>, b: Getter<T>, holds: fn(Ordering) -> bool) -> Getter<bool> {
    Arc::new(move |row| a(row)?.partial_cmp(&b(row)?).map(holds))
}
