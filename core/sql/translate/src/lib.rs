//! Translates a DDL of the source into statements that the target accepts. The precheck, the full
//! copy and replication all use it, for every kind of target (docs/reference/translation.md).
//!
//! A translation may change how a table compares, indexes or stores its values, and then has a
//! warning. It never changes the values. The result depends only on the statement, the source's
//! table definition and the [`Capabilities`] of the servers, so a worker that takes over in the
//! middle of the steps computes the same steps. Only the [`IndexPlanner`] of a step that TiDB has
//! refused reads the target's definition.
//!
//! [`Translator`] is the entry point. Its stages share a read-only description of the statement
//! (`source_ddl`) and of the target's substitute types and collations (`mapping`):
//!
//! 1. `rewrite` edits the definitions and clauses in the statement's text.
//! 2. `alter` assembles the clauses into statements, and adds single steps in case TiDB rejects the
//!    whole ALTER.
//! 3. `check` builds the queries that stop an ALTER if the target could compute different rows.
//! 4. `advice` writes the commands that an error offers to the operator.
//!
//! ```
//! use dm_translate::{Capabilities, CollationPolicy, Product, Translator};
//!
//! let (source, target) = (Capabilities::new(Product::MariaDb), Capabilities::new(Product::TiDb));
//! let translator = Translator::new(source, target, CollationPolicy::Loose);
//!
//! // TiDB has no UUID type.
//! let (create, warnings) = translator.translate_create("CREATE TABLE orders (id UUID)", "shop")?;
//! assert!(create.text().to_uppercase().contains("CHAR(36)"));
//! assert_eq!(warnings.len(), 1);
//! # Ok::<(), dm_translate::TranslationRefusal>(())
//! ```

mod advice;
mod alter;
mod binary_columns;
mod check;
mod collation;
pub mod encryption;
mod expression;
mod implicit_keys;
mod index;
mod mapping;
mod refusal;
mod rewrite;
mod servers;
pub mod shard_column;
mod source_ddl;
mod text;
mod translator;

pub use alter::target_indexes::{IndexPlan, IndexPlanner, UniqueIndexes};
pub use binary_columns::BinaryColumns;
pub use check::computed::ComputedValues;
pub use collation::{Collations, alter_default_collation, charset_clause, has_same_rules};
pub use dm_ddl::{Capabilities, CollationPolicy, Feature};
pub use dm_model::Product;
pub use refusal::{TranslationRefusal, UNENCRYPTED, Unsupported, VALUE_FOUND};
pub use servers::Servers;
pub use source_ddl::Subject;
pub use translator::check_names::without_check_names;
pub use translator::renamed_tables::RenamedTable;
pub use translator::temporary_keys::{
    TEMPORARY_FOREIGN_KEY, temporary_foreign_key, with_temporary_foreign_keys,
};
pub use translator::{Step, Translation, Translator};
