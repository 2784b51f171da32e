//! Cascades among the changes that DM may have written already.

use super::*;

#[test]
fn a_cascade_that_the_replay_cannot_correct_stops_unless_it_is_accepted() {
    let mut binlog = Binlog::new(Shape::MariaDb);
    binlog.begin();
    binlog.table_map(1, &t(), 2);
    binlog.update(1, &[(vec![Some(1), None], vec![Some(2), None])]);
    binlog.commit();

    for (rule, until, is_accepted, code) in [
        ("CASCADE", binlog.end, false, Some(60641)),
        ("CASCADE", binlog.end, true, None),
        ("CASCADE", 4, false, None),
        ("SET NULL", binlog.end, false, None),
    ] {
        let until = dm_model::Location::new(
            dm_model::BinlogPosition::new(crate::engine::testbed::FILE, until),
            None,
        );
        let replay = Some(dm_original_checkpoint::replay::Replay {
            server: String::new(),
            until,
            ahead: Vec::new(),
            is_accepted,
        });

        let config = Config { cascades: true, replay, ..config(Shape::MariaDb) };
        let start = Start { children: vec![t()], ..start(Shape::MariaDb, &config) };
        let create = format!(
            "CREATE TABLE t (id INT KEY, v INT, FOREIGN KEY (v) REFERENCES t (id) ON UPDATE {rule})"
        );
        let ended = Script::new(config, start, &create).run(&binlog);
        assert_eq!(
            ended.err().map(|stop| stop.report.code),
            code,
            "{rule}, accepted: {is_accepted}"
        );
    }
}
