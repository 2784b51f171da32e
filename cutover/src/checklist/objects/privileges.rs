//! The privileges that DM's user needs to read and create views and stored programs, and the GRANT for those it lacks.
//!
//! See "Stored Object Access Control" and "Stored Program Binary Logging" in the MySQL manual.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_rules::object::{Creation, Kind};
use dm_model::{Product, TableName, name::quote_identifier};
use dm_mysql::{Result, ServerFacts, inspector::Inspector, privileges::Grants};

use crate::checklist::definitions::unless_denied;

/// Missing privileges by their level, such as `*.*`.
#[derive(Default)]
pub(crate) struct Needs(BTreeMap<String, BTreeSet<&'static str>>);

/// DM's user in one server.
pub(super) struct User {
    facts: ServerFacts,
    name: String,
    grants: Grants,
    /// The accounts with `SYSTEM_USER`, as `user@host`. `None`: the user may not read them.
    system_users: Option<Vec<String>>,
    /// The server has a binlog, and `log_bin_trust_function_creators` is off.
    pub(super) distrusts_programs: bool,
}

impl Needs {
    pub(crate) fn on_schema(&mut self, privilege: &'static str, schema: &str) {
        self.on(privilege, format!("{}.*", quote_identifier(schema)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_administrative(&self) -> bool {
        self.0.contains_key("*.*")
    }

    pub(super) fn extend(&mut self, other: Self) {
        other.0.into_iter().for_each(|(level, privileges)| self.0.entry(level).or_default().extend(privileges));
    }

    /// The statements that grant them to the connection's user.
    pub(crate) async fn statements(&self, server: &mut Inspector) -> Result<Vec<String>> {
        let user = current_user(server).await?;
        let grant = |(level, privileges): (&String, &BTreeSet<&str>)| {
            format!("GRANT {} ON {level} TO {user};", Vec::from_iter(privileges.iter().copied()).join(", "))
        };
        Ok(self.0.iter().map(grant).collect())
    }

    fn on(&mut self, privilege: &'static str, level: impl Into<String>) {
        self.0.entry(level.into()).or_default().insert(privilege);
    }
}

/// The quoted name of the connection's account.
pub(crate) async fn current_user(server: &mut Inspector) -> Result<String> {
    let name = server.query::<String>("SELECT CURRENT_USER()").await?.concat();
    let (user, host) = name.rsplit_once('@').unwrap_or((&name, "%"));
    Ok(format!("{}@{}", quote_identifier(user), quote_identifier(host)))
}

impl User {
    pub(super) async fn read(server: &mut Inspector) -> Result<Self> {
        let facts = server.facts().clone();
        let distrusts_programs = facts.log_bin && !server.is_on("log_bin_trust_function_creators").await?;
        let sql = "SELECT CONCAT(user, '@', host) FROM mysql.global_grants WHERE priv = 'SYSTEM_USER'";
        let system_users = match facts.product() == Product::MySql && facts.version_number >= (8, 0, 16) {
            true => unless_denied(server.query(sql).await)?,
            false => Some(Vec::new()),
        };
        let (name, grants) = (current_user(server).await?, server.grants().await?);
        Ok(Self { facts, name, grants, system_users, distrusts_programs })
    }

    /// What the user lacks to list and read all objects of this kind in a database.
    pub(super) fn to_read(&self, kind: Kind, schema: &str) -> Needs {
        let mut needs = Needs::default();
        let privilege = match kind {
            Kind::View => "SHOW VIEW",
            Kind::Trigger => "TRIGGER",
            Kind::Event => "EVENT",
            Kind::Function | Kind::Procedure => {
                let has_dictionary = self.facts.product() == Product::MySql && self.facts.is_at_least(8, 0);
                if !has_dictionary && !self.grants.has_on_table("SELECT", "mysql", "proc") {
                    needs.on("SELECT", "`mysql`.`proc`");
                } else if has_dictionary && !["SELECT", "SHOW_ROUTINE"].iter().any(|it| self.grants.has_globally(it)) {
                    needs.on(if self.facts.version_number >= (8, 0, 20) { "SHOW_ROUTINE" } else { "SELECT" }, "*.*");
                }
                return needs;
            }
        };
        if !self.grants.has_on_schema(privilege, schema) {
            needs.on_schema(privilege, schema);
        }
        needs
    }

    /// What the user lacks to create a view that calls this function.
    pub(super) fn to_call(&self, function: &TableName) -> Needs {
        let mut needs = Needs::default();
        if !self.grants.has_on_schema("EXECUTE", &function.schema) {
            needs.on_schema("EXECUTE", &function.schema);
        }
        needs
    }

    /// What the user lacks to create the object with its DEFINER, and to drop it again.
    pub(super) fn to_create(&self, Creation { object, name, .. }: &Creation) -> Needs {
        let mut needs = Needs::default();
        let on_schema: &[&str] = match object.kind {
            Kind::Function | Kind::Procedure => &["CREATE ROUTINE", "ALTER ROUTINE"],
            Kind::View => &["CREATE VIEW", "DROP"],
            Kind::Trigger => &["TRIGGER"],
            Kind::Event => &["EVENT"],
        };
        let lacking = on_schema.iter().filter(|it| !self.grants.has_on_schema(it, &name.schema));
        lacking.for_each(|privilege| needs.on_schema(privilege, &name.schema));
        let (product, version) = (self.facts.product(), self.facts.version_number);
        let for_definers = match product {
            Product::MariaDb if version >= (10, 5, 2) => "SET USER",
            Product::MySql if version >= (8, 2, 0) => "SET_ANY_DEFINER",
            Product::MySql if version >= (8, 0, 0) => "SET_USER_ID",
            Product::MariaDb | Product::MySql | Product::TiDb => "SUPER",
        };
        let is_own = object.quoted_definer() == self.name;
        let system_users = self.system_users.as_ref();
        let is_system_user =
            system_users.map_or(object.definer.starts_with("root@"), |it| it.contains(&object.definer));
        let global = [
            ("SUPER", self.distrusts_programs && matches!(object.kind, Kind::Function | Kind::Trigger)),
            (for_definers, !is_own && !self.grants.has_globally("SUPER")),
            ("SYSTEM_USER", !is_own && is_system_user),
        ];
        let lacking = global.into_iter().filter(|(name, is_needed)| *is_needed && !self.grants.has_globally(name));
        lacking.for_each(|(privilege, _)| needs.on(privilege, "*.*"));
        needs
    }
}
