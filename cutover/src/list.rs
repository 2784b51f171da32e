//! Lists of names in the text of a finding.

const N_SHOWN: usize = 5;

/// The first five of `items`, and the number of the rest. Empty if there are none.
pub fn listed<T: ToString>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    let mut items = items.into_iter();
    let shown = items.by_ref().take(N_SHOWN).map(|it| it.to_string()).collect::<Vec<_>>().join(separator);
    match items.count() {
        0 => shown,
        n_more => format!("{shown} and {n_more} more"),
    }
}
