//! A date with a time of day as MySQL stores it: it may be zero, or a day that no calendar has.

use jiff::civil;

/// Ordered by its fields, as servers order it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct DateTime {
    pub year: u16,
    pub month: u8,
    pub day: u8,
    pub hour: u8,
    pub minute: u8,
    pub second: u8,
    pub micros: u32,
}

impl DateTime {
    /// Reads `2024-01-31` and `2024-01-31 23:59:59.5`. Servers disagree about other forms and about invalid dates.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if ["0000-00-00", "0000-00-00 00:00:00"].contains(&text) {
            return Some(Self::default());
        }
        const SHAPE: &str = "0000-00-00 00:00:00.000000";
        let shape = text.replace(|c: char| c.is_ascii_digit(), "0");
        let is_leap_second = text.get(17..19) == Some("60");
        Self::of_calendar(text.parse().ok().filter(|_| SHAPE.starts_with(&shape) && !is_leap_second)?)
    }

    pub(crate) fn of_calendar(time: civil::DateTime) -> Option<Self> {
        Some(Self {
            year: time.year().try_into().ok()?,
            month: time.month().unsigned_abs(),
            day: time.day().unsigned_abs(),
            hour: time.hour().unsigned_abs(),
            minute: time.minute().unsigned_abs(),
            second: time.second().unsigned_abs(),
            micros: time.subsec_nanosecond().unsigned_abs() / 1000,
        })
    }

    /// `None` if the month or the day is zero. February 30 counts as a day of March.
    pub(crate) fn to_calendar(self) -> Option<civil::DateTime> {
        let first = civil::Date::new(self.year.try_into().ok()?, self.month.try_into().ok()?, 1).ok()?;
        let date = first.checked_add(jiff::Span::new().days(i64::from(self.day.checked_sub(1)?))).ok()?;
        let [hour, minute, second] = [self.hour, self.minute, self.second].map(u8::cast_signed);
        let nanos = i32::try_from(self.micros).ok()?.checked_mul(1000)?;
        Some(date.to_datetime(civil::Time::new(hour, minute, second, nanos).ok()?))
    }

    pub(crate) fn date(self) -> Self {
        Self { year: self.year, month: self.month, day: self.day, ..Self::default() }
    }
}
