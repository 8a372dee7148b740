//! Transactions.

use super::acquire::check_ttl;
use super::*;

impl Naive {
    pub(super) fn transact(&mut self, Transaction { caller, steps }: &Transaction) -> ModelAnswer {
        if steps.windows(2).any(|pair| pair[0].name >= pair[1].name) {
            return Err("invalid steps".into());
        }
        if !steps.iter().all(|step| self.is_as_expected(step)) {
            return Err("lock changed".into());
        }
        let mut writes =
            Vec::from_iter(steps.iter().filter_map(|it| Some((it, it.write.as_ref()?))));
        let leases = Vec::from_iter(writes.iter().filter_map(|(_, it)| Some(it.value()?.lease)));
        leases.iter().try_for_each(|lease| self.check_unused(*lease))?;
        if BTreeSet::from_iter(&leases).len() < leases.len() {
            return Err("invalid lease".into());
        }
        let is_acquire = |write: &KeyWrite| matches!(write, KeyWrite::Acquire(..));
        if let count @ 1.. = writes.iter().filter(|(_, write)| is_acquire(write)).count() {
            self.check_quota(caller, count, true)?;
        }
        writes.sort_by_key(|(_, write)| !is_acquire(write));
        let commands = writes.iter().map(|(step, write)| self.command_of(caller, step, write));
        let commands = commands.collect::<Result<Vec<_>, _>>()?;
        let answers = commands.iter().map(|it| self.execute(it).expect("it is all or nothing"));
        Ok(format!("committed {:?}", Vec::from_iter(answers)))
    }

    fn is_as_expected(&self, Step { name, expected, .. }: &Step) -> bool {
        let first = self.holders(name).first().copied();
        let is_free = first.is_none() && self.is_available(name, Claim::Exclusive, None);
        match *expected {
            Expected::Available => is_free,
            Expected::Unavailable => !is_free,
            Expected::Token(token) => {
                !is_free && token == first.map_or(Token::default(), |it| it.0)
            }
            Expected::Lease(lease, deadline) => first.is_some_and(|(_, id, _)| {
                self.ticket(id).lease == LeaseRecord::Hashed(lease)
                    && deadline.is_none_or(|it| it == self.until(id))
            }),
        }
    }

    fn command_of(
        &self,
        caller: &Caller,
        step: &Step,
        write: &KeyWrite,
    ) -> Result<Command, String> {
        write.ttl().map(check_ttl).transpose()?;
        let lease = if let Expected::Lease(lease, _) = step.expected { Some(lease) } else { None };
        let command = write.clone().into_command(
            caller.clone(),
            step.name.clone(),
            lease.unwrap_or_default(),
        );
        let id = match (&command, lease) {
            (Command::Acquire(it), _) if step.expected == Expected::Available => {
                return self.check_kinds(it).map(|()| command);
            }
            (Command::Acquire(_), _) | (_, None) => return Err("invalid steps".into()),
            (_, Some(lease)) => self.held(&lease, None)?,
        };
        match *write {
            _ if self.ticket(id).session().is_some() => Err("invalid lease".into()),
            KeyWrite::Renew(_) | KeyWrite::Release(_) => Ok(command),
            _ if self.ticket(id).parts.len() > 1 => Err("invalid value".into()),
            KeyWrite::Amend(_, NewTtl::Exactly { if_expires_at: at, .. })
            | KeyWrite::Shorten(_, at)
                if at != self.until(id) =>
            {
                Err("deadline changed".into())
            }
            _ => Ok(command),
        }
    }
}
