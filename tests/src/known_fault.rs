//! Puts the fault that `DM_FAULT` names back into the code that runs in the test's process.

use anyhow::{Context as _, Result};
use dm_model::KnownFault;

pub(crate) fn put_back() -> Result<()> {
    if let Some(name) = std::env::var("DM_FAULT").ok().filter(|name| !name.is_empty()) {
        let fault = KnownFault::ALL.iter().find(|fault| format!("{fault:?}") == name);
        fault.with_context(|| format!("find a fault called {name}"))?.put_back();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_has_a_test_that_finds_it() {
        let lines = include_str!("../mutants.sh").lines().filter_map(|line| line.strip_prefix("finds "));
        let listed: Vec<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(listed, KnownFault::ALL.iter().map(|fault| format!("{fault:?}")).collect::<Vec<_>>());
    }
}
