//! dmctl accepts every command that the web console prints, and reads the same values from it.

use dm_web::action::{Action, verbs};

#[test]
fn every_button_shows_a_valid_command() {
    for verb in verbs::ALL {
        let value = |name: &str| match name {
            "id" => "7".to_owned(),
            "mode" => "full".to_owned(),
            "action" => "exec".to_owned(),
            "method" => "compare".to_owned(),
            "block" => "server".to_owned(),
            "accept" | "revoke" | "lose" => "61700-0123456789".to_owned(),
            "max-downtime" | "max-hold" => "5s".to_owned(),
            "command" => "switch".to_owned(),
            "task" | "source" => format!("-{name}'s 🦀"),
            _ => format!("{name} `a`.$b"),
        };

        let names = || verb.arguments.iter().chain(verb.options);
        let action =
            names().fold(Action::new(verb), |action, name| action.with(name, &value(name)));
        let line = verb
            .switches
            .iter()
            .fold(action, |action, (name, _)| action.with(name, "on"))
            .command_line();

        let parsed = dmctl::command().try_get_matches_from(shlex::split(&line).unwrap());
        let mut matches = &parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }

        let values: Vec<_> =
            matches.ids().filter_map(|id| matches.get_raw(id.as_str())).flatten().collect();
        for name in names() {
            assert!(
                values.iter().any(|it| *it == value(name).as_str()),
                "{name} in {line}: {values:?}"
            );
        }
    }
}
