//! A statement of a corpus with its expected class and names, and the check of what the parser
//! makes of it.

use dm_ddl::{
    ParseContext, SqlMode, StatementKind,
    alter::Change,
    index::Constraint,
    statement::{Body, TableRole},
};
use dm_model::Flavor;

/// A table with its schema, if the text names one.
type Name = (Option<String>, String);

#[derive(serde::Deserialize)]
pub(crate) struct Entry {
    pub(crate) id: String,
    pub(crate) class: String,
    /// `both`, `mysql`, `mariadb` or `tidb`.
    pub(crate) dialect: String,
    sql: String,
    #[serde(default)]
    sql_mode: String,
    /// In the order of the text, without the parents of foreign keys.
    #[serde(default)]
    tables: Vec<Name>,
    #[serde(default)]
    fk_tables: Vec<Name>,
    database: Option<String>,
}

impl Entry {
    pub(crate) fn check(&self) -> Result<(), String> {
        let flavor = if self.dialect == "mariadb" { Flavor::MariaDb } else { Flavor::MySql };
        let context = ParseContext {
            sql_mode: SqlMode::parse(&self.sql_mode),
            flavor,
            ..ParseContext::default()
        };

        let statement = dm_ddl::parse(&self.sql, &context).map_err(|error| error.to_string())?;
        if !kinds_of(&self.class).contains(&statement.kind) {
            return Err(format!("it is read as {:?}", statement.kind));
        }

        if let Body::AlterTable(alter) = &statement.body
            && self.class != "alter_table_empty"
            && !alter.clauses.iter().any(|clause| is_of_class(&clause.change, &self.class))
        {
            return Err("no clause is of this class".to_owned());
        }

        let mut tables = Vec::new();
        let mut parents = Vec::new();
        for table in &statement.tables {
            let text = &statement.text()[table.span.start..table.span.end];
            if !text.contains(table.table.as_str()) && !text.contains(['`', '"']) {
                return Err(format!("a route would replace {text:?}"));
            }
            let names =
                if table.role == TableRole::ForeignKeyParent { &mut parents } else { &mut tables };
            names.push((table.schema.clone(), table.table.clone()));
        }

        // The corpus lists no names for these classes.
        let is_listed =
            !self.tables.is_empty() || !matches!(self.class.as_str(), "sequence" | "flashback");
        if (is_listed && tables != self.tables)
            || parents != self.fk_tables
            || statement.database() != self.database.as_deref()
        {
            return Err(format!(
                "it names {tables:?}, parents {parents:?}, database {:?}",
                statement.database()
            ));
        }

        Ok(())
    }
}

fn kinds_of(class: &str) -> &'static [StatementKind] {
    use StatementKind as K;

    match class {
        "create_database" => &[K::CreateDatabase],
        "alter_database" => &[K::AlterDatabase],
        "drop_database" => &[K::DropDatabase],
        "create_table"
        | "create_table_partitioned"
        | "create_table_like"
        | "create_table_select" => &[K::CreateTable, K::CreateTemporaryTable],
        "drop_table" => &[K::DropTable, K::DropTemporaryTable],
        "rename_table" => &[K::RenameTable],
        "truncate_table" => &[K::TruncateTable],
        "create_index" => &[K::CreateIndex],
        "drop_index" => &[K::DropIndex],
        "create_view" => &[K::CreateView],
        "alter_view" => &[K::AlterView],
        "drop_view" => &[K::DropView],
        "create_trigger" | "drop_trigger" => &[K::Trigger],
        "create_procedure" | "alter_procedure" | "drop_procedure" => &[K::Procedure, K::Function],
        "create_event" | "alter_event" | "drop_event" => &[K::Event],
        "user_priv" => &[K::User, K::Grant, K::Revoke],
        "maintain_table" => &[K::MaintainTable],
        "sequence" => &[K::Sequence],
        "placement_policy" => &[K::PlacementPolicy],
        "server_tablespace" => &[K::Server, K::Tablespace],
        "resource_group" => &[K::ResourceGroup],
        "flashback" => &[K::Recover],
        other if other.starts_with("alter_") => &[K::AlterTable],
        _ => &[],
    }
}

/// The other classes of ALTER TABLE collect different clauses, so any clause fits them.
fn is_of_class(change: &Change, class: &str) -> bool {
    match class {
        "alter_add_column" => matches!(change, Change::AddColumn { .. } | Change::AddList { .. }),
        "alter_add_index" | "alter_add_primary_key" => {
            matches!(change, Change::AddConstraint(Constraint::Index(_)))
        }
        "alter_add_foreign_key" | "alter_add_check" => {
            matches!(change, Change::AddConstraint(_) | Change::Check)
        }
        "alter_alter_check" | "alter_drop_check" => {
            matches!(change, Change::Check | Change::DropConstraint { .. })
        }
        "alter_alter_index" => matches!(change, Change::IndexVisibility { .. }),
        "alter_change_column" => matches!(change, Change::ChangeColumn { .. }),
        // The corpus has TiDB's ALTER PARTITION in this class, too.
        "alter_column_default" => {
            matches!(
                change,
                Change::SetDefault { .. } | Change::SetVisibility { .. } | Change::Partition(_)
            )
        }
        "alter_convert_charset" => matches!(change, Change::ConvertCharset { .. }),
        "alter_drop_column" => matches!(change, Change::DropColumn { .. }),
        "alter_drop_foreign_key" => matches!(change, Change::DropForeignKey { .. }),
        "alter_drop_index" => matches!(change, Change::DropIndex { .. }),
        "alter_drop_primary_key" => matches!(change, Change::DropPrimaryKey),
        "alter_modify_column" => matches!(change, Change::ModifyColumn { .. }),
        "alter_rename_column" => matches!(change, Change::RenameColumn { .. }),
        "alter_rename_index" => matches!(change, Change::RenameIndex { .. }),
        "alter_rename_table" => matches!(change, Change::RenameTable { .. }),
        _ => true,
    }
}
