//! Asks a server which charsets, collations, types and clauses it has, and how it encrypts tables.
//! It changes nothing and needs no privilege.
//!
//! DM needs the answers to adapt a source's DDL to a target of another product or version.

use dm_ddl::{Capabilities, Encryption, Feature, table::standard_name};
use dm_model::Product;
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::{Error, Packets, Reader, Result, ServerFacts, batch, pipeline, query::typed};

const DOING: &str = "ask the server what it supports";
const CHARSETS: &str =
    "SELECT character_set_name, default_collate_name FROM information_schema.character_sets";
const COLLATIONS: &str = "SELECT character_set_name, collation_name \
                          FROM information_schema.collation_character_set_applicability";
const TIDB_CHECKS: &str = "SHOW GLOBAL VARIABLES LIKE 'tidb_enable_check_constraint'";
const AFTER_2038: &str = "SELECT FROM_UNIXTIME(2147483648) IS NOT NULL";
/// A syntax error, the same in TiDB, and an unknown type in MariaDB.
const NOT_UNDERSTOOD: [u16; 3] = [1064, 1149, 4161];

/// The product of a source, its charsets and its collations. These determine what a substitute in
/// the target may stand for.
pub async fn of_source(conn: &mut impl Reader, facts: &ServerFacts) -> Result<Capabilities> {
    let (charsets, collations, encryption) = batch!(conn =>
        collations(conn, CHARSETS),
        collations(conn, COLLATIONS),
        encryption(conn, facts),
    )?;

    Ok(Capabilities {
        charsets: charsets.into_iter().collect(),
        collations: collations.into_iter().map(|(_, collation)| collation).collect(),
        encryption,
        ..Capabilities::new(facts.product())
    })
}

/// See "InnoDB Data-at-Rest Encryption" in the MySQL manual, and "Data-at-Rest Encryption Overview"
/// in MariaDB's.
async fn encryption(conn: &mut impl Reader, facts: &ServerFacts) -> Result<Encryption> {
    const DEFAULTS: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN \
        ('innodb_encrypt_tables', 'aria_encrypt_tables', 'default_table_encryption') \
        AND value <> 'OFF'";
    const PLUGINS: &str = "SELECT 1 FROM information_schema.plugins \
        WHERE plugin_type IN ('ENCRYPTION', 'KEYRING') AND plugin_status = 'ACTIVE'";
    const COMPONENT: &str = "SELECT 1 FROM performance_schema.keyring_component_status \
        WHERE status_value = 'Active'";
    const DATABASES: &str = "SELECT schema_name FROM information_schema.schemata \
        WHERE (default_encryption = 'YES') <> @@global.default_table_encryption";

    let mut found = Encryption::default();
    if facts.is_tidb {
        return Ok(found);
    }

    found.is_default = has_row(conn, DEFAULTS).await?;
    found.has_key = found.is_default || has_row(conn, PLUGINS).await?;
    if facts.product() == Product::MySql && facts.version_number >= (8, 0, 16) {
        let exceptions =
            typed::rows::<String>(conn, DATABASES).await.map_err(Error::query(DOING))?;
        found.exceptions = exceptions.into_iter().collect();

        // The table needs a privilege, and MySQL 8.0.24.
        found.has_key |= match has_row(conn, COMPONENT).await {
            Err(refused) if refused.number().is_some() => false,
            answer => answer?,
        };
    }

    Ok(found)
}

async fn has_row(conn: &mut impl Reader, sql: &str) -> Result<bool> {
    let row: Option<Row> = typed::first(conn, sql).await.map_err(Error::query(DOING))?;
    Ok(row.is_some())
}

