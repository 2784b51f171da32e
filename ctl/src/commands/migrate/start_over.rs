//! The command that copies again after a rollback: this process's own, with `--start-over`. It
//! never has a password.

use dm_model::shell_word;

use super::screen::printable;
use crate::args::concealed;

/// Empty at dmctl's prompt, where the process's arguments are not those of `migrate`.
pub(super) fn advice() -> String {
    let Some(line) = command(&concealed::arguments()) else { return String::new() };
    printable(&format!(
        "To migrate again afterwards, drop the migrated tables and events in the target, and run:\n\
         {line}"
    ))
}

fn command(words: &[String]) -> Option<String> {
    if !words.iter().any(|word| word == "migrate") {
        return None;
    }

    let mut line = vec!["dmctl".to_owned()];
    for word in
        words.iter().filter(|word| !["--start-over", "--take-over"].contains(&word.as_str()))
    {
        line.push(shell_word(&without_password(word)));
    }

    Some(line.join(" ") + " --start-over")
}

/// Splits a URL as `dm_migration` does. `migrate` asks for a password that its URL lacks.
fn without_password(word: &str) -> String {
    let stripped = word.split_once("://").and_then(|(scheme, rest)| {
        let (login, server) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://{}@{server}", login.split_once(':')?.0))
    });
    stripped.unwrap_or_else(|| word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_keeps_the_arguments_and_drops_the_passwords() {
        let words = [
            "migrate",
            "mysql://dm:hush:p@ss@db1:3306/shop",
            "tidb://root@db2:4000",
            "--take-over",
            "--tables",
            "a*",
        ];
        let line = command(&words.map(str::to_owned)).unwrap();
        assert_eq!(
            shlex::split(&line).unwrap(),
            [
                "dmctl",
                "migrate",
                "mysql://dm@db1:3306/shop",
                "tidb://root@db2:4000",
                "--tables",
                "a*",
                "--start-over"
            ]
        );
        assert_eq!(command(&["--master-addr=:8261".to_owned()]), None);
    }
}
