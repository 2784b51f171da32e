//! Suggests the name that a person probably meant.

/// The share of a name that must be right.
const MIN_SIMILARITY: f64 = 0.6;

/// A line to append to the error; empty if no known name is similar.
pub(crate) fn did_you_mean<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    // `status` means `query-status`, although half of its letters are missing.
    let bonus = |name: &str| {
        if name == typed || name.split('-').any(|word| word == typed) { 1.0 } else { 0.0 }
    };

    let rated = known
        .into_iter()
        .map(|name| (strsim::normalized_damerau_levenshtein(typed, name) + bonus(name), name));
    match rated.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, name)) if similarity >= MIN_SIMILARITY && name != typed => {
            format!("\nDid you mean `{name}`?")
        }
        Some(_) | None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let suggest = |typed| did_you_mean(typed, ["start-task", "stop-task", "query-status"]);
        assert_eq!(suggest("status"), "\nDid you mean `query-status`?");
        assert_eq!(suggest("sotp-task"), "\nDid you mean `stop-task`?");
        assert_eq!([suggest("backup"), suggest("stop-task"), suggest("")], ["", "", ""]);
    }
}
