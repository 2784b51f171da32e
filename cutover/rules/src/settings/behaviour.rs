//! Behaviour that no comparison of variables shows. A behaviour test is a condition without tables
//! that both servers evaluate. It matters if it holds in the source, and is false or fails in the
//! target.

use std::collections::BTreeSet;

use dm_ddl::lexer::TokenKind;

use super::{ApplicationSql, SettingDifference, Settings, Use, application::Text};

/// The [`SettingDifference::variable`] of a target that lacks named time zones.
pub const TIME_ZONE_TABLES: &str = "time zone tables";
/// They stand for the zones that the application computes, or names in unknown statements.
const COMMON_ZONES: [&str; 3] = ["America/New_York", "Europe/Berlin", "UTC"];
/// Each costs a round trip.
const MAX_ZONES: usize = 20;

/// A behaviour in which servers with default settings differ, so that only its use is reported.
struct BehaviourTest {
    condition: &'static str,
    is_used_by: fn(&Text<'_>) -> bool,
    text: &'static str,
    assignment: Option<&'static str>,
}

const BEHAVIOUR_TESTS: [BehaviourTest; 4] = [
    BehaviourTest {
        condition: "@@global.max_recursive_iterations > 1000",
        is_used_by: |text| text.has("with recursive"),
        text: "recursive queries may be limited to 1,000 iterations",
        assignment: None,
    },
    BehaviourTest {
        condition: "@@global.local_infile",
        is_used_by: |text| text.has("local infile"),
        text: "LOAD DATA LOCAL is disabled",
        assignment: Some("local_infile = ON"),
    },
    BehaviourTest {
        condition: "'a' REGEXP '[[:<:]]a'",
        is_used_by: |text| contains(text, "[[:<:]]") || contains(text, "[[:>:]]"),
        text: r"a regular expression needs \b instead of [[:<:]] and [[:>:]]",
        assignment: None,
    },
    BehaviourTest {
        condition: r"REGEXP_REPLACE('a', '(a)', '\\1') = 'a'",
        is_used_by: |text| text.has("regexp_replace (") && contains(text, r"\\1"),
        text: r"REGEXP_REPLACE needs $1 instead of \1",
        assignment: None,
    },
];

impl ApplicationSql<'_> {
    /// The conditions for [`Settings::true_conditions`]. They need backslash escapes.
    pub fn test_conditions(&self) -> Vec<String> {
        let used = BEHAVIOUR_TESTS.iter().filter(|test| self.texts.iter().any(test.is_used_by));
        let of_zones = self.zones().into_iter().map(|zone| knows(&zone));
        used.map(|test| test.condition.to_owned()).chain(of_zones).collect()
    }

    fn zones(&self) -> BTreeSet<String> {
        let named: BTreeSet<_> = self.texts.iter().flat_map(zones).flatten().collect();
        named.into_iter().take(MAX_ZONES).chain(COMMON_ZONES.map(str::to_owned)).collect()
    }
}

impl Settings {
    pub(super) fn failed_tests(
        &self,
        target: &Self,
        sql: &ApplicationSql<'_>,
    ) -> Vec<SettingDifference> {
        let is_lost = |condition: &str| {
            self.true_conditions.contains(condition) && !target.true_conditions.contains(condition)
        };

        let mut found = Vec::new();
        for test in BEHAVIOUR_TESTS.iter().filter(|test| is_lost(test.condition)) {
            if let Some(used @ Use::By(_)) = sql.find(test.is_used_by) {
                let assignment = test.assignment.map(str::to_owned);
                let difference = SettingDifference::new(test.condition, test.text, assignment);
                found.push(SettingDifference { used, ..difference });
            }
        }

        let mut lost = sql.zones();
        lost.retain(|zone| is_lost(&knows(zone)));
        let may_be_lost = |zone: Option<String>| zone.is_none_or(|zone| lost.contains(&zone));
        if !lost.is_empty()
            && let Some(used) = sql.find(|text| zones(text).into_iter().any(may_be_lost))
        {
            let text = "named time zones are missing, so CONVERT_TZ returns NULL";
            found.push(SettingDifference {
                used,
                ..SettingDifference::new(TIME_ZONE_TABLES, text, None)
            });
        }

        found
    }
}

/// The condition that the server knows the named time zone.
fn knows(zone: &str) -> String {
    format!("CONVERT_TZ('2020-01-01', '+00:00', '{zone}') IS NOT NULL")
}

/// The zones in calls of CONVERT_TZ and in `SET time_zone`, without offsets. A name is safe within
/// quotes. `None` stands for a computed zone.
fn zones(text: &Text<'_>) -> Vec<Option<String>> {
    let tokens = &text.tokens;
    let calls = text.after("convert_tz (").map(|idx| tokens.list(idx..tokens.len()));
    let assigned = ["set time_zone =", "session time_zone =", "@ time_zone ="]
        .into_iter()
        .flat_map(|phrase| text.after(phrase))
        .filter(|idx| tokens.kind(*idx) == Some(TokenKind::Text));

    // Every server knows the zone that its own `@@time_zone` names.
    let arguments = calls.flat_map(|arguments| arguments.into_iter().skip(1)).filter(|argument| {
        let is_variable = text.is(argument.start, "@") && text.is(argument.start + 1, "@");
        !(is_variable && text.is(argument.end.saturating_sub(1), "time_zone"))
    });

    // A literal ends its argument, and may follow a charset introducer.
    let last_tokens = arguments.map(|argument| argument.end.saturating_sub(1)).chain(assigned);
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/_+-".contains(letter);

    let mut zones = Vec::new();
    for idx in last_tokens {
        let name = tokens.unquoted(idx);
        if tokens.kind(idx) != Some(TokenKind::Text) {
            zones.push(None);
        } else if name.chars().all(is_plain) {
            zones.push(Some(name));
        }
    }

    zones
}

fn contains(text: &Text<'_>, part: &str) -> bool {
    text.tokens.slice(0..text.tokens.len()).contains(part)
}
