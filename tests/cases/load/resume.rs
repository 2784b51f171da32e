//! A load that is killed continues with every row exactly once. The crash matrix covers the
//! individual fail points.

use anyhow::{Result, ensure};
use dm_tests::{subtask::LIMIT, wait};

use crate::load::fixture::{Fixture, loader};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyless_table_resumes_within_a_file_and_only_from_the_same_bytes() -> Result<()> {
    let mut fixture = Fixture::mariadb("load").await?;

    // Two segments.
    let bag = "CREATE TABLE shop.bag (n INT, t TEXT) SELECT seq DIV 2 n, REPEAT('x', 4000) t \
               FROM shop.seq_1_to_5000";
    fixture.pair.on_source(&[bag]).await?;
    fixture.mysqldump(&["shop"]).await?;
    fixture.shell("zstd -q --rm shop.sql").await?;
    fixture.pair.sections = "throttle: {copy-rows-per-second: 50}".to_owned();

    let mut n_rows = 0;
    for _kill in 0..2 {
        let run = fixture.pair.spawn().await?;
        n_rows = wait::until("more rows", LIMIT, || async {
            Ok(fixture
                .pair
                .number_on_target("SELECT COUNT(*) FROM shop.bag")
                .await
                .ok()
                .filter(|n| *n > n_rows))
        })
        .await?;

        run.abort().await;
    }

    ensure!(n_rows < 5000);

    fixture.pair.sections.clear();
    fixture.shell("mkdir moved; mv shop.sql.zst moved").await?;
    fixture.fails(61310, "shop.sql.zst").await?;
    fixture.shell("zstd -dc moved/shop.sql.zst | sed s/xxx/xyx/ | zstd -q -o shop.sql.zst").await?;
    fixture.fails(61305, "\"shop.sql.zst\" at offset").await?;
    fixture.pair.instance = loader(fixture.dir.path().join("moved"));
    fixture.load().await?;

    let checksum = "SELECT SUM(CRC32(CONCAT(n, t))) FROM shop.bag";
    ensure!(fixture.pair.target.text(checksum).await? == fixture.pair.source.text(checksum).await?);

    Ok(())
}
