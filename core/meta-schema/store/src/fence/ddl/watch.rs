//! Follows a DDL on a second connection while its own connection waits for the answer.
//!
//! This only feeds the status display, so the loop reconnects after any error. `sent` is the DDL's
//! intent. TiDB runs DDL as a job, except for a row step, which is DML.

use std::time::Duration;

use dm_fence::{Intent, as_row_step};
use dm_mysql::{Connector, Product, Purpose, Result, connector::background};
use mysql_async::prelude::Queryable;

use crate::fence::{
    ddl::{activity, activity::Activity},
    running_ddl,
    running_ddl::StatementState,
};

/// Most DDLs end within this time and need no second connection.
const INTERVAL: Duration = Duration::from_secs(1);

/// Reports to `notify` what the statement of connection `id` is doing, until the future is dropped.
pub(super) async fn watch(
    connector: &Connector,
    (product, id): (Product, u64),
    sent: &Intent,
    notify: &(dyn Fn(Activity) + Send + Sync),
) -> ! {
    loop {
        tokio::time::sleep(INTERVAL).await;

        let watched: Result<()> = async {
            let mut conn = background::run(connector.for_purpose(Purpose::Check).connect()).await?;
            while conn.ping().await.is_ok() {
                if product != Product::TiDb || as_row_step(&sent.statement).is_some() {
                    notify(activity::of_connection(&mut conn, product, id).await);
                } else if let Some(StatementState::Job(job)) =
                    running_ddl::job(&mut conn, sent).await?
                {
                    notify(activity::of_job(&mut conn, &job, &sent.target).await);
                }
                tokio::time::sleep(INTERVAL).await;
            }

            Ok(())
        }
        .await;

        if let Err(error) = watched {
            tracing::debug!(error = %dm_model::error::Chain(&error), "cannot watch a DDL");
        }
        notify(Activity::Unknown);
    }
}
