//! Checks inverted rules with the matcher of `dm-rules`, for every name of a small world.

use super::*;

const DATABASES: [&str; 5] = ["app", "app2", "app_new", "moved", "other"];
const TABLES: [&str; 4] = ["t", "u", "history", "fresh"];

fn name(text: &str) -> TableName {
    let (schema, table) = text.split_once('.').unwrap();
    TableName::new(schema, table)
}

fn texts(words: &str) -> Vec<String> {
    words.split_whitespace().map(str::to_owned).collect()
}

fn patterns(words: &str) -> Vec<TablePattern> {
    words
        .split_whitespace()
        .map(name)
        .map(|it| TablePattern { db_name: it.schema, tbl_name: it.table })
        .collect()
}

/// From words like `app=moved` and `app.t=app.u`.
fn routes(words: &str) -> Vec<route::Rule> {
    let split = |text: &str| {
        text.split_once('.').map_or((text.into(), String::new()), |(a, b)| (a.into(), b.into()))
    };
    let route = |word: &str| {
        let (from, to) = word.split_once('=').unwrap();
        let (schema_pattern, table_pattern) = split(from);
        let (target_schema, target_table) = split(to);

        route::Rule {
            schema_pattern,
            table_pattern,
            target_schema,
            target_table,
            ..route::Rule::default()
        }
    };

    words.split_whitespace().map(route).collect()
}

fn catalog(tables: impl IntoIterator<Item = TableName>) -> Catalog {
    let tables: BTreeSet<_> = tables.into_iter().collect();
    Catalog {
        databases: tables.iter().map(|it| it.schema.clone()).collect(),
        tables,
        lowers_names: false,
    }
}

fn listed(words: &str) -> Catalog {
    catalog(words.split_whitespace().map(name))
}

fn task(do_dbs: &str, except_tables: &str, route_words: &str) -> Coverage {
    let list = block_allow::Rule {
        do_dbs: texts(do_dbs),
        except_tables: patterns(except_tables),
        ..Default::default()
    };
    Coverage { list, routes: routes(route_words), ..Coverage::default() }
}

/// Where each covered name of the world goes.
fn images(coverage: &Coverage) -> BTreeMap<TableName, TableName> {
    let (list, router) = coverage.compile().unwrap();
    let world =
        DATABASES.iter().flat_map(|schema| TABLES.map(|table| TableName::new(*schema, table)));

    world
        .filter(|it| list.allows_table(it))
        .map(|it| (it.clone(), router.route_table(&it, "").unwrap().table))
        .collect()
}

fn all_lists() -> Vec<block_allow::Rule> {
    let mut lists = Vec::new();
    for (do_dbs, ignore_dbs) in
        [("", ""), ("", "other"), ("", "m*"), ("app", ""), ("app*", "app2"), ("~^app other", "")]
    {
        for (do_tables, ignore_tables) in
            [("", ""), ("", "app.history"), ("*.t app.u", "*.t"), ("a*.* m*.u", "")]
        {
            for except_tables in ["", "*.history", "app.u moved.t", "app*.h*"] {
                lists.push(block_allow::Rule {
                    do_dbs: texts(do_dbs),
                    ignore_dbs: texts(ignore_dbs),
                    do_tables: patterns(do_tables),
                    ignore_tables: patterns(ignore_tables),
                    except_tables: patterns(except_tables),
                    except_dbs: Vec::new(),
                });
            }
        }
    }

    lists
}

#[test]
fn a_name_is_covered_if_and_only_if_its_preimage_is() {
    const ROUTES: [&str; 12] = [
        "",
        "app=moved",
        "*=moved",
        "app=app_new",
        "app=other",
        "app=app2 app2=app",
        "app=moved app.*=moved",
        "app.t=app.fresh",
        "app.t=app.u app.u=app.t",
        "app.t=moved.fresh",
        "app.t=app2.fresh",
        "app=moved app.t=moved.fresh",
    ];

    let source = listed("app.t app.u app.history app2.t other.t");
    for route_words in ROUTES {
        let mut n_inverted = 0;
        for list in all_lists() {
            let task = Coverage { list, routes: routes(route_words), ..Coverage::default() };
            let there = images(&task);
            let target = catalog(source.tables.iter().filter_map(|it| there.get(it).cloned()));
            let inverse = match invert(&task, &source, &target) {
                Ok(inverse) => inverse,
                Err(error) => {
                    assert!(!route_words.is_empty(), "{error}: {task:?}");
                    continue;
                }
            };

            n_inverted += 1;

            // A name that a route has taken over leads back to the routed one.
            let (list, router) = task.compile().unwrap();
            let is_renamed_to = |to: &str| {
                DATABASES.iter().any(|database| {
                    *database != to
                        && list.allows_schema(database)
                        && router.route_schema(database).unwrap() == to
                })
            };

            let has_table_route =
                |it: &TableName| route_words.contains(&format!("{}.{}=", it.schema, it.table));
            let is_shadowed = |from: &TableName, to: &TableName| {
                let is_taken =
                    there.iter().any(|(other, image)| image == to && has_table_route(other));
                !has_table_route(from)
                    && (is_taken || (from.schema == to.schema && is_renamed_to(&to.schema)))
            };

            let kept = || there.iter().filter(|(from, to)| !is_shadowed(from, to));
            let expected: BTreeMap<_, _> =
                kept().map(|(from, to)| (to.clone(), from.clone())).collect();
            assert_eq!(images(&inverse.coverage), expected, "{task:?}\n{inverse:?}");

            let again = invert(
                &inverse.coverage,
                &target,
                &catalog(kept().map(|it| it.0.clone()).filter(|it| source.tables.contains(it))),
            );
            let expected: BTreeMap<_, _> =
                kept().map(|(from, to)| (from.clone(), to.clone())).collect();
            assert_eq!(
                images(&again.unwrap_or_else(|_| panic!("{task:?}\n{inverse:?}")).coverage),
                expected,
                "{task:?}\n{inverse:?}"
            );
        }

        assert!(n_inverted > 0, "{route_words}");
    }
}

