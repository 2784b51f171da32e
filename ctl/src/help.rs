//! The layout of `dmctl --help`. Each command declares its own description, flags and examples.

use std::fmt::Write;

use clap::Command;

/// The headings of the help, each with the names of its commands. Every visible command is in one
/// group.
pub const GROUPS: &[(&str, &[&str])] = &[
    (
        "Migrate",
        &[
            "migrate",
            "query-status",
            "explain",
            "throttle",
            "validation",
            "prepare",
            "mirror",
            "check-statements",
            "cutover",
            "rollback",
        ],
    ),
    (
        "Manage sources and tasks",
        &[
            "operate-source",
            "check-task",
            "start-task",
            "pause-task",
            "resume-task",
            "stop-task",
            "config",
        ],
    ),
    (
        "Manage relay logs",
        &["start-relay", "stop-relay", "pause-relay", "resume-relay", "purge-relay"],
    ),
    (
        "Resolve errors",
        &[
            "show-refused-row",
            "table",
            "binlog",
            "binlog-schema",
            "shard-ddl-lock",
            "support-bundle",
        ],
    ),
    (
        "Manage the cluster",
        &[
            "list-member",
            "offline-member",
            "transfer-leader",
            "operate-leader",
            "transfer-source",
            "drain-worker",
            "rebalance",
            "backup",
        ],
    ),
    ("Control access", &["access", "audit"]),
    ("Tools", &["encrypt", "completion", "man"]),
];

/// Lists the commands of `dmctl` under the headings of [`GROUPS`]; clap itself has only one list.
pub(crate) fn grouped(dmctl: Command) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _infallible = writeln!(template, "\n{title}:");
        for command in names.iter().filter_map(|name| dmctl.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _infallible = writeln!(template, "  {name:<16}  {about}");
        }
    }

    let template = format!(
        "{template}\nOptions:\n{{options}}\n\n\
         `dmctl COMMAND --help` shows a command's flags and examples. Without a command, \
         dmctl opens a prompt."
    );

    dmctl.help_template(template).mut_subcommands(with_examples_of_subcommands)
}

/// A command without examples of its own shows the first example of each subcommand.
fn with_examples_of_subcommands(command: Command) -> Command {
    let inherited: Vec<String> =
        command.get_subcommands().filter_map(|inner| examples(inner).into_iter().next()).collect();
    if command.get_after_help().is_some() || inherited.is_empty() {
        return command;
    }
    command.after_help(format!("Examples:\n  {}", inherited.join("\n  ")))
}

fn examples(command: &Command) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    text.lines()
        .map(str::trim)
        .filter(|line| line.starts_with("dmctl "))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visible(command: &Command) -> impl Iterator<Item = &Command> {
        command.get_subcommands().filter(|inner| !inner.is_hide_set())
    }

    fn check(path: &str, command: &Command) {
        assert!(command.get_about().is_some(), "`{path}` has no description");
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            assert!(
                argument.get_help().is_some(),
                "`{path}` does not explain `{}`",
                argument.get_id()
            );
        }

        let examples = examples(command);
        assert!(
            path == "dmctl" || examples.iter().any(|line| line.starts_with(path)),
            "`{path}` has no example"
        );

        for line in examples {
            let words = shlex::split(&line)
                .unwrap()
                .into_iter()
                .take_while(|word| ![">", "<", "|", "&&"].contains(&&**word));
            crate::command()
                .try_get_matches_from(words)
                .unwrap_or_else(|error| panic!("{line}\n{error}"));
        }

        visible(command).for_each(|inner| check(&format!("{path} {}", inner.get_name()), inner));
    }

    #[test]
    fn every_command_explains_its_flags_and_has_a_valid_example() {
        crate::command().debug_assert();
        check("dmctl", &crate::command());
    }

    #[test]
    fn the_help_lists_every_command_once() {
        let help = crate::command().render_help().to_string();
        for name in visible(&crate::command()).map(Command::get_name) {
            assert_eq!(
                help.matches(&format!("\n  {name} ")).count(),
                1,
                "`{name}` must be in one of GROUPS"
            );
        }
    }
}
