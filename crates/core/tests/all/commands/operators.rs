//! The commands of operators, and those that raise the epoch and the format.

use tenure_core::*;

use super::values::{Grant, name};
use super::{Draw, KEYS};
use crate::backend::Storage;

impl Draw<'_> {
    pub(super) fn recall(&self) -> RecallHolders {
        let Grant { name, token, .. } = self.grant();
        let (within, token) = (self.seconds(&[5, 60]), self.one_in(2).then_some(token));
        RecallHolders { caller: self.caller(), name, within, reason: self.reason(), token }
    }

    pub(super) fn break_grants(&self) -> Break {
        let Grant { name, token, .. } = self.grant();
        let (scope, token) = (self.scope(), self.one_in(2).then_some(token));
        Break { caller: self.caller(), scope, name, reason: self.reason(), token }
    }

    pub(super) fn end_delay(&self) -> EndDelay {
        let (caller, scope) = (self.caller(), self.scope());
        EndDelay { caller, scope, name: self.name(), reason: self.reason() }
    }

    pub(super) fn resize(&self) -> Resize {
        let is_pool = self.plan.storage == Storage::Log && !self.one_in(8);
        let name = if is_pool { name("pool") } else { self.name() };
        Resize { caller: self.caller(), name, permits: self.permits(&[1, 2, 3, 5]) }
    }

    pub(super) fn raise_epoch(&self) -> Command {
        let (epoch, max) = (self.machine.epoch(), limits::EPOCH_MAX);
        Command::RaiseEpoch { epoch: self.number(&[epoch, epoch + 1, epoch + 2, max, max + 1]) }
    }

    pub(super) fn raise_format(&self) -> Command {
        let next = (self.machine.format().get() + 1).min(FormatVersion::LATEST.get());
        Command::RaiseFormat { to: FormatVersion::new(self.number(&[1, 5, next, next])) }
    }

    pub(super) fn key_record(&self) -> KeyRecord {
        let role = variant!(self, Role {
            Role::Read, 1 => Role::Read;
            Role::Lock, 1 => Role::Lock;
            Role::Write, 1 => Role::Write;
            Role::Operator, 1 => Role::Operator;
        });
        let old = || OldSecret { sha256: self.secret(), good_for: self.seconds(&[0, 2, 10]) };
        KeyRecord {
            name: self.key_name(),
            sha256: self.secret(),
            old: self.one_in(2).then(old),
            roles: vec![role],
            prefixes: self.prefixes(),
            ttl_max: self.one_in(2).then(|| self.seconds(&[60])),
            quota: self.caller().quota.map(|quota| *quota).unwrap_or_default(),
            requests_per_second: self.one_in(2).then(|| self.number(&[100]) as u32),
            expires_in: self.one_in(2).then(|| self.seconds(&[0, 2, 10, 100])),
            by: self.key_name(),
        }
    }

    pub(super) fn remove_key(&self) -> Command {
        Command::RemoveKey { name: self.key_name(), by: self.key_name() }
    }

    pub(super) fn operator(&self) -> OperatorAction {
        OperatorAction { by: self.key_name(), reason: self.reason() }
    }

    pub(super) fn scope(&self) -> NameScope {
        variant!(self, NameScope {
            NameScope::All, 2 => NameScope::All;
            NameScope::Under(_), 1 => NameScope::Under(self.prefixes());
        })
    }

    fn prefixes(&self) -> Vec<Prefix> {
        let prefixes = self.of(&[&[][..], &["a"], &["a"], &["b", "po"]]).iter();
        prefixes.map(|prefix| Prefix::new(prefix).expect("valid prefix")).collect()
    }

    fn key_name(&self) -> KeyName {
        KeyName::new(self.of(&KEYS)).expect("valid key name")
    }

    fn reason(&self) -> Reason {
        let text = self.text(&["stuck", "stuck", "again"], limits::NOTE_BYTES_MAX);
        Reason::new(text).expect("valid reason")
    }
}
