//! Decoding a binlog file of 300 MB: events cut, checked, and every value of every 12-column row
//! read, on one thread.

use std::{fs, io::Write};

use anyhow::{Context, Result};
use dm_binlog::{Body, Decoder, Tables, Value};
use dm_model::Flavor;

use super::{
    Options,
    data::Data,
    decode,
    measurements::{Goal, Series, Verdicts},
    process,
};

/// Prints rates of all repetitions.
///
/// # Errors
/// The file cannot be read or decoded.
pub fn run(
    options: &Options,
    data: &Data,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let path = data.binlog_folder().join("mysql-bin.000001");
    let file = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    let frames = decode::frames(&file)?;

    let mut per_cpu = Series::default();
    let mut mb_per_cpu = Series::default();
    let mut n_rows = 0;
    for _ in 0..options.n_repetitions().max(3) {
        let before = process::thread_cpu_seconds()?;
        n_rows = decode_all(&frames)?;
        let seconds = (process::thread_cpu_seconds()? - before).max(1e-3);
        per_cpu.push(n_rows as f64 / seconds / 1e6);
        mb_per_cpu.push(file.len() as f64 / seconds / 1e6);
    }

    let mb = file.len() / 1_000_000;
    writeln!(
        out,
        "decode: {mb} MB of binlog, {n_rows} rows of 12 columns, checksums checked, one thread"
    )?;
    writeln!(out, "  million rows per CPU second  {}", per_cpu.text(2))?;
    writeln!(out, "  MB per CPU second            {}", mb_per_cpu.text(0))?;

    verdicts.add(
        format!("decode {mb} MB, 12 columns: rows per CPU second"),
        Goal::AtLeast(2.0),
        " M",
        per_cpu,
    );

    Ok(())
}

fn decode_all(frames: &[&[u8]]) -> Result<u64> {
    let mut decoder = Decoder::new(Flavor::MariaDb);
    let mut tables = Tables::new();
    let mut n_rows = 0;

    for frame in frames {
        match decoder.decode(frame).context("decode an event")?.body {
            Body::TableMap(map) => {
                tables.learn(&map).context("learn a table map")?;
            }
            Body::Rows(rows) if !rows.is_dummy() => {
                let table = tables.get(rows.table_id).context("find a table map")?;
                let mut before: Vec<Value<'_>> = Vec::new();
                let mut after: Vec<Value<'_>> = Vec::new();
                let mut reader = rows.reader(&table.plan).context("read rows")?;
                while reader.next(&mut before, &mut after).context("read a row")? {
                    n_rows += 1;
                    std::hint::black_box((&before, &after));
                }
            }
            _ => {}
        }
    }

    Ok(n_rows)
}
