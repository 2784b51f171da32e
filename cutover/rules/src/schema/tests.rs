//! Each case is a source table, a target table, and what the comparison says.

use dm_ddl::Capabilities;
use dm_model::Product;

use super::*;

fn table(body: &str) -> ShownTable {
    let sql =
        format!("CREATE TABLE `t` ({body}) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci");
    ShownTable::parse(&sql, &TableName::new("s", "t"), &Capabilities::new(Product::MySql), |it| it)
        .unwrap()
}

fn shard(source: &str, translation: &str) -> Shard {
    let translation = Some(table(translation));
    let extracted = vec!["origin".to_owned()];
    Shard { table: table(source), translation, dialects: Dialects::Different, extracted }
}

/// The differences, and the clauses of their correction.
fn outcome(shards: &[Shard], target: &str) -> (String, String) {
    let found = differences(shards, &table(target));
    let sql = correction(&TableName::new("s", "t"), &found)
        .unwrap_or_default()
        .replace("ALTER TABLE `s`.`t` ", "");
    (found.into_iter().map(|it| it.text).collect::<Vec<_>>().join("; "), sql)
}

#[test]
fn only_json_of_mariadb_that_stays_text_is_named() {
    let source = table(
        "`a` longtext CHECK (json_valid(`a`)), `b` longtext CHECK (json_valid(`b`)), `c` longtext",
    );
    let target = table("`a` longtext, `b` json, `c` longtext");
    assert_eq!(source.json_texts(&target).collect::<Vec<_>>(), ["a"]);
}

#[test]
fn a_question_mark_is_not_the_character_that_it_has_replaced() {
    let column = |default: &str| format!("`a` varchar(9) DEFAULT {default}");
    for (source, target, is_same) in [
        ("'a👍'", "'a?'", false),
        ("'a👍'", "0x61F09F918D", true),
        ("'a👍'", "(_utf8mb4 0x61F09F918D)", true),
        ("0x61F09F918D", "'a?'", false),
        ("0xF09F918D", "0xF09F918E", false),
        ("0xD83DDC4D", "'?'", false),
        ("0xD83DDC4D", "'👍'", true),
        ("'why?'", "'who?'", false),
        ("(concat('👍',`b`))", "(concat('?',`b`))", false),
    ] {
        let (found, _) = outcome(&[shard(&column(source), &column(source))], &column(target));
        assert_eq!(found.is_empty(), is_same, "{source} and {target}");
    }
}

#[test]
fn auto_increment_must_count_within_the_same_groups() {
    let shown = |keys: &str, engine: &str| {
        let sql = format!(
            "CREATE TABLE `t` (`y` int NOT NULL, `n` int NOT NULL AUTO_INCREMENT, \
             PRIMARY KEY (`y`,`n`){keys}) ENGINE={engine}"
        );
        let server = Capabilities::new(Product::MariaDb);
        ShownTable::parse(&sql, &TableName::new("s", "t"), &server, |parent| parent).unwrap()
    };

    let own_key = ", KEY `n` (`n`)";
    for (source, target, differs) in [
        (shown("", "Aria"), shown(own_key, "InnoDB"), true),
        (shown("", "MyISAM"), shown(own_key, "MyISAM"), true),
        (shown("", "MyISAM"), shown("", "Aria"), false),
        (shown(own_key, "MyISAM"), shown(own_key, "InnoDB"), false),
    ] {
        let shard = Shard { table: source, ..shard("`y` int", "`y` int") };
        assert_eq!(differences(&[shard], &target).len(), usize::from(differs));
    }
}

#[test]
fn spellings_and_harmless_additions_are_no_difference() {
    for (source, target) in [
        (
            "`a` int(11) DEFAULT 1, KEY `x` (`a`)",
            "`A` bigint DEFAULT '1', `b` int, KEY `y` (`A`,`b`)",
        ),
        ("`a` datetime DEFAULT current_timestamp()", "`a` datetime DEFAULT CURRENT_TIMESTAMP"),
        ("`a` char(3) COLLATE utf8mb3_bin", "`a` varchar(9) CHARACTER SET utf8 COLLATE utf8_bin"),
        ("`a` json", "`a` longtext COLLATE utf8mb4_bin CHECK (json_valid(`a`))"),
        ("`a` double DEFAULT 1e20", "`a` double DEFAULT '100000000000000000000'"),
        ("`a` text DEFAULT 'x'", "`a` text DEFAULT (_latin1'x')"),
        ("`a` int NOT NULL", "`a` int NOT NULL DEFAULT '0'"),
        ("`a` binary(2) DEFAULT X'ff'", "`a` binary(2) DEFAULT 0xFF00"),
        ("`a` blob DEFAULT 'é'", "`a` blob DEFAULT (_binary 0xC3A9)"),
        (
            "`a` text CHECK (lcase(`a`) <> 'x')",
            "`a` text, CONSTRAINT `c` CHECK ((lower(`a`) <> _utf8mb4'x'))",
        ),
        ("`a` int, CONSTRAINT `c` CHECK ((`a` > 5)) /*!80016 NOT ENFORCED */", "`a` int"),
        (
            "`a` bigint NOT NULL AUTO_INCREMENT, PRIMARY KEY (`a`)",
            "`a` bigint NOT NULL /*T![auto_rand] AUTO_RANDOM(5) */, \
             PRIMARY KEY (`a`) /*T![clustered_index] CLUSTERED */",
        ),
        ("`a` int, UNIQUE KEY `u` (`a`)", "`a` int, `origin` int, UNIQUE KEY `u` (`origin`,`a`)"),
    ] {
        assert_eq!(outcome(&[shard(source, source)], target), Default::default(), "{source}");
    }
}

