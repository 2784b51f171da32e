//! Creates functions, and the views that call them, in a MariaDB where DM's account has no EXECUTE
//! (ADR 98).
//!
//! CREATE VIEW needs EXECUTE on the functions that the view calls, also through other views, and
//! may run them. Whoever executes CREATE FUNCTION receives that privilege automatically. So DM
//! creates the functions as stubs, then the views, and then it replaces each stub and revokes its
//! own privilege. Otherwise whoever may replace the function later could run code with DM's
//! account. A function that exists and runs as its definer needs no stub: CREATE FUNCTION IF NOT
//! EXISTS leaves it unchanged, but grants DM the privilege until DM revokes it. The tests are
//! `tests/cases/migrate/invoker_functions.rs` and `a_view_may_call_a_function_that_the_target_has`
//! in `tests/cases/cutover_checklist/updates.rs`.
//!
//! A stub has the signature of the function, and only returns NULL. A `Creation` is one object of a
//! source with its name and definition in the target; its `refusal` says why DM cannot create it
//! there.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan::{Program, Role};
use dm_cutover_rules::{
    definition::Definition,
    object::{
        Creation, Kind, Object,
        names::{Name, Namespace},
    },
    routes::Routes,
};
use dm_model::{Product, TableName, privilege::Missing};
use dm_mysql::inspector::Inspector;

use super::{current_user, program, update::Step, user::User};
use crate::{Migration, Result, checklist::definitions};

const RUNS_AS_DM: &str = "it has SQL SECURITY INVOKER, so MariaDB could run it with \
                          the privileges of DM's user; revoke EXECUTE from that user, \
                          or set accept-invoker-functions for the target";

/// How DM gets, and gives up, the privilege to call functions.
#[derive(Default)]
pub(super) struct Functions {
    is_mariadb: bool,
    /// The functions that the target has or will have.
    all: Vec<TableName>,
    /// Those that DM creates or replaces, and on which it must not keep EXECUTE.
    uncallable: BTreeSet<TableName>,
    /// Those of `uncallable` that are stubs while the views are created.
    stubbed: BTreeSet<TableName>,
    /// By view: the functions that it calls and that stay as they are. CREATE FUNCTION IF NOT
    /// EXISTS does not change them, but grants EXECUTE.
    borrowed: BTreeMap<TableName, Vec<Creation>>,
    /// DM's account in the target, quoted.
    account: String,
}

impl Functions {
    /// Plans the stubs. Also gives a refusal to each of the `wanted` objects that DM cannot create,
    /// or not safely, and adds those of the `current` functions that a stub must replace for a
    /// moment. `stored` are the target's objects, `wanted` those that DM will create or replace,
    /// and `current` those that it manages and that are up to date.
    pub(super) async fn read(
        migration: &Migration,
        target: &mut Inspector,
        stored: &[Object],
        current: &[Creation],
        wanted: &mut Vec<Creation>,
    ) -> Result<Self> {
        let is_mariadb = target.facts().product() == Product::MariaDb;
        let mut this = Self {
            is_mariadb,
            all: functions(wanted).chain(functions(current)).cloned().collect(),
            ..Self::default()
        };

        if !is_mariadb || wanted.is_empty() {
            return Ok(this);
        }

        let grants = target.grants().await?;
        let is_automatic = target.is_on("automatic_sp_privileges").await?;
        for idx in 0..wanted.len() {
            if wanted[idx].object.kind != Kind::View || wanted[idx].refusal.is_some() {
                continue;
            }

            let view = wanted[idx].clone();
            let called = called(target, &view, wanted, stored).await?;
            for name in called {
                let old = find_stored(stored, Kind::Function, &name);
                let new = find(wanted, Kind::Function, &name).cloned();
                if grants.can_call_in(&name.schema) || (old.is_none() && new.is_none()) {
                    continue;
                }

                // DM needs EXECUTE on this function, and can get it only by a CREATE FUNCTION.
                if !is_automatic {
                    wanted[idx].refusal = Some(format!(
                        "it calls {name}, and DM's user gets no EXECUTE on that while \
                         automatic_sp_privileges is off"
                    ));
                } else if let Some(new) = new {
                    // DM creates the function anyway. A replacement that runs as its definer is
                    // harmless, and needs no stub.
                    this.stubbed.extend(
                        (old.is_none() || new.original.runs_as_invoker()).then_some(new.name),
                    );
                } else if let Some(old) = old {
                    // The function is not due to change. If it may run as its invoker, a stub must
                    // replace it meanwhile, which DM may do only to a function that it manages.
                    let definition = definitions::definition(target, old).await?;
                    if !definition.sql.is_empty() && !definition.runs_as_invoker() {
                        let function = Creation::new(old.clone(), definition, &Routes::default());
                        this.borrowed.entry(view.name.clone()).or_default().push(function);
                    } else if let Some(own) = find(current, Kind::Function, &name) {
                        this.stubbed.insert(own.name.clone());
                        wanted.push(own.clone());
                    } else {
                        wanted[idx].refusal = Some(format!(
                            "it calls {name}, which MariaDB could run with the privileges of DM's \
                             user; `dmctl prepare --adopt` lets DM replace a migrated function \
                             with a stub meanwhile"
                        ));
                    }
                }
            }
        }

        for function in wanted.iter_mut().filter(|creation| creation.object.kind == Kind::Function)
        {
            if !grants.can_call_in(&function.name.schema) {
                this.uncallable.insert(function.name.clone());
            } else if function.original.runs_as_invoker()
                && !migration.target.accept_invoker_functions
            {
                function.refusal.get_or_insert_with(|| RUNS_AS_DM.to_owned());
            }
        }

        this.account = current_user(target).await?;

        Ok(this)
    }

