//! Schemathesis generates requests from the served document, and compares the responses with it:
//! `make schemathesis`.

use std::env;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::fixture::Api;

const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_schema_conformance";

/// Random names would only ever get errors.
const REAL_NAMES: &str = r#"[parameters]
task-name = "shop"
source-name = "s1"
schema-name = "shop"
table-name = "items"
"path.name" = "shop"
"#;

#[tokio::test]
#[ignore = "needs Schemathesis"]
async fn no_response_contradicts_the_document() -> Result<()> {
    let program = env::var("SCHEMATHESIS").context("SCHEMATHESIS must name the program")?;
    let n_examples = env::var("DM_EXAMPLES").unwrap_or_else(|_| "20".to_owned());
    let phases = env::var("DM_PHASES").unwrap_or_else(|_| "coverage,fuzzing".to_owned());
    let (api, databases) = Api::with_task().await?;
    api.expect(201, "POST tasks/templates", &databases.task_object("shop")).await?;

    // A new access rule would lock the remaining requests out.
    for (config, filter) in
        [(REAL_NAMES, "--include-method=GET"), ("", "--exclude-path-regex=ChangeAccess")]
    {
        std::fs::write(api.cluster.folder().join("schemathesis.toml"), config)?;
        let mut run = Command::new(&program);
        run.args([
            "run",
            &format!("{}/api/v1/dm.json", api.url),
            filter,
            "--checks",
            CHECKS,
            "--phases",
            &phases,
        ]);

        run.args([
            "--max-examples",
            &n_examples,
            "--request-timeout=120",
            "--suppress-health-check=all",
        ]);
        ensure!(
            run.current_dir(api.cluster.folder()).status().await?.success(),
            "Schemathesis found failures"
        );
    }

    assert_eq!(api.cluster.log_lines_with("panicked"), [""; 0]);

    Ok(())
}
