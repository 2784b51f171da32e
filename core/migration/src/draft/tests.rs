//! From choices to arguments and files.

use dm_config::{SourceConfig, db::Password};

use super::*;

fn login(address: &str, password: &str) -> Login {
    Login {
        address: address.into(),
        user: "a@b".into(),
        password: Password(password.into()),
        ..Login::default()
    }
}

/// Selects all `database/table`s. A repeated name is in a second source.
fn draft(tables: &str) -> Draft {
    let mut catalog = Catalog::new();
    for (database, name) in tables.split(' ').filter_map(|it| it.split_once('/')) {
        let table = catalog.entry(database.into()).or_default().entry(name.into()).or_default();
        table.sources.push(table.sources.len());
    }

    let sources = vec![login("db1", "s3cret%41")];
    let target = login("db2:4000", "");
    let draft = Draft { sources, target, catalog: catalog.into(), ..Draft::default() };
    let picked = draft.tables().map(|(name, _)| name).collect();
    Draft { picked, ..draft }
}

#[test]
fn merges_are_proposed_for_numbered_and_repeated_names() {
    for (tables, rules) in [
        ("shop_01/t shop_64/t shop_01_old/t", "shop_[0-9][0-9].*=shop.*"),
        ("a/t_9 a/t_10 a/t", "a.t_[0-9]*=a.t"),
        ("a1/t1 a2/t2", "a[0-9]*.*=a.* a[0-9]*.t[0-9]*=a.t"),
        ("a1/t a1/t", "a1.*=a1.*"),
        ("a/t a/t1 b/1 b/2", ""),
        ("a/t_1 a/t_2 a/t_1_old", ""),
    ] {
        let mut draft = draft(tables);
        assert!(draft.request().merge.is_empty());
        draft.accepted = draft.proposals().into_iter().map(|it| it.pattern).collect();
        assert_eq!(draft.request().merge.join(" "), rules);
        draft.migration().unwrap();
    }
}

#[test]
fn future_shards_are_included_unless_one_is_left_out() {
    let mut draft = draft("s1/t s2/t s3/t");
    draft.accepted.insert("s[0-9]*.*".into());
    assert_eq!(draft.request().tables, ["s[0-9]*.*"]);
    draft.picked.remove(&TableName::new("s3", "t"));
    assert_eq!(draft.request().tables, ["s1.*", "s2.*"]);
}

#[test]
fn every_selection_is_migrated_exactly_or_refused() {
    let all = draft("a.b/* a.b/[x] a.b/xy ~c/d,e ~c/<b>=");
    let names: Vec<_> = all.tables().map(|(name, _)| name).collect();
    for bits in 1..32_u32 {
        let picked = names
            .iter()
            .enumerate()
            .filter(|(idx, _)| (bits >> idx) & 1 == 1)
            .map(|(_, it)| it.clone());
        let draft = Draft { picked: picked.collect(), ..all.clone() };
        let migration = draft.migration().unwrap();
        assert!(names.iter().all(|it| migration.sources[0].selects(it) == draft.selects(it)));
    }

    let mut twins = draft("a/t a/T");
    twins.picked.remove(&TableName::new("a", "T"));
    let source = twins.migration().unwrap().sources.remove(0);
    assert_eq!(["t", "T"].map(|name| source.selects(&TableName::new("a", name))), [true, false]);

    let mut same_names = draft("a/t.1 a/t,1");
    same_names.picked.remove(&TableName::new("a", "t,1"));
    assert_eq!(same_names.migration().unwrap_err().code, AMBIGUOUS_NAME.number);

    same_names.picked.clear();
    assert_eq!(same_names.migration().unwrap_err().code, NO_TABLES.number);
}

#[test]
fn secrets_reach_the_files_but_not_the_arguments() {
    let mut draft = draft("a/t");
    let source = &mut draft.sources[0];
    (source.tls_mode, source.ca_pem) = ("VERIFY_IDENTITY".into(), "CA".into());
    (source.cert_pem, source.key_pem) = ("CERT".into(), Password("s3cret key".into()));
    assert!(!format!("{:?} {draft:?}", draft.request().urls).contains("s3cret"));

    let files = draft.files(&draft.migration().unwrap());
    let stored = SourceConfig::parse(&files.sources[0]).unwrap().0.database(None).unwrap();
    assert_eq!(stored, draft.sources[0].config().unwrap());
    assert_eq!((stored.user.as_str(), stored.password.0.as_str()), ("a@b", "s3cret%41"));
    assert_eq!(&stored.tls.unwrap().ca_pem.unwrap()[..], b"CA");
}

#[test]
fn a_password_is_kept_only_for_its_server() {
    let mut saved = login("db1", "s3cret");
    saved.update(login("db1", ""));
    assert_eq!(saved.password.0, "s3cret");

    saved.update(login("other", ""));
    assert_eq!(saved.password.0, "");

    saved.update(login("mysql://app:s3cret@db1", ""));
    assert_eq!(saved.address, "");
}