    /// What `user` lacks to create this view because of the functions that it calls.
    pub(super) fn privileges(&self, user: &User, view: &Creation) -> Missing {
        let mut missing = Missing::default();
        for function in self.all.iter().filter(|function| view.needs(function)) {
            missing.merge(user.to_call(function));
        }

        for function in self.borrowed.get(&view.name).into_iter().flatten() {
            missing.merge(user.to_create(function));
        }

        missing
    }

    /// The steps for views and routines, which are in the order of their dependencies. Each comes
    /// with the object that it replaces.
    pub(super) fn steps(&self, passive: &[(&Creation, Option<&Object>)]) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut after_views = Vec::new();
        let views = passive.iter().filter(|(creation, _)| creation.object.kind == Kind::View);
        let borrowed = views.filter_map(|(view, _)| self.borrowed.get(&view.name)).flatten();
        for function in borrowed
            .map(|function| (&function.name, function))
            .collect::<BTreeMap<_, _>>()
            .into_values()
        {
            steps.push(defined(function, &function.definition.to_stub().unless_it_exists()));
            after_views.push(self.revocation(function));
        }

        for &(creation, found) in passive {
            let is_function = creation.object.kind == Kind::Function;
            let is_stubbed = is_function && self.stubbed.contains(&creation.name);
            let first = if is_stubbed {
                creation.definition.to_stub()
            } else {
                creation.definition.clone()
            };

            // MySQL has no CREATE OR REPLACE for routines.
            match found {
                Some(_) if self.is_mariadb || creation.object.kind == Kind::View => {
                    steps.push(defined(creation, &first.to_replacement()));
                }
                Some(_) => steps.extend([
                    Step::Drop(program(Role::Passive, creation)),
                    defined(creation, &first),
                ]),
                None => steps.push(defined(creation, &first)),
            }

            if is_stubbed {
                after_views.extend([
                    defined(creation, &creation.definition.to_replacement()),
                    self.revocation(creation),
                ]);
            } else if is_function && self.uncallable.contains(&creation.name) {
                // A view may call a function that runs as its definer. It must be unable to call
                // any other.
                let is_safe = found.is_some() && !creation.original.runs_as_invoker();
                let then = if is_safe { &mut after_views } else { &mut steps };
                then.push(self.revocation(creation));
            }
        }

        steps.extend(after_views);
        steps
    }

    /// The step that takes EXECUTE on the function from DM's account. It grants the privilege
    /// first, because the automatic grant is not in the binlog, so a REVOKE alone would stop the
    /// target's replicas. Error 1370 means that the account has no EXECUTE on the function, as
    /// after a first attempt.
    fn revocation(&self, creation: &Creation) -> Step {
        let function = &creation.name;
        let account = &self.account;
        let create = vec![
            "SET sql_mode = 'NO_AUTO_CREATE_USER'".to_owned(),
            format!(
                "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR 1370 BEGIN END; \
                 GRANT EXECUTE ON FUNCTION {function} TO {account}; \
                 REVOKE EXECUTE ON FUNCTION {function} FROM {account}; END"
            ),
        ];

        Step::Create(Program { create, ..program(Role::Passive, creation) })
    }
}

/// The names that `view` calls, directly or through other views. Built-in functions are among them.
async fn called(
    target: &mut Inspector,
    view: &Creation,
    wanted: &[Creation],
    stored: &[Object],
) -> Result<BTreeSet<TableName>> {
    let mut pending = vec![(view.name.schema.clone(), view.definition.clone())];
    let mut seen = BTreeSet::new();
    let mut names = BTreeSet::new();

    while let Some((database, definition)) = pending.pop() {
        for used in Name::all_in(&definition) {
            let name = used.resolve(&database);
            if used.namespace == Namespace::Routine {
                names.insert(name);
            } else if seen.insert(name.clone()) {
                match (find(wanted, Kind::View, &name), find_stored(stored, Kind::View, &name)) {
                    (Some(new), _) => pending.push((name.schema, new.definition.clone())),
                    (None, Some(old)) => {
                        pending.push((name.schema, definitions::definition(target, old).await?))
                    }
                    (None, None) => {}
                }
            }
        }
    }

    Ok(names)
}

/// The step that creates the object with this `definition`.
fn defined(creation: &Creation, definition: &Definition) -> Step {
    Step::Create(Program {
        create: definition.statements(&creation.name.schema),
        ..program(Role::Passive, creation)
    })
}

fn functions(creations: &[Creation]) -> impl Iterator<Item = &TableName> {
    creations
        .iter()
        .filter(|creation| creation.object.kind == Kind::Function)
        .map(|creation| &creation.name)
}

fn find<'a>(creations: &'a [Creation], kind: Kind, name: &TableName) -> Option<&'a Creation> {
    creations.iter().find(|creation| creation.object.kind == kind && is_same(&creation.name, name))
}

fn find_stored<'a>(stored: &'a [Object], kind: Kind, name: &TableName) -> Option<&'a Object> {
    stored.iter().find(|object| object.kind == kind && is_same(&object.name, name))
}

/// A view keeps the name of a function as its author has written it, in any case.
fn is_same(one: &TableName, other: &TableName) -> bool {
    one.schema == other.schema && one.table.eq_ignore_ascii_case(&other.table)
}
