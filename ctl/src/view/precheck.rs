//! The answer of `check-task`. As in DM, the findings are JSON inside its message; any other message is shown as it is.

use dm_proto::pb::CheckTaskResponse;
use serde_json::{Deserializer, Value};

use super::layout::{bad, good, list, notable, page, table};

pub(crate) fn render(response: &CheckTaskResponse) -> String {
    let verdict = |text: &str| if response.result { good(text) } else { bad(text) };
    let (_, detail) = response.msg.split_once("\tdetail: ").unwrap_or_default();
    let mut values = Deserializer::from_str(detail).into_iter::<Value>();
    let Some(Ok(report)) = values.next() else {
        return verdict(if response.msg.is_empty() { "All checks are switched off." } else { response.msg.trim() });
    };
    let (mut rows, mut instructions) = (Vec::new(), Vec::new());
    for check in report["results"].as_array().into_iter().flatten() {
        for finding in check["errors"].as_array().into_iter().flatten() {
            let severity = if finding["severity"] == "fail" { bad("fail") } else { notable("warn") };
            let texts = [&finding["short_error"], &finding["self"], &finding["other"], &check["extra"]];
            let name = check["name"].as_str().unwrap_or_default();
            rows.push([
                severity,
                name.to_owned(),
                texts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; "),
            ]);
            let instruction = finding["instruction"].as_str().or(check["instruction"].as_str());
            instructions.extend(instruction.map(|text| format!("{name}: {text}")));
        }
    }
    instructions.dedup();
    let summary = &report["summary"];
    // What a start would take over from DM stands before the report.
    let (from_dm, _) = response.msg.split_once(crate::precheck::HEADER).filter(|_| response.result).unwrap_or_default();
    page([
        from_dm.trim().to_owned(),
        table(["RESULT", "CHECK", "FINDING"], rows),
        list("What to do", instructions),
        detail[values.byte_offset()..].trim_start_matches(',').trim().to_owned(),
        verdict(&format!(
            "{} checks: {} failed, {} with warnings.",
            summary["total"], summary["failed"], summary["warning"]
        )),
    ])
}
