//! Quoting for the `dmctl` commands that errors and `query-status` suggest.
//!
//! An operator pastes them into a shell, and they contain table names and SQL that the source
//! chose.

/// `text` as one word of a POSIX shell, which expands nothing in it. Plain names such as
/// `shop.orders` stay unquoted.
pub fn shell_word(text: &str) -> String {
    // A message must be printable for every name, even for one that no shell can pass on.
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.quote(text).expect("invariant: shlex only refuses NUL, which is allowed").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_name_cannot_run_a_shell_command() {
        assert_eq!(shell_word("shop_1.orders"), "shop_1.orders");
        assert_eq!(shell_word("shop.t; $(id)"), "'shop.t; $(id)'");
        assert_eq!(shell_word("'`id`"), r#""'"'`id`'"#);
        assert_eq!(shell_word("bin.000007:812"), "bin.000007:812");
        assert_eq!(shell_word(""), "''");
    }
}
