//! `completion` and `man`: both are generated from the definitions of the commands, and need no
//! master.

use std::path::Path;

use anyhow::{Context, Result};
use clap_complete::Shell;

use super::CommandOutput;
use crate::app;

pub(super) fn completion(shell: Shell) -> CommandOutput {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut app::definition(), "dmctl", &mut script);
    CommandOutput::text(String::from_utf8_lossy(&script))
}

pub(super) fn man_pages(folder: &Path) -> Result<CommandOutput> {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(app::definition(), folder));
    written.with_context(|| format!("can't write to {}", folder.display()))?;
    Ok(CommandOutput::text(format!("The man pages are in {}.", folder.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_and_pages_know_the_options_of_the_commands() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            assert!(completion(shell).text.contains("max-downtime"), "{shell}");
        }

        let folder = tempfile::tempdir().unwrap();
        man_pages(folder.path()).unwrap();
        assert!(
            std::fs::read_to_string(folder.path().join("dmctl-binlog-skip.1"))
                .unwrap()
                .contains(r"binlog\-pos")
        );
    }
}
