//! Compiles the regular expressions of one task within one size limit.
//!
//! A few bytes of text (`\w{100}`) compile to megabytes, so a limit for each expression does not
//! bound a task. An expression that several rules or sources repeat is counted once, and they share
//! its compiled form.

use std::collections::{BTreeMap, BTreeSet};

use regex::{Regex, RegexBuilder};
use regex_automata::{meta, util::syntax};

use super::{CaseSensitivity, PatternError};

/// Enough for thousands of expressions like `^orders_\d+$`.
pub(super) const LIMIT_MIB: usize = 32;

/// The regular expressions that have been compiled for a task so far.
#[derive(Debug, Default)]
pub struct Regexes {
    size_bytes: usize,
    counted: BTreeSet<String>,
    /// By text, and by whether case is ignored.
    compiled: BTreeMap<(String, bool), Regex>,
}

impl Regexes {
    /// Compiles an unanchored regular expression.
    ///
    /// # Errors
    /// The text is not a regular expression, or the task's expressions exceed the limit with it.
    pub fn compile(&mut self, text: &str, case: CaseSensitivity) -> Result<Regex, PatternError> {
        let ignores_case = case == CaseSensitivity::Insensitive;
        let key = (text.to_owned(), ignores_case);
        if let Some(regex) = self.compiled.get(&key) {
            return Ok(regex.clone());
        }

        self.count(text)?;
        let built = RegexBuilder::new(text).case_insensitive(ignores_case).build();
        let regex =
            built.map_err(|source| PatternError::Regex { pattern: text.to_owned(), source })?;
        self.compiled.insert(key, regex.clone());
        Ok(regex)
    }

    /// Counts an expression that is compiled elsewhere. Its syntax is not checked.
    ///
    /// # Errors
    /// The task's expressions exceed the limit with it.
    pub fn count(&mut self, text: &str) -> Result<(), PatternError> {
        if self.counted.contains(text) {
            return Ok(());
        }

        // Always measured case-insensitively, so that `case-sensitive` of a source cannot
        // invalidate an accepted task.
        let size_bytes = match meta::Builder::new()
            .syntax(syntax::Config::new().case_insensitive(true))
            .build(text)
        {
            Ok(regex) => regex.memory_usage(),
            Err(error) if error.syntax_error().is_some() => 0,
            Err(_) => usize::MAX,
        };
        if self.size_bytes.saturating_add(size_bytes) > LIMIT_MIB << 20 {
            return Err(PatternError::TooLarge { pattern: text.to_owned() });
        }

        self.size_bytes += size_bytes;
        self.counted.insert(text.to_owned());

        Ok(())
    }
}
