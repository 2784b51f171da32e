//! The verdicts of a real TiDB, for machines without one. A recording has the capabilities of both
//! servers, and for each form the verdict and the statements that TiDB got. If the current
//! translation gives other statements, no TiDB has seen them.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use dm_ddl::{
    CharsetDefaults, ParseContext, Treatment, pieces, table::SchemaDefaults, tracker::Tracker,
};
use dm_tests::Version;
use dm_translate::{CollationPolicy, Servers, Subject, Translation, Translator};

use super::forms::{self, Form};

/// The sources with a recording.
pub(super) const SOURCES: [Version; 2] = [Version::MYSQL_9_7, Version::MARIADB_10_11];
/// Of the schemas of all forms.
pub(super) const COLLATION: &str = "utf8mb4_general_ci";

/// The translation of each DDL of a form, or why it has none.
pub(super) fn translate(
    translator: &Translator,
    source: Version,
    form: &Form,
) -> Result<Vec<Result<Translation, String>>> {
    let capabilities = &translator.servers.source;
    let version = ParseContext::version_number(source.number);
    let context =
        ParseContext { flavor: capabilities.product.flavor(), version, ..ParseContext::default() };

    let defaults =
        CharsetDefaults { server: None, utf8mb4: capabilities.charsets.get("utf8mb4").cloned() };
    let schema = SchemaDefaults { charset: None, collation: Some(COLLATION.to_owned()) };
    let mut tracker = Tracker::new(true);
    let mut all = Vec::new();

    for sql in &form.statements {
        for piece in
            pieces(sql, &context, "d")?.iter().filter(|it| it.kind().treatment() == Treatment::Ddl)
        {
            let piece = piece.with_charsets(&defaults, Some(&schema))?;
            let before = piece.target().and_then(|table| tracker.table(&table));
            all.push(
                translator
                    .translate(&piece, Subject { before, ..Subject::default() })
                    .map_err(|it| it.to_string()),
            );
            tracker.apply(&piece);
        }
    }

    Ok(all)
}

fn path(source: Version) -> PathBuf {
    format!("{}/cases/servers/translation/{source}-to-tidb.txt", env!("CARGO_MANIFEST_DIR")).into()
}

/// `verdicts`: by the line of the form, for those that the source takes.
fn print(
    translator: &Translator,
    source: Version,
    verdicts: &BTreeMap<&str, String>,
) -> Result<String> {
    let Servers { source: from, target: to } = &translator.servers;
    let mut text = format!("{}\n{}\n", serde_json::to_string(from)?, serde_json::to_string(to)?);
    for Form { line, .. } in forms::parse(&[forms::DIALECTS, forms::ALTERS]) {
        let Some(verdict) = verdicts.get(line) else {
            writeln!(text, "\n{line}\n  not in this source")?;
            continue;
        };

        writeln!(text, "\n{line}\n  verdict: {verdict}")?;
        let is_ordinary = !line.contains('|');
        for translation in translate(translator, source, &Form::parse(line, "t"))?
            .into_iter()
            .skip(is_ordinary.into())
        {
            let Translation { steps, warnings } = translation.unwrap_or_default();
            for step in steps {
                let head = if step.n_fallbacks > 0 {
                    format!("instead of the next {}: ", step.n_fallbacks)
                } else {
                    String::new()
                };
                writeln!(text, "  {head}{}", step.piece.rename(&Clone::clone))?;
            }

            warnings.iter().try_for_each(|warning| writeln!(text, "  warning: {warning}"))?;
        }
    }

    Ok(text)
}

pub(super) fn write(
    translator: &Translator,
    source: Version,
    verdicts: &BTreeMap<&str, String>,
) -> Result<()> {
    Ok(fs::write(path(source), print(translator, source, verdicts)?)?)
}

/// The capabilities in a recording.
pub(crate) fn recorded_servers(source: Version) -> Result<Servers> {
    let text = fs::read_to_string(path(source))?;
    let mut lines = text.lines().map(serde_json::from_str);
    Ok(Servers {
        source: lines.next().context("the source")??,
        target: lines.next().context("the target")??,
    })
}

#[test]
fn tidb_gets_the_statements_that_a_real_one_has_taken() -> Result<()> {
    for source in SOURCES {
        let recorded = fs::read_to_string(path(source))?;
        let translator = Translator {
            servers: recorded_servers(source)?,
            policy: CollationPolicy::Loose,
            binary_columns: Default::default(),
            table_ids: Default::default(),
            unencrypted: Default::default(),
        };

        let entries = recorded.split("\n\n").filter_map(|entry| entry.split_once("\n  verdict: "));
        let verdicts = entries
            .filter_map(|(line, rest)| Some((line, rest.lines().next()?.to_owned())))
            .collect();
        let today = print(&translator, source, &verdicts)?;

        let (old, new) = recorded
            .split("\n\n")
            .zip(today.split("\n\n"))
            .find(|(old, new)| old != new)
            .unwrap_or_default();
        ensure!(
            recorded == today,
            "from {source}, recorded:\n{old}\ntoday:\n{new}\n\
             Run `translation` with a TiDB and DM_RECORD=1."
        );
    }

    Ok(())
}
