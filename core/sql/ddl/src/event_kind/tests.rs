use expect_test::{Expect, expect};

use crate::table::parse_create;
use crate::{ParseContext, SqlMode, pieces};

/// The kinds of each piece of each statement, with the table definition that `create` gives.
fn check(create: &str, sqls: &[&str], expected: &Expect) {
    let (_, _, table) = parse_create(create, SqlMode::default()).unwrap();
    let mut out = String::new();
    for sql in sqls {
        let pieces = pieces(sql, &ParseContext::default(), "d").unwrap();
        let kinds = pieces.iter().map(|piece| {
            let kinds: Vec<_> =
                piece.event_kinds(Some(&table)).iter().map(|kind| kind.as_str()).collect();
            kinds.join(" + ")
        });
        out += &format!("{sql}: {}\n", kinds.collect::<Vec<_>>().join("; "));
    }

    expected.assert_eq(&out);
}

#[test]
fn a_statement_has_the_name_that_dm_gives() {
    check(
        "CREATE TABLE t (id int NOT NULL, v varchar(20), u int, PRIMARY KEY (id), \
             UNIQUE KEY uk (v), KEY k (u),
         CONSTRAINT fk FOREIGN KEY (u) REFERENCES p (x))",
        &[
            "create database d charset utf8",
            "alter database d charset utf8",
            "drop schema d",
            "create table x (a int)",
            "drop table x, y",
            "rename table x to y",
            "truncate x",
            "create unique index i on t (v)",
            "drop index uk on t",
            "create view v as select 1",
            "drop view v",
            "flush tables",
        ],
        &expect![[r"
            create database d charset utf8: create database
            alter database d charset utf8: alter database
            drop schema d: drop database
            create table x (a int): create table
            drop table x, y: drop table; drop table
            rename table x to y: rename table
            truncate x: truncate table
            create unique index i on t (v): create index
            drop index uk on t: drop index
            create view v as select 1: create view
            drop view v: drop view
            flush tables: 
        "]],
    );
}

#[test]
fn a_clause_of_an_alter_without_a_name_of_its_own_is_alter_table() {
    check(
        "CREATE TABLE t (id int NOT NULL, v varchar(20), u int, PRIMARY KEY (id), \
             UNIQUE KEY uk (v), KEY k (u),
         CONSTRAINT fk FOREIGN KEY (u) REFERENCES p (x))",
        &[
            "alter table t add c int",
            "alter table t add c int first, add (d int, e int, index (d))",
            "alter table t drop v",
            "alter table t rename column v to w",
            "alter table t alter v set default 'a', alter v drop default",
            "alter table t add index i (v), add unique (u), add fulltext (v)",
            "alter table t add primary key (v)",
            "alter table t add check (id > 0), add foreign key (id) references p (x)",
            "alter table t drop index uk, drop key k",
            "alter table t drop primary key",
            "alter table t drop foreign key fk",
            "alter table t drop constraint uk, drop check c",
            "alter table t rename index uk to ux, alter index k invisible",
            "alter table t rename to u",
            "alter table t comment 'x', auto_increment=5, row_format=dynamic, force",
            "alter table t comment 'x' engine=myisam",
            "alter table t charset utf8mb4 collate utf8mb4_bin, collate utf8mb4_bin",
            "alter table t convert to character set utf8mb4",
            "alter table t partition by hash (id) partitions 4",
            "alter table t add partition (partition p1 values less than (9))",
            "alter table t drop partition p0",
            "alter table t truncate partition p0",
            "alter table t reorganize partition p0 into (partition p1 values less than (9))",
            "alter table t rebuild partition p0",
            "alter table t coalesce partition 2",
            "alter table t exchange partition p0 with table u",
            "alter table t remove partitioning",
        ],
        &expect![[r#"
            alter table t add c int: alter table
            alter table t add c int first, add (d int, e int, index (d)): alter table
            alter table t drop v: drop column
            alter table t rename column v to w: rename column
            alter table t alter v set default 'a', alter v drop default: modify default value
            alter table t add index i (v), add unique (u), add fulltext (v): modify constraint
            alter table t add primary key (v): modify constraint
            alter table t add check (id > 0), add foreign key (id) references p (x): modify constraint
            alter table t drop index uk, drop key k: drop index
            alter table t drop primary key: drop primary key
            alter table t drop foreign key fk: alter table
            alter table t drop constraint uk, drop check c: alter table
            alter table t rename index uk to ux, alter index k invisible: rename index + alter table
            alter table t rename to u: rename table
            alter table t comment 'x', auto_increment=5, row_format=dynamic, force: alter table
            alter table t comment 'x' engine=myisam: modify storage engine
            alter table t charset utf8mb4 collate utf8mb4_bin, collate utf8mb4_bin: modify charset + modify collation
            alter table t convert to character set utf8mb4: modify charset
            alter table t partition by hash (id) partitions 4: alter table
            alter table t add partition (partition p1 values less than (9)): alter table
            alter table t drop partition p0: drop table partition
            alter table t truncate partition p0: truncate table partition
            alter table t reorganize partition p0 into (partition p1 values less than (9)): reorganize table partition
            alter table t rebuild partition p0: rebuild table partition
            alter table t coalesce partition 2: coalesce table partition
            alter table t exchange partition p0 with table u: exchange table partition
            alter table t remove partitioning: alter table
        "#]],
    );
}

#[test]
fn a_changed_column_has_the_name_of_the_gravest_change() {
    check(
        "CREATE TABLE t (id int NOT NULL AUTO_INCREMENT, n int DEFAULT '1', \
             b tinyint(1) DEFAULT '0', u bigint unsigned,
         d decimal(10,2), f float, v varchar(20), c char(20), x binary(4), tx text, \
             e enum('a','b'), ts datetime(6),
         at timestamp NOT NULL DEFAULT '2020-01-01 00:00:00', now timestamp NULL DEFAULT \
             current_timestamp(),
         l varchar(5) CHARACTER SET latin1, q int, PRIMARY KEY (id), UNIQUE KEY uk (q), \
             KEY k (v, n))
         DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci",
        &[
            "alter table t modify n bigint default 1",
            "alter table t modify n smallint",
            "alter table t modify n int unsigned",
            "alter table t modify n bigint unsigned",
            "alter table t modify n varchar(10)",
            "alter table t modify d decimal(12,2)",
            "alter table t modify f double",
            "alter table t modify v varchar(30)",
            "alter table t modify v varchar(10)",
            "alter table t modify v char(30)",
            "alter table t modify v text",
            "alter table t modify v varbinary(20)",
            "alter table t modify tx varchar(255)",
            "alter table t modify c char(10)",
            "alter table t modify x binary(8)",
            "alter table t modify e enum('a','b','c')",
            "alter table t modify e enum('b','a')",
            "alter table t modify ts datetime",
            "alter table t modify ts timestamp(6)",
            "alter table t modify id int not null",
            "alter table t modify id bigint not null auto_increment",
            "alter table t modify id bigint primary key",
            "alter table t modify q bigint",
            "alter table t modify n int",
            "alter table t modify b bool default false comment 'x'",
            "alter table t modify at timestamp not null default '2020-01-01'",
            "alter table t modify now timestamp null default now()",
            "alter table t modify v varchar(20) default 'x'",
            "alter table t modify v varchar(20) character set latin1",
            "alter table t modify l varchar(5)",
            "alter table t modify v varchar(20) collate utf8mb4_unicode_ci",
            "alter table t modify v varchar(20) character set utf8mb4",
            "alter table t modify v varchar(20) character set utf8mb4 collate \
             utf8mb4_general_ci not null",
            "alter table t modify v varchar(20) after u",
            "alter table t change v w varchar(20) first",
            "alter table t change v w varchar(20)",
            "alter table t change v V varchar(20)",
            "alter table t modify nobody int",
        ],
        &expect![[r"
            alter table t modify n bigint default 1: alter table
            alter table t modify n smallint: value range decrease
            alter table t modify n int unsigned: precision decrease
            alter table t modify n bigint unsigned: value range decrease
            alter table t modify n varchar(10): modify column
            alter table t modify d decimal(12,2): precision decrease
            alter table t modify f double: modify column
            alter table t modify v varchar(30): alter table
            alter table t modify v varchar(10): value range decrease
            alter table t modify v char(30): modify column
            alter table t modify v text: alter table
            alter table t modify v varbinary(20): modify charset
            alter table t modify tx varchar(255): modify column
            alter table t modify c char(10): alter table
            alter table t modify x binary(8): precision decrease
            alter table t modify e enum('a','b','c'): alter table
            alter table t modify e enum('b','a'): value range decrease
            alter table t modify ts datetime: value range decrease
            alter table t modify ts timestamp(6): modify column
            alter table t modify id int not null: remove auto increment
            alter table t modify id bigint not null auto_increment: drop primary key
            alter table t modify id bigint primary key: alter table
            alter table t modify q bigint: drop unique key
            alter table t modify n int: modify default value
            alter table t modify b bool default false comment 'x': alter table
            alter table t modify at timestamp not null default '2020-01-01': alter table
            alter table t modify now timestamp null default now(): alter table
            alter table t modify v varchar(20) default 'x': modify default value
            alter table t modify v varchar(20) character set latin1: modify charset
            alter table t modify l varchar(5): modify charset
            alter table t modify v varchar(20) collate utf8mb4_unicode_ci: modify collation
            alter table t modify v varchar(20) character set utf8mb4: modify collation
            alter table t modify v varchar(20) character set utf8mb4 collate utf8mb4_general_ci not null: alter table
            alter table t modify v varchar(20) after u: modify columns order
            alter table t change v w varchar(20) first: modify columns order
            alter table t change v w varchar(20): rename column
            alter table t change v V varchar(20): alter table
            alter table t modify nobody int: alter table
        "]],
    );
}

#[test]
fn an_alter_that_cannot_be_parted_has_the_names_of_all_its_clauses() {
    check(
        "CREATE TABLE t (a int, b int, PRIMARY KEY (a), KEY i (a))",
        &[
            "alter table t comment 'x', rename column a to b, rename column b to a",
            "alter table t add index i (b), drop index i",
            "alter table t drop primary key, add primary key (b)",
        ],
        &expect![[r#"
            alter table t comment 'x', rename column a to b, rename column b to a: alter table + rename column
            alter table t add index i (b), drop index i: modify constraint + drop index
            alter table t drop primary key, add primary key (b): drop primary key + modify constraint
        "#]],
    );
}

#[test]
fn a_change_of_an_unknown_column_is_not_taken_for_harmless() {
    let kind = |sql: &str| {
        pieces(sql, &ParseContext::default(), "d").unwrap()[0].event_kind(None).map(|k| k.as_str())
    };
    assert_eq!(kind("alter table t modify d decimal(10,2)"), Some("modify column"));
    assert_eq!(kind("alter table t drop index uk"), Some("drop index"));
    assert_eq!(kind("create trigger x before insert on t for each row set @a = 1"), None);
}
