//! The report of `mirror`, in which the proxies also try the application's statements in the
//! target. It has the digests, ranked by the time that the target adds to their calls; the
//! execution plans of the worst; the findings; and the coverage gaps. The verdict comes last.

use dm_model::human;
use dm_proto::pb::{MirrorReport, MirroredDigest, MirroredSide};

use super::{INDENT, abridged, group, shortened, verdict};
use crate::view::{
    cutover::Page,
    layout::{bad, bold, notable, one_line, page, table},
};

/// How much of a statement a row of the table has.
const HEAD_CHARS: usize = 12;
const TAIL_CHARS: usize = 36;
const MAX_PLANS: usize = 3;

pub(crate) fn render(layout: &Page, report: &MirrorReport) -> String {
    let shown = report.notable_digests();
    let header =
        ["#", "ADDED", "CALLS", "ERRORS", "SOURCE P50/P99", "TARGET P50/P99", "", "DIGEST"];
    let mut ranking = table(header, shown.iter().map(|(rank, digest)| row(*rank, digest)));
    if let n_more @ 1.. = report.digests.len() - shown.len() {
        ranking +=
            &format!("\n… and {}; --output json has all.", human::plural(n_more, "more digest"));
    }

    let plans = report
        .worst_digests()
        .into_iter()
        .take(MAX_PLANS)
        .map(|(rank, digest)| plans(layout, rank, digest));
    let groups = report.findings.iter().chain(&report.gaps).map(|finding| group(layout, finding));

    page([ranking].into_iter().chain(plans).chain(groups).chain([verdict(
        layout,
        report.state(),
        &report.summary,
    )]))
}

fn row(rank: usize, digest: &MirroredDigest) -> [String; 8] {
    let latency = |side: &Option<MirroredSide>| match side {
        Some(side) => {
            format!("{} / {}", human::micros(side.p50_micros), human::micros(side.p99_micros))
        }
        None => human::UNKNOWN.to_owned(),
    };

    [
        rank.to_string(),
        if digest.target.is_some() {
            human::added_micros(digest.added_micros)
        } else {
            human::UNKNOWN.to_owned()
        },
        human::count(digest.calls),
        if digest.errors > 0 { bad(human::count(digest.errors)) } else { "0".to_owned() },
        latency(&digest.source),
        latency(&digest.target),
        if digest.slower { notable("slower") } else { String::new() },
        one_line(abridged(&digest.text, HEAD_CHARS, TAIL_CHARS)),
    ]
}

/// Plans are not wrapped, because their columns are aligned.
fn plans(layout: &Page, rank: usize, digest: &MirroredDigest) -> String {
    let mut lines = vec![format!(
        "{} {}",
        bold(&format!("Plans of #{rank}:")),
        layout.prose(2, &shortened(&digest.text))
    )];

    for (label, side) in [("  Source", &digest.source), ("  Target", &digest.target)] {
        let plan = side
            .as_ref()
            .map(|side| side.plan.as_str())
            .filter(|plan| !plan.is_empty())
            .unwrap_or(human::UNKNOWN);
        for (line_idx, line) in plan.lines().enumerate() {
            lines.push(format!(
                "{:INDENT$}{}",
                if line_idx == 0 { label } else { "" },
                one_line(line.replace('\t', "  "))
            ));
        }
    }

    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slower_digest_is_listed_and_the_worst_have_both_plans() {
        let side = |plan: &str| {
            Some(MirroredSide { p50_micros: 250, plan: plan.into(), ..Default::default() })
        };
        let digest = |idx: i64| MirroredDigest {
            text: format!("SELECT c{idx} FROM \x1b[2Jt"),
            slower: idx >= 30,
            added_micros: 9_000 - idx,
            source: side("type=ref"),
            target: side("type=ALL\nrows=9"),
            ..Default::default()
        };

        let report = MirrorReport { digests: (0..40).map(digest).collect(), ..Default::default() };
        let text = render(&Page::new("dmctl".into(), "t"), &report);
        assert_eq!(text.matches("slower").count(), 10, "{text}");

        assert!(
            text.contains("20 more digests")
                && text.contains("Plans of #31:")
                && !text.contains("\x1b[2J"),
            "{text}"
        );
        assert_eq!(
            text.matches("  Source   type=ref\n  Target   type=ALL\n           rows=9").count(),
            MAX_PLANS
        );
    }
}
