//! Messages that a master carries from a worker to dmctl without reading them.

/// A message that nobody looks into on its way. So a new field in it changes only who writes it and
/// who prints it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PassedOn<M>(M);

impl<M> PassedOn<M> {
    pub fn new(message: M) -> Self {
        Self(message)
    }

    /// The message, to be sent on.
    pub fn into_message(self) -> M {
        self.0
    }
}
