//! Keeps a change of the rules from locking out the members of a cluster that uses TLS.
//!
//! With TLS, members need a role as soon as the rules have an admin. So the change that adds the
//! first admin also grants each member's certificate its role, and later changes must not take the
//! role from a master.

use crate::{
    digest::Digest,
    error::RuleError,
    role::Role,
    rules::{Change, Rules},
};

/// A master or a worker.
#[derive(Debug, Clone)]
pub struct Member {
    pub name: String,
    /// [`Role::Master`] or [`Role::Worker`].
    pub role: Role,
    /// The names in its certificate; empty if it cannot be reached.
    pub certificate: Vec<String>,
}

/// The changes to commit together, and remarks for the admin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub notes: Vec<String>,
}

/// Checks `change`. If it adds the first admin, the plan also grants the members' certificates
/// their roles. `members` lists masters first, so that a shared certificate gets the master role.
///
/// # Errors
/// The change is invalid, a master could lose its role, or a member would become a proxy. A
/// worker's role can always be revoked.
pub fn plan(rules: &Rules, change: Change, members: &[Member]) -> Result<Plan, RuleError> {
    let mut plan = Plan { changes: vec![change], notes: Vec::new() };
    // The result is only inspected, so its signing key does not matter.
    let after = rules.changed(&plan.changes, Digest::default())?;
    if matches!(plan.changes[..], [Change::GrantProxy { token: None, .. }]) {
        members.iter().try_for_each(|member| refuse_as_proxy(&after, member))?;
    }

    if !after.has_admin() {
        return Ok(plan);
    }

    for member in members {
        if !rules.has_admin() {
            enrol(&mut plan, member)?;
        } else if member.role == Role::Master {
            keep_master(rules, &after, member)?;
        }
    }

    Ok(plan)
}

/// Fails if the rules `after` the change give the member's certificate the proxy role. That role
/// restricts a certificate even in a cluster that otherwise requires no role.
fn refuse_as_proxy(after: &Rules, member: &Member) -> Result<(), RuleError> {
    if member.role == Role::Master && member.certificate.is_empty() && !after.has_admin() {
        return Err(RuleError::MemberUnreachable { member: member.name.clone() });
    }
    match after.of_certificate(&member.certificate) {
        Some((name, Role::Proxy)) => {
            Err(RuleError::LocksOut { member: member.name.clone(), name: name.to_owned() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Adds to `plan` a rule for the first name in the member's certificate, unless the plan has one
/// for that certificate. An unreachable worker only causes a note; an unreachable master is an
/// error.
fn enrol(plan: &mut Plan, member: &Member) -> Result<(), RuleError> {
    let Member { name: member, role, certificate } = member.clone();
    let Some(name) = certificate.first().cloned() else {
        if role == Role::Master {
            return Err(RuleError::MemberUnreachable { member });
        }

        plan.notes.push(format!(
            "Worker {member} is unreachable. Its certificate needs: dmctl access grant NAME \
             --role worker"
        ));

        return Ok(());
    };

    match Rules::default().changed(&plan.changes, Digest::default())?.of_certificate(&certificate) {
        None => {
            plan.notes
                .push(format!("Granted the {role} role to {name:?}, the certificate of {member}."));
            plan.changes.push(Change::Grant { name, role, token: None });
        }
        Some((_, granted)) if granted == role => {}
        Some((_, Role::Master)) => plan.notes.push(format!(
            "Worker {member} shares the certificate name {name:?} with a master, \
             so it could join Raft and read all passwords."
        )),
        Some((name, _)) => return Err(RuleError::LocksOut { member, name: name.to_owned() }),
    }

    Ok(())
}

/// Fails if the change takes the master role from this master. If its certificate cannot be read,
/// any loss of a master rule might do so, and is refused.
fn keep_master(before: &Rules, after: &Rules, member: &Member) -> Result<(), RuleError> {
    let n_masters =
        |rules: &Rules| rules.grants().values().filter(|grant| grant.role == Role::Master).count();
    if member.certificate.is_empty() && n_masters(after) < n_masters(before) {
        return Err(RuleError::MemberUnreachable { member: member.name.clone() });
    }

    let as_master = |rules: &Rules| {
        rules.of_certificate(&member.certificate).filter(|(_, role)| *role == Role::Master)
    };
    match (as_master(before), as_master(after)) {
        (Some((name, _)), None) => {
            Err(RuleError::LocksOut { member: member.name.clone(), name: name.to_owned() })
        }
        _ => Ok(()),
    }
}