#[test]
fn a_difference_is_repaired_with_the_translated_definition() {
    let foreign = "`a` int, CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `p` (`id`)";
    for (source, target, text, sql) in [
        (
            "`a` tinyint(1) DEFAULT 1",
            "`a` tinyint(1)",
            "has `a` without DEFAULT 1",
            "MODIFY `a` tinyint(1) DEFAULT 1",
        ),
        ("`a` int", "`a` int unsigned", "has `a` as int unsigned instead of int", "MODIFY `a` int"),
        (
            "`a` varbinary(4) DEFAULT 0xFF",
            "`a` varbinary(4) DEFAULT '\u{fffd}'",
            "has `a` without DEFAULT 0xFF",
            "MODIFY `a` varbinary(4) DEFAULT 0xFF",
        ),
        ("`a` int", "`a` int DEFAULT 3", "has `a` without DEFAULT NULL", "MODIFY `a` int"),
        (
            "`a` int, `b` int",
            "`b` int, `a` int",
            "has `a` at another position",
            "MODIFY `a` int FIRST",
        ),
        (
            "`a` int, `b` int, `c` int",
            "`a` int, `c` int",
            "lacks the column `b`",
            "ADD `b` int AFTER `a`",
        ),
        (
            "`a` char(3) NOT NULL",
            "`a` char(2) COLLATE utf8mb4_bin",
            "has `a` as char(2) instead of char(3) and with the collation utf8mb4_bin instead of \
             utf8mb4_general_ci and without NOT NULL",
            "MODIFY `a` char(3) COLLATE utf8mb4_general_ci NOT NULL",
        ),
        (
            "`a` int, UNIQUE KEY `u` (`a`)",
            "`a` int, KEY `u` (`a`)",
            "lacks UNIQUE KEY `u` (`a`)",
            "DROP INDEX `u`, ADD UNIQUE KEY `u` (`a`)",
        ),
        (
            "`a` int",
            "`a` int, UNIQUE KEY `u` (`a`)",
            "has an additional UNIQUE KEY `u` (`a`)",
            "DROP INDEX `u`",
        ),
        (
            "`a` int",
            "`a` int, `b` int NOT NULL",
            "has a column `b` that is NOT NULL and has no default",
            "MODIFY `b` int NULL",
        ),
        (
            "`a` int CHECK (`a` > 5)",
            "`a` int, CONSTRAINT `c` CHECK ((`a` > 7))",
            "has an additional CHECK ((`a` > 7)); lacks CHECK (`a` > 5)",
            "DROP CONSTRAINT `c`, ADD CHECK (`a` > 5)",
        ),
        (
            foreign,
            "`a` int",
            "lacks CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `s`.`p` (`id`)",
            "ADD CONSTRAINT `f` FOREIGN KEY (`a`) REFERENCES `s`.`p` (`id`)",
        ),
    ] {
        assert_eq!(outcome(&[shard(source, source)], target), (text.to_owned(), sql.to_owned()));
    }
}

#[test]
fn a_translation_is_a_difference_only_if_the_application_notices_it() {
    for (source, translation, text) in [
        ("`a` uuid", "`a` char(36)", ""),
        ("`a` text COLLATE utf8mb4_0900_ai_ci", "`a` text COLLATE utf8mb4_uca1400_nopad_ai_ci", ""),
        ("`a` point", "`a` longblob", "has `a` as longblob instead of point"),
        ("`a` text, FULLTEXT KEY `f` (`a`)", "`a` text", "lacks FULLTEXT KEY `f` (`a`)"),
        ("`a` char(36) DEFAULT uuid()", "`a` char(36)", "has `a` without DEFAULT uuid()"),
        (
            "`a` text COLLATE latin1_swedish_ci",
            "`a` mediumtext COLLATE utf8mb4_bin",
            "has `a` with the collation utf8mb4_bin instead of latin1_swedish_ci",
        ),
    ] {
        assert_eq!(
            outcome(&[shard(source, translation)], translation),
            (text.to_owned(), String::new())
        );
    }
}

#[test]
fn a_merged_table_serves_every_shard() {
    let shards = ["`a` int, `b` int, UNIQUE KEY `u` (`a`)", "`b` int, `a` int, KEY `k` (`b`)"]
        .map(|it| shard(it, it));
    let (text, sql) = outcome(&shards, "`a` int, `b` int, UNIQUE KEY `u` (`a`)");
    assert_eq!((text.as_str(), sql.as_str()), ("lacks KEY `k` (`b`)", "ADD KEY `k` (`b`)"));
}