/// For a source that is not contacted. SHOW CREATE TABLE omits a collation only if it is the
/// traditional default of its charset: the servers that have changed a default always print it. See
/// `traditional_default_collation_is_omitted` and `changed_default_collation_is_printed` in
/// `tests/cases/servers/behaviour.txt`.
pub fn of_offline_source(facts: &ServerFacts) -> Capabilities {
    const DEFAULTS: [(&str, &str); 8] = [
        (
            "general",
            "armscii8 ascii cp1250 cp1251 cp1256 cp1257 cp850 cp852 cp866 geostd8 greek \
             hebrew keybcs2 koi8r koi8u latin2 latin7 macce macroman ucs2 utf16 utf16le utf32 \
             utf8mb3 utf8mb4",
        ),
        ("swedish", "dec8 latin1 swe7"),
        ("chinese", "big5 gb18030 gb2312 gbk"),
        ("japanese", "cp932 eucjpms sjis ujis"),
        ("korean", "euckr"),
        ("english", "hp8"),
        ("thai", "tis620"),
        ("turkish", "latin5"),
    ];

    let mut found = Capabilities::new(facts.product());
    for (language, charsets) in DEFAULTS {
        let with_collation =
            |name| (standard_name(name), standard_name(&format!("{name}_{language}_ci")));
        found.charsets.extend(charsets.split(' ').map(with_collation));
    }

    found.charsets.insert("binary".to_owned(), "binary".to_owned());
    found.collations = found.charsets.values().cloned().collect();
    found
}

/// As `of_source`, with the clauses and types that the target accepts.
pub async fn of_target(conn: &mut Conn, facts: &ServerFacts) -> Result<Capabilities> {
    let mut found = of_source(&mut Packets(conn), facts).await?;

    // Errors about the table or about privileges come after the parser has accepted the clause.
    let trials = Feature::PROBES.map(|(_, clause)| {
        vec![format!("PREPARE dm_probe FROM 'alter table dm_probe.t {clause}'")]
    });
    let replies = pipeline::run(conn, &trials).await.map_err(Error::query(DOING))?;
    for (reply, (feature, _)) in replies.into_iter().zip(Feature::PROBES) {
        if !reply.is_err_and(|refusal| NOT_UNDERSTOOD.contains(&refusal.error.code)) {
            found.features.insert(feature);
        }
    }

    // Whether TIMESTAMP reaches beyond 2038. Only MariaDB is asked, because in MySQL
    // `FROM_UNIXTIME` has a wider range than the type. See the MySQL manual, "Date and Time
    // Functions".
    if facts.product() == Product::MariaDb
        && conn.query_first(AFTER_2038).await.map_err(Error::query(DOING))? == Some(true)
    {
        found.features.insert(Feature::LateTimestamp);
    }

    if facts.is_tidb {
        let checks: Option<(String, String)> =
            conn.query_first(TIDB_CHECKS).await.map_err(Error::query(DOING))?;
        if checks.is_none_or(|(_, value)| value != "ON") {
            found.features.remove(&Feature::Check);
        }

        found
            .features
            .extend(is_recent_tidb(&facts.version).then_some(Feature::DropWithOtherClauses));
    }

    Ok(found)
}

/// Release 9 or later, or a build from the source. No query reveals which clauses TiDB accepts
/// together.
fn is_recent_tidb(version: &str) -> bool {
    let major = version
        .split_once("-TiDB-v")
        .and_then(|(_, release)| release.split('.').next()?.parse::<u16>().ok());
    major.is_some_and(|major| major >= 9) || version.ends_with("this-is-a-placeholder")
}

/// Pairs of charset and collation. MariaDB lists its `uca1400` collations without the charset in
/// their name. See the MariaDB manual, "Supported Character Sets and Collations".
async fn collations(conn: &mut impl Reader, sql: &str) -> Result<Vec<(String, String)>> {
    let full_name = |(charset, collation): (String, String)| {
        let name = if collation.starts_with(&charset) {
            collation
        } else {
            format!("{charset}_{collation}")
        };
        (standard_name(&charset), standard_name(&name))
    };
    let pairs = typed::rows(conn, sql).await.map_err(Error::query(DOING))?;
    Ok(pairs.into_iter().map(full_name).collect())
}
