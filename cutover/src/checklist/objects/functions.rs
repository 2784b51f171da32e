//! Creates functions, and the views that call them, in a MariaDB where DM's account has no EXECUTE (ADR 98).
//!
//! CREATE VIEW needs EXECUTE on the functions that the view calls, and may run them. The creator of a function receives
//! that privilege automatically. So DM creates the functions as stubs, then the views, and then it replaces each stub
//! and revokes its own privilege. Otherwise whoever may replace the function later could run code with DM's account.

use std::collections::BTreeSet;

use dm_cutover_machine::plan::{Program, Role};
use dm_cutover_rules::{
    definition::Definition,
    object::{Creation, Kind, Object},
};
use dm_model::{Product, TableName};
use dm_mysql::inspector::Inspector;

use super::{current_user, program};
use crate::{Migration, Result};

const RUNS_AS_DM: &str = "it has SQL SECURITY INVOKER, so MariaDB could run it with the privileges of DM's user; \
    revoke EXECUTE from that user, or set accept-invoker-functions for the target";

/// The missing functions on which DM's account must not keep EXECUTE. There are none unless the target is a MariaDB.
#[derive(Default)]
pub(super) struct Functions {
    uncallable: BTreeSet<TableName>,
    /// DM's account in the target, quoted.
    account: String,
}

impl Functions {
    /// Also gives a refusal to each of the `missing` objects that DM cannot create, or not safely. `existing` are the
    /// target's objects.
    pub(super) async fn read(
        migration: &Migration,
        target: &mut Inspector,
        existing: &[Object],
        missing: &mut [Creation],
    ) -> Result<Self> {
        if target.facts().product() != Product::MariaDb || missing.is_empty() {
            return Ok(Self::default());
        }
        let grants = target.grants().await?;
        let is_uncallable = |kind: Kind, name: &TableName| kind == Kind::Function && !grants.can_call_in(&name.schema);
        let uncallable: BTreeSet<TableName> = missing
            .iter()
            .filter(|new| is_uncallable(new.object.kind, &new.name))
            .map(|new| new.name.clone())
            .collect();
        // DM receives EXECUTE only on a function that it creates, and never replaces one that the target has.
        let mut out_of_reach: BTreeSet<TableName> =
            existing.iter().filter(|old| is_uncallable(old.kind, &old.name)).map(|old| old.name.clone()).collect();
        if !target.is_on("automatic_sp_privileges").await? {
            out_of_reach.extend(uncallable.iter().cloned());
        }
        for creation in missing {
            let reason = match creation.object.kind {
                Kind::View => out_of_reach.iter().find(|function| creation.needs(function)).map(|function| {
                    format!("it calls {function}, and DM's user, who has no EXECUTE, cannot create a stub for that")
                }),
                Kind::Function if !uncallable.contains(&creation.name) && creation.original.runs_as_invoker() => {
                    (!migration.target.accept_invoker_functions).then(|| RUNS_AS_DM.to_owned())
                }
                Kind::Function | Kind::Procedure | Kind::Trigger | Kind::Event => None,
            };
            creation.refusal = creation.refusal.take().or(reason);
        }
        Ok(Self { uncallable, account: current_user(target).await? })
    }

    /// The programs that create the `passive` objects, which are views and routines in the order of their dependencies.
    pub(super) fn programs(&self, passive: &[&Creation]) -> Vec<Program> {
        let has_views = passive.iter().any(|creation| creation.object.kind == Kind::View);
        let (mut programs, mut after_views) = (Vec::new(), Vec::new());
        for &creation in passive {
            let whole = program(Role::Passive, creation);
            if creation.object.kind != Kind::Function || !self.uncallable.contains(&creation.name) {
                programs.push(whole);
                continue;
            }
            let revocation = Program { create: self.revocation(&creation.name), ..whole.clone() };
            if has_views {
                let defined = |definition: Definition| Program {
                    create: definition.statements(&creation.name.schema),
                    ..whole.clone()
                };
                programs.push(defined(creation.definition.to_stub()));
                after_views.extend([defined(creation.definition.to_replacement()), revocation]);
            } else {
                programs.extend([whole, revocation]);
            }
        }
        programs.extend(after_views);
        programs
    }

    /// The automatic grant is not in the binlog, so a REVOKE alone would stop the target's replicas. Error 1370 means
    /// that the account has no EXECUTE on the function, as after a first attempt.
    fn revocation(&self, function: &TableName) -> Vec<String> {
        let account = &self.account;
        vec![
            "SET sql_mode = 'NO_AUTO_CREATE_USER'".to_owned(),
            format!(
                "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR 1370 BEGIN END; \
                 GRANT EXECUTE ON FUNCTION {function} TO {account}; \
                 REVOKE EXECUTE ON FUNCTION {function} FROM {account}; END"
            ),
        ]
    }
}
