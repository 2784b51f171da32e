//! What runs at the same time when the target is TiDB.

use dm_row::literal::Dialect;

use super::*;

fn script(create: &str) -> Script {
    let mut config = Config { dialect: Dialect::TiDb, ..config(Shape::MariaDb) };
    (config.limits.n_appliers, config.limits.batch_rows) = (16, 100);
    Script::new(config.clone(), start(Shape::MariaDb, &config), create)
}

#[test]
fn a_waiting_ddl_stops_only_what_depends_on_it() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.statement("s", "ALTER TABLE t ADD INDEX (v)");
    one_insert(&mut binlog, &t(), 2);
    binlog.statement("s", "ALTER TABLE t ADD INDEX (v, id)");
    binlog.statement("s", "ALTER TABLE u ADD UNIQUE (v)");
    one_insert(&mut binlog, &TableName::new("s", "u"), 5);
    binlog.statement("s", "CREATE TABLE w LIKE t");

    let mut script = script(CREATE);
    script.held = Some(Vec::new());
    script.run(&binlog).unwrap();

    let work = ["ddl 1.0", "transactions 2", "ddl 3.0", "ddl 4.0", "transactions 5", "ddl 6.0"];
    assert_eq!(
        work.map(|it| script.log.contains(it)),
        [true, true, false, true, false, false],
        "{}",
        script.log
    );

    for answer in script.held.take().unwrap_or_default() {
        script.input(answer).unwrap();
    }
    assert!(work.iter().all(|it| script.log.contains(it)), "{}", script.log);
}

/// The target commits nothing, so every batch stays in flight.
#[test]
fn inserts_keep_all_appliers_busy_with_one_statement_each_whatever_the_key() {
    for create in [CREATE, "CREATE TABLE t (id INT NOT NULL, v INT)"] {
        let mut binlog = Binlog::new(Shape::MariaDb);
        (0..1_600).for_each(|id| one_insert(&mut binlog, &t(), id));

        let mut script = script(create);
        let location = script.engine.stream_location().clone();
        let mut inputs: Vec<Input> =
            binlog.stream(&location.position).into_iter().rev().map(Input::RawEvent).collect();
        inputs.push(Input::StreamStarted { location, server_uuid: "uuid-a".into() });

        let mut n_statements = Vec::new();
        let mut n_rows = 0;
        while let Some(input) = inputs.pop() {
            script.engine.handle(script.now, input).unwrap();
            while let Some(command) = script.engine.poll() {
                if let Command::Run { batch, .. } = command {
                    n_statements
                        .push(batch.statements(crate::apply::fallback::Strategy::Shared).len());
                    n_rows += batch.n_rows;
                } else {
                    inputs.extend(script.answer(command));
                }
            }
        }

        assert_eq!((n_statements, n_rows), (vec![1; 16], 1 + 15 * 100), "{create}");
    }
}

#[test]
fn steps_follow_a_whole_alter_only_if_the_target_refuses_it() {
    use dm_translate::Product;

    for (outcome, wanted) in [(DdlOutcome::Committed, &[][..]), (DdlOutcome::FallBack, &[1, 2, 3])]
    {
        let mut config = config(Shape::MariaDb);
        std::sync::Arc::make_mut(&mut config.translator).servers.target.product = Product::TiDb;

        let mut binlog = Binlog::new(Shape::MariaDb);
        binlog.statement("s", "CREATE TABLE p (id INT, v INT, UNIQUE u (v))");
        binlog.statement("s", "ALTER TABLE p DROP KEY u, ADD UNIQUE w (v, id)");

        let mut script = Script::new(config.clone(), start(Shape::MariaDb, &config), CREATE);
        script.held = Some(Vec::new());
        script.run(&binlog).unwrap();

        let mut steps = Vec::new();
        while let Some(Input::DdlDone { transaction, piece, .. }) =
            script.held.as_mut().and_then(Vec::pop)
        {
            steps.extend(Some(piece).filter(|piece| *piece > 0));
            let outcome = if (transaction.0, piece) == (2, 0) {
                outcome.clone()
            } else {
                DdlOutcome::Committed
            };
            script.input(Input::DdlDone { transaction, piece, outcome }).unwrap();
        }

        assert!(steps == wanted && script.log.ends_with("drained\n"), "{}", script.log);
    }
}
