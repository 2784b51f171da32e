//! Suspends a source's trigger or event only if it can be restored (ADR 72).

use dm_cutover::{
    object::{Creation, Kind},
    script::Section,
};
use dm_mysql::{Result, inspector::Inspector};

use crate::definitions::check_object;

/// How a trigger or an enabled event returns to its source, as checked by that server.
#[derive(Debug, Clone)]
pub struct Restoration(Creation);

impl Restoration {
    /// Has `source` parse the text of the script as one statement. Executes nothing, but changes the session as
    /// [`check_object`] does.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn check(source: &mut Inspector, active: &Creation) -> Result<Self> {
        let mut creation = active.in_source();
        if creation.refusal.is_none() {
            let objection = check_object(source, &creation.name.schema, &creation.definition).await?;
            creation.refusal =
                objection.map(|(number, message)| format!("the source answers with error {number}: {message}"));
        }
        Ok(Self(creation))
    }

    /// The object and its definition in the source.
    pub fn creation(&self) -> &Creation {
        &self.0
    }

    /// The statement that drops the trigger or disables the event.
    ///
    /// # Errors
    /// Why the object could not be restored afterwards.
    pub fn suspension(&self) -> std::result::Result<String, String> {
        let Creation { object, refusal, .. } = &self.0;
        match refusal {
            Some(reason) => Err(format!("DM could not restore {} in the source: {reason}", self.0.title())),
            None if object.kind == Kind::Event => Ok(object.alter_event("DISABLE")),
            None => Ok(format!("DROP TRIGGER {}", object.name)),
        }
    }

    /// Its part of the restore script; a comment if it cannot be restored.
    pub fn to_section(&self) -> Section {
        self.0.to_section()
    }
}
