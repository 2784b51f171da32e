//! Keeps a table encrypted on the target's disks if it is encrypted on the source's.
//!
//! A table is encrypted by its own option, or by the default of its server or database. The target
//! gets its own option for that, and never one that turns encryption off or names a key. If it
//! cannot encrypt, the statement is refused, unless the user has accepted that.

use dm_ddl::statement::Body;
use dm_ddl::table::Table;
use dm_ddl::{Capabilities, Editor, ParseContext, Piece, alter::Change, pieces};
use dm_model::{Product, TableName};

use crate::refusal::TranslationRefusal;
use crate::servers::Servers;

/// What happens to an encrypted table that the target cannot encrypt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Unencrypted {
    /// It is translated with a warning. This also suits a translation that is not executed.
    #[default]
    Accepted,
    Refused,
}

impl Unencrypted {
    /// From the value of `accept-unencrypted-tables`.
    pub fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted { Self::Accepted } else { Self::Refused }
    }
}

/// The names of the option in MySQL and in MariaDB.
pub(crate) const OPTIONS: [&str; 2] = ["ENCRYPTION", "ENCRYPTED"];

/// Whether `server` encrypts its table `name`, which has this definition.
pub fn is_encrypted(server: &Capabilities, name: &TableName, table: &Table) -> bool {
    let created = pieces(&table.to_create_sql(name), &ParseContext::default(), &name.schema);
    let own = created.ok().and_then(|pieces| option_of(pieces.first()?));
    // MySQL prints the option of every encrypted table.
    own.unwrap_or(server.product == Product::MariaDb && server.encryption.is_default)
}

/// The option that makes a MySQL or MariaDB target encrypt a table.
pub fn option_for(target: Product) -> Option<&'static str> {
    match target {
        Product::MySql => Some("ENCRYPTION='Y'"),
        Product::MariaDb => Some("ENCRYPTED=YES"),
        Product::TiDb => None,
    }
}

/// What the translation of a statement does about encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plan {
    /// The source does not encrypt, or the target does so anyway.
    NoOption,
    Option(&'static str),
    /// The target will not encrypt what the source does.
    Lost,
}

/// Decides about a CREATE or ALTER of a table or database.
///
/// # Errors
/// The encryption would be lost, and `unencrypted` does not allow that.
pub(crate) fn plan(
    servers: &Servers,
    unencrypted: Unencrypted,
    piece: &Piece,
) -> Result<Plan, TranslationRefusal> {
    let Servers { source, target } = servers;
    let is_database = matches!(piece.statement().body, Body::Database(_));
    let by_default = match (&piece.statement().body, piece.target()) {
        // LIKE copies the options of a table that the target has already.
        (Body::CreateTable(create), Some(table)) if create.like.is_none() => {
            source.encryption.is_default_in(&table.schema)
        }
        _ => false,
    };

    let is_option = option_of(piece);
    let target_does_so = target.product == Product::MariaDb && target.encryption.is_default;
    if !is_option.unwrap_or(by_default) || (target_does_so && is_option.is_none()) {
        return Ok(Plan::NoOption);
    }

    // A MySQL that has no key refuses the option itself.
    let may_have_key = target.product == Product::MySql && unencrypted == Unencrypted::Refused;
    let option = match option_for(target.product) {
        Some(option) if target.encryption.has_key || may_have_key => option,
        Some(_) | None if unencrypted == Unencrypted::Accepted => return Ok(Plan::Lost),
        Some(_) | None => return Err(TranslationRefusal::Unencrypted { target: target.product }),
    };

    match piece.database() {
        // MariaDB has no default for a database. Its tables get the option one by one, once the
        // source's capabilities list the database.
        Some(name) if is_database && target.product == Product::MariaDb => {
            let is_covered = target_does_so || source.encryption.is_default_in(name);
            match unencrypted {
                _ if is_covered => Ok(Plan::NoOption),
                Unencrypted::Accepted => Ok(Plan::Lost),
                Unencrypted::Refused => Err(TranslationRefusal::NewEncryptedDatabase),
            }
        }
        Some(_) | None => Ok(Plan::Option(option)),
    }
}

