//! Shows that the validators can still report after all faults: once they call the target valid, it
//! gets one damaged row for each of them, and one extra row.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::wait;
use mysql_async::prelude::Queryable;

use crate::{
    check::{
        Finding,
        validation::{DAMAGE, check_damage},
    },
    data::TASKS,
    environment::{Environment, connect},
    samples::{Samples, validation},
};

const LIMIT: Duration = Duration::from_secs(90);
const PACE: Duration = Duration::from_secs(1);

/// Each statement, and the difference that it causes.
const PLANTED: [(&str, &str); 5] = [
    (
        "UPDATE bank.accounts SET balance = balance + 1 WHERE id = 10001",
        "bank.accounts changed id=10001",
    ),
    ("DELETE FROM optimistic.items WHERE id = 4000", "optimistic.items missing id=4000"),
    ("INSERT INTO bank_2.tokens VALUES (99, 0)", "bank_2.tokens extra id=99"),
    ("DELETE FROM pessimistic.items WHERE id = 1000", "pessimistic.items missing id=1000"),
    ("UPDATE pessimistic.items SET n = n + 1 WHERE id = 5000", "pessimistic.items changed id=5000"),
];

pub(super) async fn check(env: &Environment, samples: &Samples) -> Finding {
    match plant(env, samples).await {
        Ok(reported) => {
            check_damage(&PLANTED.map(|(_, difference)| difference.to_owned()), &reported)
        }
        Err(error) => super::unknown(DAMAGE, &error),
    }
}

/// Returns the differences that were reported afterwards.
async fn plant(env: &Environment, samples: &Samples) -> Result<Vec<String>> {
    for (task, _) in TASKS {
        env.insist(&["validation", "update", task, "--budget", "100%"], None).await?;
    }

    let is_valid = || async { Ok(validation::sample(env, samples).await?.then_some(())) };
    wait::until_every(PACE, "the verdict `valid`", LIMIT, is_valid).await?;

    let mut target = connect(env.target_opts()).await?;
    for (sql, _) in PLANTED {
        target.query_drop(sql).await?;
        ensure!(target.affected_rows() == 1, "`{sql}` changed no row");
    }

    let is_complete = || async { Ok((reported(env).await?.len() >= PLANTED.len()).then_some(())) };
    let _checked_by_the_caller =
        wait::until_every(PACE, "the differences", LIMIT, is_complete).await;

    wait::until_every(PACE, "the list of differences", LIMIT, || async {
        reported(env).await.map(Some)
    })
    .await
}

async fn reported(env: &Environment) -> Result<Vec<String>> {
    let of_tasks = TASKS.map(|(task, _)| validation::differences(env, task));
    Ok(futures::future::try_join_all(of_tasks).await?.concat())
}
