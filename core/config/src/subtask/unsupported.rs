//! Settings of the original DM that this version reads but cannot fulfil. They are refused, because
//! ignoring them would replicate other data than the user asked for. This never fails; the result
//! is a list of errors.

use super::SubtaskConfig;
use crate::{
    Error,
    task::{ImportMode, extra_args::ExtraArgs},
};

pub(super) fn of(subtask: &SubtaskConfig) -> Vec<Error> {
    let mut refusals = Vec::new();
    let mut refuse = |key, what: String, workaround| {
        refusals.push(Error::NotSupportedYet { key, what, workaround })
    };

    if subtask.mode.has_load() && subtask.load.import_mode != ImportMode::Logical {
        let what = format!("`import-mode: {}`", subtask.load.import_mode);
        refuse(
            "import-mode",
            what,
            "use `import-mode: logical`, or dump and import with TiDB Lightning: \
             see docs/special/large-databases.md",
        );
    }

    if subtask.mode.has_dump()
        && let Err(flag) = ExtraArgs::parse(&subtask.dump.extra_args)
    {
        let what = format!("`{flag}` in `extra-args` of `mydumpers`");
        refuse(
            "extra-args",
            what,
            "remove it; docs/reference/dump.md lists the supported flags and the alternatives",
        );
    }

    if subtask.mode.reads_dump() && subtask.dump.row_condition().is_some() {
        let what = format!("`where` with `task-mode: {}`", subtask.mode);
        refuse("where", what, "pass the condition to the tool that creates the dump");
    }

    refusals
}