/// Whether the statement's last option about encryption turns it on; `None` if it has no such
/// option, or MariaDB's `ENCRYPTED=DEFAULT`.
fn option_of(piece: &Piece) -> Option<bool> {
    let editor = Editor::new(piece);
    let end = editor.all().end;
    let mut positions: Vec<usize> = match &piece.statement().body {
        Body::Database(database) => (editor.position_after(database.name_span)..end).collect(),
        Body::CreateTable(create) if !create.select => {
            let start = create.element_runs.last()?.end + 1;
            (start..editor.find(start..end, &["PARTITION"]).unwrap_or(end)).collect()
        }
        _ => {
            let options =
                piece.clauses().iter().filter(|it| matches!(it.change, Change::Options(_)));
            options.flat_map(|clause| clause.run.clone()).collect()
        }
    };

    positions.retain(|at| is_option_name(&editor, *at));
    match editor.word(editor.value_end(positions.last()? + 1) - 1).as_str() {
        "Y" | "YES" => Some(true),
        "N" | "NO" => Some(false),
        _ => None,
    }
}

/// The word may also be the value of another option, such as a comment or a tablespace.
fn is_option_name(editor: &Editor<'_>, at: usize) -> bool {
    let is_value =
        editor.raw(at).starts_with(['\'', '"']) || editor.is(at - 1, &["=", "TABLESPACE"]);
    !is_value && OPTIONS.contains(&editor.word(at).as_str())
}

#[cfg(test)]
mod tests {
    use dm_ddl::{CollationPolicy, Encryption};

    use super::*;
    use crate::{Subject, Translator};

    fn server(product: Product, has_key: bool, is_default: bool) -> Capabilities {
        let encryption = Encryption { has_key, is_default, ..Encryption::default() };
        Capabilities { encryption, ..Capabilities::new(product) }
    }

    /// Enumerates the ways in which a source encrypts, and the targets.
    #[test]
    fn an_encrypted_table_gets_the_targets_option_or_is_refused() {
        let statements = [
            (
                Product::MariaDb,
                false,
                "CREATE TABLE t (a INT) `ENCRYPTED`='YES' ENCRYPTION_KEY_ID=2",
            ),
            (Product::MariaDb, false, "ALTER TABLE t ADD b INT, encrypted yes"),
            (Product::MariaDb, true, "CREATE TABLE t (a INT) PARTITION BY HASH (a)"),
            (Product::MariaDb, true, "CREATE TABLE t (a INT) ENCRYPTED=DEFAULT"),
            (Product::MySql, false, "CREATE TABLE t (a INT) /*!80016 ENCRYPTION='y' */"),
            (Product::MySql, false, "ALTER TABLE t ENCRYPTION 'Y'"),
            (Product::MySql, true, "CREATE TABLE t (a INT) COMMENT 'encryption' ENGINE=InnoDB"),
        ];
        let targets = [
            (server(Product::MySql, true, false), Some("ENCRYPTION='Y'")),
            (server(Product::MySql, false, false), Some("ENCRYPTION='Y'")),
            (server(Product::MariaDb, true, false), Some("ENCRYPTED=YES")),
            (server(Product::MariaDb, false, false), None),
            (server(Product::TiDb, false, false), None),
        ];

        for (product, is_default, sql) in statements {
            let piece = pieces(sql, &ParseContext::default(), "d").unwrap().remove(0);
            for (target, option) in &targets {
                let source = server(product, true, is_default);
                let accepting = Translator::new(source, target.clone(), CollationPolicy::Loose);
                let refusing = accepting.clone().with_unencrypted(Unencrypted::Refused);
                let text = |translator: &Translator| {
                    let steps = translator.translate(&piece, Subject::default()).ok()?.steps;
                    Some(steps.iter().map(|step| step.piece.text()).collect::<String>())
                };

                let sent = text(&refusing);
                assert_eq!(sent.is_some(), option.is_some(), "{sql} to {target:?}");
                assert!(sent.zip(*option).is_none_or(|(sent, it)| sent.contains(it)), "{sql}");

                let sent = text(&accepting).unwrap();
                assert_eq!(sent.contains("ENCRYPT"), target.encryption.has_key, "{sent}");
                assert!(!sent.contains("KEY_ID"), "{sent}");
            }
        }
    }

    #[test]
    fn no_option_turns_the_targets_default_off() {
        let source = server(Product::MariaDb, true, true);
        let target = server(Product::MySql, true, true);
        let translator = Translator::new(source, target, CollationPolicy::Loose);

        for option in ["ENCRYPTED=NO", "ENCRYPTION='N'"] {
            let sql = format!("CREATE TABLE t (a INT) {option}");
            let (piece, warnings) = translator.translate_create(&sql, "d").unwrap();
            assert!(!piece.text().contains("ENCRYPT") && warnings.is_empty(), "{piece:?}");
        }
    }
}