#[test]
fn an_excluded_table_stays_out_and_protects_its_database() {
    let inverse = invert(
        &task("app", "*.history", "app=moved"),
        &listed("app.t app.history"),
        &listed("moved.t"),
    )
    .unwrap();
    assert_eq!(inverse.coverage, task("moved", "*.history", "moved=app"));
    assert_eq!(inverse.partial_databases, ["moved"]);

    let whole = invert(&task("app", "", ""), &listed("app.t other.t"), &listed("app.t")).unwrap();
    assert!(whole.partial_databases.is_empty());
}

#[test]
fn foreign_objects_stay_out_and_new_ones_are_covered() {
    let inverse =
        invert(&task("app*", "", ""), &listed("app.t"), &listed("app.t app.u app2.t other.t"))
            .unwrap();
    assert_eq!(inverse.foreign, ["`app2`", "`app`.`u`"]);

    let (list, _) = inverse.coverage.compile().unwrap();
    assert!(!list.allows_schema("app2") && !list.allows_table(&name("app.u")));
    assert!(list.allows_table(&name("app_new.t")) && list.allows_table(&name("app.fresh")));
}

#[test]
fn the_former_name_of_a_database_is_not_covered() {
    let inverse = invert(&task("", "", "app=moved"), &listed("app.t"), &listed("moved.t")).unwrap();
    assert!(!inverse.coverage.compile().unwrap().0.allows_schema("app"));
}

#[test]
fn a_foreign_name_is_excluded_without_its_twin() {
    let target = listed("app.t app.T App.u");
    let inverse = invert(&task("app", "", ""), &listed("app.t"), &target).unwrap();
    let (list, _) = inverse.coverage.compile().unwrap();

    let covered: Vec<_> = target.tables.iter().filter(|it| list.allows_table(it)).collect();
    assert_eq!(covered, [&name("app.t")]);
}

#[test]
fn names_get_their_spelling_back() {
    let target = Catalog { lowers_names: true, ..listed("shop.orders shop.t") };
    let task = Coverage { case: CaseSensitivity::Sensitive, ..task("Shop", "", "") };
    let (list, router) =
        invert(&task, &listed("Shop.Orders Shop.t"), &target).unwrap().coverage.compile().unwrap();
    for (there, here) in [("shop.orders", "Shop.Orders"), ("shop.t", "Shop.t")] {
        assert!(list.allows_table(&name(there)));
        assert_eq!(router.route_table(&name(there), "").unwrap().table, name(here));
    }
}

#[test]
fn merges_and_open_routes_have_no_inverse() {
    let error = |do_dbs, routes| {
        invert(&task(do_dbs, "", routes), &listed("app.t app.u app2.v"), &Catalog::default())
            .unwrap_err()
            .to_string()
    };

    assert!(error("app", "app.t=app.u").ends_with("into `app`.`u`"));
    assert!(error("app app2", "app*=moved").ends_with("into `moved`"));
    assert!(error("app*", "~^app$=moved").contains("`~^app$`"));
    assert!(error("app", "app=moved app.t=app.t").contains("cannot select `app`.`t`"));
    assert!(error("app", "app.t*=moved").contains("`app.t*`"));
}

#[test]
fn a_union_selects_the_tables_of_all_sources_and_no_other_existing_one() {
    let catalog = |tables: &str| {
        let tables: BTreeSet<TableName> = tables.split_whitespace().map(name).collect();
        let databases = tables.iter().map(|table| table.schema.clone()).collect();
        Catalog { databases, tables, lowers_names: false }
    };
    let list = block_allow::Rule { do_dbs: texts("app*"), ..block_allow::Rule::default() };
    let task = Coverage { list, ..Coverage::default() };
    let target = catalog("app.t app.u app.history app2.t app_own.t other.t");

    let inverses =
        ["app.t", "app.u app2.t"].map(|own| invert(&task, &catalog(own), &target).unwrap());
    let (union, _) = unite(&inverses, &target).unwrap().coverage.compile().unwrap();

    let all = target.tables.iter().cloned().chain([name("app.fresh"), name("app_new.t")]);
    let selected: BTreeSet<TableName> = all.filter(|table| union.allows_table(table)).collect();
    assert_eq!(selected, catalog("app.t app.u app2.t app.fresh app_new.t").tables);
}
