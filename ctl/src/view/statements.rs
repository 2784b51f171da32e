//! The report of `check-statements`, which tries the application's statements in the target: each
//! cause with one example and its fix. The verdict comes last.
//!
//! A group has the statements with a common cause. It is either a finding or a coverage gap.

pub(crate) mod mirror;

use console::truncate_str;
use dm_model::human;
use dm_proto::{
    pb::{StatementCheck, StatementGroup},
    statements::StatementCheckState,
};

use super::{
    cutover::Page,
    layout::{bad, good, notable, page},
};

/// The column of the text after a label.
const INDENT: usize = 11;
/// Of a longer statement, the middle is left out: the beginning says what it is, and the end has
/// its conditions.
const HEAD_CHARS: usize = 100;
const TAIL_CHARS: usize = 260;

pub(crate) fn render(layout: &Page, check: &StatementCheck) -> String {
    let groups = check.findings.iter().chain(&check.gaps).map(|it| group(layout, it));
    page(groups.chain([verdict(layout, check.state(), &check.summary)]))
}

fn verdict(layout: &Page, state: Option<StatementCheckState>, summary: &str) -> String {
    let colour = match state {
        Some(StatementCheckState::Ok) => good,
        Some(StatementCheckState::Findings) => bad,
        _ => notable,
    };
    colour(layout.prose(0, summary))
}

fn group(layout: &Page, group: &StatementGroup) -> String {
    let colour =
        if ["full scan", "restart", "slower", "not checked"].contains(&group.effect.as_str()) {
            notable
        } else {
            bad
        };

    let title = layout.prose(2, &format!("{}: {}", group.effect, group.msg));
    let count = group.count.unwrap_or_default();
    let calls = match count.kinds {
        _ if count.calls == 0 => String::new(),
        0 | 1 => human::count(count.calls),
        n_kinds => {
            format!("{}, of {}", human::count(count.calls), human::plural(n_kinds, "digest"))
        }
    };

    let first = group.statements.first().cloned().unwrap_or_default();
    let example = shortened(if first.example.is_empty() { &first.text } else { &first.example });
    let observation = truncate_str(&first.observation, HEAD_CHARS + TAIL_CHARS, "…");
    let fields =
        [("Calls", &*calls), ("Example", &example), ("Result", &observation), ("Fix", &group.fix)];

    let fields = fields.iter().filter(|(_, text)| !text.is_empty());
    let mut lines = vec![title.replacen(&group.effect, &colour(&group.effect), 1)];
    lines.extend(fields.map(|(label, text)| {
        format!("{:INDENT$}{}", format!("  {label}"), layout.prose(INDENT, text))
    }));
    lines.extend(layout.commands(INDENT + 2, &group.command));

    lines.join("\n")
}

fn shortened(sql: &str) -> String {
    abridged(sql, HEAD_CHARS, TAIL_CHARS)
}

/// `sql` on one line. If it is longer than the head and the tail together, `…` replaces the middle.
fn abridged(sql: &str, n_head_chars: usize, n_tail_chars: usize) -> String {
    let characters: Vec<char> =
        sql.lines().map(str::trim).collect::<Vec<_>>().join(" ").chars().collect();
    match characters.len().checked_sub(n_tail_chars).filter(|tail| *tail > n_head_chars) {
        Some(tail) => characters[..n_head_chars]
            .iter()
            .chain(&[' ', '…', ' '])
            .chain(&characters[tail..])
            .collect(),
        None => characters.into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::StatementKind;

    use super::*;

    #[test]
    fn a_long_example_keeps_its_condition_and_cannot_control_the_terminal() {
        let example = format!("SELECT {}1\n\tFROM t WHERE a='\x1b[32m\x1b[2J'", "é, ".repeat(5000));
        let statements =
            vec![StatementKind { example, observation: "\rok".into(), ..Default::default() }];
        let findings =
            vec![StatementGroup { effect: "refused".into(), statements, ..Default::default() }];

        let text = render(
            &Page::new("dmctl".into(), "t"),
            &StatementCheck { findings, ..Default::default() },
        );
        assert!(
            text.len() < 1000
                && text.contains("SELECT é")
                && text.contains(r"a='\u{1b}[32m\u{1b}[2J'"),
            "{text}"
        );
        assert!(!text.contains('\r'), "{text}");
    }
}
