//! Lets the checklist of a rollback judge only what has changed since the cutover.
//!
//! While the application still runs on the source, the cutover compares the servers as a rollback
//! would, and stores the findings. These known findings cannot be a reason to refuse a rollback, or
//! to change the former source, because the application has worked there in spite of them.
//!
//! One filter does this for all findings, because with an exception for rollbacks in each check,
//! every new check would need one. A recorded finding that would block still appears as a warning:
//! the application may, for example, have begun to use an account that only the target had.

use std::collections::BTreeSet;

use dm_cutover_machine::checklist::{Finding, Item, Severity};

use super::{Accounts, Adoption, Objects, PlanInputs, Purpose, Recorded, schema, settings};
use crate::{Inventory, Migration, Result};

/// The code of the warning that the product changes, as from MariaDB to MySQL. It is never
/// discounted, because its advice to restart the application holds in both directions.
const OTHER_PRODUCT: u32 = 61721;

/// One line for each finding of `back`, the migration with the sides swapped. It evaluates Schema,
/// Accounts and Settings, which only compare two servers. The other items plan changes.
///
/// # Errors
/// A server does not answer.
pub async fn list_known(back: &Migration) -> Result<String> {
    let inventory = &Box::pin(Inventory::read(back)).await?;
    let (objects, schema) = tokio::try_join!(
        Box::pin(Objects::read(back, inventory, Purpose::Cutover, Adoption::Refuse)),
        Box::pin(schema::review(back, inventory))
    )?;

    let plan_inputs = PlanInputs { own_locks: &[], adopts: false, verified: &BTreeSet::new() };
    let usage = &Recorded::default();
    let (accounts, settings) = tokio::try_join!(
        Box::pin(Accounts::read(back, inventory, &objects, plan_inputs)),
        Box::pin(settings::review(back, inventory, &objects.in_sources, schema.collations, usage))
    )?;

    let findings = [schema.item.findings, accounts.item().findings, settings.findings].concat();
    Ok(findings.iter().filter_map(identity).collect::<Vec<_>>().join("\n"))
}

/// Removes the warnings that are in `known`, a result of [`list_known`]. A known finding that would
/// block becomes a warning, because the application may have come to rely on the difference.
pub fn discount_known(items: &mut [Item], known: &str) {
    let known: BTreeSet<&str> = known.lines().collect();
    let is_known =
        |finding: &Finding| identity(finding).is_some_and(|line| known.contains(line.as_str()));

    for item in items {
        item.findings.retain(|finding| finding.severity == Severity::Blocks || !is_known(finding));

        for finding in item.findings.iter_mut().filter(|finding| is_known(finding)) {
            *finding = Finding {
                severity: Severity::Warning,
                fix: "The servers differed in this way before the cutover. Change nothing, unless \
                      the application has come to rely on it."
                    .to_owned(),
                command: String::new(),
                id: None,
                ..finding.clone()
            };
        }
    }
}

/// The line by which a finding is recognized later. `None` for a finding that is reported even if
/// the cutover had it, too.
fn identity(finding: &Finding) -> Option<String> {
    match finding.severity {
        Severity::Blocks => finding.id.as_ref().map(ToString::to_string),
        Severity::Warning if finding.code != OTHER_PRODUCT => {
            Some(finding.text.replace(char::is_control, " "))
        }
        Severity::Warning | Severity::NotChecked | Severity::Pending | Severity::Fatal => None,
    }
}
