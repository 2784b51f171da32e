//! Compares every variable that both servers have. One that has no rule and is not known to be
//! harmless is reported by its name.
//!
//! A fixed list of variables would miss those that it lacks, and would block a cutover for
//! differences that nothing uses. So the known difference of a feature blocks only if a definition
//! or a recorded statement uses that feature. The values of unknown variables are not shown,
//! because some contain passwords.
//!
//! A variable that has its default value is compared too, because defaults differ between products.
//! TiDB cannot be asked which values it supports, because it accepts and shows values that it
//! ignores (TiDB manual, "System Variables", `tidb_enable_noop_variables`).

use dm_model::{Product, quoting::definition_literal};

use super::{SettingDifference, Settings, Usage, Use};

/// Parts of the names of variables whose differences are not reported.
const HARMLESS: &str = include_str!("harmless.txt");

/// Which values of the target are as good as the source's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Demand {
    Equal,
    /// As `Equal`, but only a restart or a rebuild of the indexes changes it.
    Static,
    AtLeast,
    /// As `AtLeast`, but 0 means no limit.
    AtLeastOrZero,
}

/// The demand on a variable, and the token sequences by which SQL shows that it depends on the
/// variable. Without sequences, any statement may depend on it.
fn rule(name: &str) -> Option<(Demand, &'static [&'static str])> {
    Some(match name {
        "transaction_isolation"
        | "tx_isolation"
        | "autocommit"
        | "auto_increment_increment"
        | "auto_increment_offset"
        | "foreign_key_checks"
        | "sql_auto_is_null"
        | "sql_safe_updates" => (Demand::Equal, &[]),
        "max_allowed_packet" | "wait_timeout" | "innodb_lock_wait_timeout" | "sql_select_limit" => {
            (Demand::AtLeast, &[])
        }
        "max_execution_time" | "max_statement_time" => (Demand::AtLeastOrZero, &[]),
        "block_encryption_mode" => (Demand::Equal, &["aes_encrypt (", "aes_decrypt ("]),
        "default_week_format" => (Demand::Equal, &["week (", "week from"]),
        "div_precision_increment" => (Demand::Equal, &["/", "avg ("]),
        "lc_time_names" => {
            (Demand::Equal, &["date_format (", "from_unixtime (", "dayname (", "monthname ("])
        }
        "group_concat_max_len" => {
            (Demand::AtLeast, &["group_concat (", "json_arrayagg (", "json_objectagg ("])
        }
        "max_sp_recursion_depth" => (Demand::AtLeast, &["call"]),
        _ if has_any(name, "stopword token_size word_len") => (Demand::Static, &["fulltext"]),
        _ => return None,
    })
}

/// What the application would see if a variable that has a [`rule`] differs.
pub(super) fn consequence(name: &str) -> Option<&'static str> {
    let (demand, _) = rule(name)?;
    Some(match name {
        "transaction_isolation" | "tx_isolation" | "autocommit" => {
            "transactions would see and lock other rows"
        }
        "auto_increment_increment" | "auto_increment_offset" => "new rows would get other IDs",
        "group_concat_max_len" | "sql_select_limit" => "long results would be cut off",
        _ => match demand {
            Demand::Equal => "statements may fail, or give other results",
            Demand::Static => "full-text searches would find other rows",
            Demand::AtLeast | Demand::AtLeastOrZero => "what exceeds the lower limit would fail",
        },
    })
}

/// Whether TiDB would show this value without acting by it, so that asking TiDB proves nothing.
fn is_ignored_by_tidb(name: &str, value: &str) -> bool {
    match name {
        "transaction_isolation" => !matches!(value, "REPEATABLE-READ" | "READ-COMMITTED"),
        "lc_time_names" => value != "en_US",
        "sql_auto_is_null" | "sql_safe_updates" => value != "OFF",
        _ => false,
    }
}

impl Settings {
    /// The names of the variables that differ in `target`, and whose effect DM does not know.
    pub fn unknown_differences<'a>(&self, target: &'a Self) -> Vec<&'a str> {
        let mut names = Vec::new();
        for (name, other) in &target.variables {
            let Some(own) = self.variables.get(name) else { continue };
            let is_limit = has_any(name, "max limit timeout");
            let demand = if is_limit { Demand::AtLeastOrZero } else { Demand::Equal };

            if !demand.is_met(own, other) && rule(name).is_none() && !is_harmless(name) {
                names.push(name.as_str());
            }
        }

        names
    }

    /// The difference in a variable of `target` that has a rule.
    pub(super) fn variable(
        &self,
        target: &Self,
        name: &str,
        usage: &Usage,
    ) -> Option<SettingDifference> {
        let (demand, phrases) = rule(name)?;
        let own = self.value(name)?;
        let other = target.value(name)?;
        let is_tidb = target.product == Product::TiDb;

        let is_alias =
            name == "tx_isolation" && target.variables.contains_key("transaction_isolation");
        // Merged sources may use `auto_increment_*` to keep their keys apart. In a rollback
        // (`is_return`), the application has run within the target's limits before.
        let is_tolerated = (usage.is_merged && name.starts_with("auto_increment"))
            || (usage.is_return && matches!(demand, Demand::AtLeast | Demand::AtLeastOrZero));
        // TiDB shows the variables of features that it lacks, which the other items report.
        let is_lacking = is_tidb && (demand == Demand::Static || name == "max_sp_recursion_depth");
        let is_ignored = is_tidb && is_ignored_by_tidb(name, own);
        if is_alias || is_tolerated || is_lacking || (!is_ignored && demand.is_met(own, other)) {
            return None;
        }

        let text = if is_ignored {
            format!("`{name}` = {own} has no effect, even where TiDB accepts it")
        } else {
            format!("`{name}` is {other} instead of {own}")
        };
        let literal =
            if own.parse::<f64>().is_ok() { own.to_owned() } else { definition_literal(own) };
        let assignment =
            (!is_ignored && demand != Demand::Static).then(|| format!("{name} = {literal}"));
        let used = if phrases.is_empty() {
            Use::Always
        } else {
            usage.sql.find(|text| phrases.iter().any(|phrase| text.has(phrase)))?
        };

        Some(SettingDifference { used, ..SettingDifference::new(name, text, assignment) })
    }
}

impl Demand {
    fn is_met(self, own: &str, other: &str) -> bool {
        // TiDB shows some switches as numbers, and an unused variable as empty.
        let number = |value: &str| match value {
            "ON" => Some(1.0),
            "OFF" | "" => Some(0.0),
            value => value.parse::<f64>().ok(),
        };
        let Some((own, other)) = number(own).zip(number(other)) else {
            return own.eq_ignore_ascii_case(other);
        };

        match self {
            Self::Equal | Self::Static => own.total_cmp(&other).is_eq(),
            Self::AtLeast => other >= own,
            Self::AtLeastOrZero => other <= 0.0 || (own > 0.0 && other >= own),
        }
    }
}

fn is_harmless(name: &str) -> bool {
    // These make statements fail, although a part of their names is listed.
    !has_any(name, "strict deadlock_detect on_timeout row_format transaction_read_only")
        && HARMLESS.lines().any(|line| !line.starts_with('#') && has_any(name, line))
}

/// Whether `name` contains one of `runs`, which are separated by spaces, as whole words.
fn has_any(name: &str, runs: &str) -> bool {
    let name = format!("_{name}_");
    runs.split_whitespace().any(|run| name.contains(&format!("_{run}_")))
}
