//! The record that lists the servers of a database, and has the stage of the [pause](crate::pause). These rules read no clock and
//! do no I/O: each coordinator [observes](Participant::observe) the record, and writes what [`Participant::next`] returns.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_core::WallTime;
use tenure_runtime::Moment;
use tenure_store::Key;

use crate::pause::Stage;

pub(crate) const REGISTRY: &str = "servers";

/// The longest time of each of the two stages. Together they outlast the default TTLs, and 10 s at an old primary.
const STAGE_TIME_MAX: Duration = Duration::from_secs(20);
/// The most that the time between two observations adds to a stage. While the database is away, nobody restores or compares.
const OBSERVATION_GAP_MAX: Duration = Duration::from_secs(2);
/// How often the time of a stage is stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// How often a server shows that it is alive.
const BEAT_INTERVAL: Duration = Duration::from_secs(20);
/// A server drops another after this many own beats without one of the other. An outage stops both counts.
const MISSED_BEATS_MAX: u64 = 3;
/// The same for the programs. Each that has acquired a lock beats for as long as it runs.
const PROGRAMS_MISSED_BEATS_MAX: u64 = 3 * 180;
const PROGRAMS_BEAT_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long a new member waits until a server has seen it. All servers in the list may be dead.
const INTRODUCTION_TIME_MAX: Duration = Duration::from_secs(1);
/// The member that stands for all programs without a server. It never restores.
const PROGRAMS: u64 = 0;

pub(crate) fn registry_key() -> Key {
    Key::new(REGISTRY).expect("a word is a key")
}

/// The order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    /// The [loss](tenure_store::Store::last_loss) to which the stage belongs.
    pub(crate) loss: u64,
    pub(crate) stage: Stage,
    /// For how long the stage has been observed. So programs that each run for a short time end it together.
    lasted: Duration,
    members: BTreeMap<u64, Member>,
}

/// The order of the fields is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    /// The revision that its last beat has replaced.
    beat: u64,
    date: WallTime,
    /// Whether a server has seen it, and so remembers it if its registration is lost.
    is_known: bool,
    has_restored: bool,
}

impl Registry {
    /// The servers that the pause waits for, and whether there are programs.
    pub(crate) fn awaited(&self) -> (usize, bool) {
        let servers = self.members.iter().filter(|(id, it)| **id != PROGRAMS && !it.has_restored);
        (servers.count(), self.members.contains_key(&PROGRAMS))
    }
}

/// A state of the record, and when it is looked at.
pub(crate) struct Observation<'a> {
    pub(crate) registry: &'a Registry,
    /// Its revision, or the failover floor if that is higher.
    pub(crate) order: u64,
    /// The last loss that the driver has found since the read.
    pub(crate) loss: u64,
    pub(crate) now: Moment,
    pub(crate) date: WallTime,
}

/// One coordinator's part in the registry.
#[derive(Debug, Default)]
pub(crate) struct Participant {
    id: u64,
    /// A server wants to be listed until it stops, and a program once it acquires a lock.
    pub(crate) wants_listing: bool,
    /// The last loss after which this coordinator has nothing more to restore.
    pub(crate) restored_loss: u64,
    /// The last state outside a pause, with its revision.
    before_pause: Option<(u64, Registry)>,
    /// The last loss and stage, and for how long they have been observed.
    stage: Option<((u64, Stage), Duration)>,
    observed_at: Moment,
    /// The own entry, and since when its beat is known.
    own: Option<(Member, Moment)>,
    own_beats: u64,
    /// The last beat of each member, and `own_beats` at that time.
    beats: BTreeMap<u64, (u64, u64)>,
}

impl Participant {
    pub(crate) fn server(random: u64) -> Self {
        Participant { id: random.max(PROGRAMS + 1), wants_listing: true, ..Self::default() }
    }

    pub(crate) fn program() -> Self {
        Participant { id: PROGRAMS, ..Self::default() }
    }

    pub(crate) fn is_server(&self) -> bool {
        self.id != PROGRAMS
    }

    /// Whether a pause would wait for this coordinator. Only then may it grant.
    pub(crate) fn is_listed(&self, date: WallTime) -> bool {
        let is_current =
            |own: &Member| self.is_server() || (self.wants_listing && is_recent(own, date));
        self.own.is_some_and(|(own, _)| own.is_known && is_current(&own))
    }

    /// Whether it waits until a server has seen it.
    pub(crate) fn is_introducing(&self) -> bool {
        self.wants_listing && self.own.is_some_and(|(own, _)| !own.is_known)
    }

    /// When it must beat.
    pub(crate) fn next_beat(&self) -> Option<Moment> {
        self.own.filter(|_| self.wants_listing).map(|(_, since)| since + self.beat_interval())
    }

    fn beat_interval(&self) -> Duration {
        if self.is_server() { BEAT_INTERVAL } else { PROGRAMS_BEAT_INTERVAL }
    }

    pub(crate) fn observe(&mut self, seen: &Observation<'_>) {
        let Observation { registry, order, loss, now, .. } = *seen;
        if registry.loss != loss {
            return;
        }
        if registry.stage == Stage::Over {
            self.before_pause = Some((order, registry.clone()));
        }
        let stage = (loss, registry.stage);
        let gap = now.since(std::mem::replace(&mut self.observed_at, now)).min(OBSERVATION_GAP_MAX);
        let same_stage = self.stage.filter(|(known, _)| *known == stage);
        let lasted = same_stage.map_or(Duration::ZERO, |(_, lasted)| lasted + gap);
        self.stage = Some((stage, lasted.max(registry.lasted)));
        let own = registry.members.get(&self.id).copied();
        let same_beat = self.own.zip(own).filter(|((known, _), own)| known.beat == own.beat);
        self.own = own.map(|own| (own, same_beat.map_or(now, |((_, since), _)| since)));
        self.own_beats += u64::from(own.is_some() && same_beat.is_none());
        let count = |(id, member): (&u64, &Member)| {
            let known = self.beats.get(id).copied().filter(|(beat, _)| *beat == member.beat);
            (*id, known.unwrap_or((member.beat, self.own_beats)))
        };
        self.beats = registry.members.iter().map(count).collect();
    }

    /// What the record should be after [`Self::observe`].
    pub(crate) fn next(&self, seen: &Observation<'_>) -> Registry {
        let mut next = seen.registry.clone();
        if next.loss != seen.loss {
            (next.loss, next.stage, next.lasted) = (seen.loss, Stage::Restoring, Duration::ZERO);
            next.members.values_mut().for_each(|member| member.has_restored = false);
        }
        self.update_own_entry(&mut next, seen);
        let is_known_server =
            self.is_server() && next.members.get(&self.id).is_some_and(|it| it.is_known);
        if is_known_server {
            next.members.values_mut().for_each(|member| member.is_known = true);
        }
        match next.stage {
            Stage::Over if is_known_server => self.drop_silent_members(&mut next),
            Stage::Over => {}
            Stage::Restoring | Stage::Comparing => self.advance(&mut next),
        }
        next
    }

    fn update_own_entry(&self, next: &mut Registry, seen: &Observation<'_>) {
        if !self.wants_listing {
            // During a pause the entry stays: its server may not have restored.
            if self.is_server() && next.stage == Stage::Over {
                next.members.remove(&self.id);
            }
            return;
        }
        let is_other_server =
            |(id, it): (&u64, &Member)| ![PROGRAMS, self.id].contains(id) && it.is_known;
        let is_alone = !next.members.iter().any(is_other_server);
        let new =
            Member { beat: seen.order, date: seen.date, is_known: false, has_restored: false };
        let own = next.members.entry(self.id).or_insert(new);
        let known_for = self.own.filter(|(known, _)| known.beat == own.beat);
        let known_for = known_for.map_or(Duration::ZERO, |(_, since)| seen.now.since(since));
        own.is_known |= is_alone || known_for >= INTRODUCTION_TIME_MAX;
        if known_for >= self.beat_interval() || !(self.is_server() || is_recent(own, seen.date)) {
            (own.beat, own.date) = (seen.order, seen.date);
        }
    }

    fn drop_silent_members(&self, next: &mut Registry) {
        next.members.retain(|id, _| {
            let missed = self.beats.get(id).map_or(0, |(_, at)| self.own_beats - at);
            missed <= if *id == PROGRAMS { PROGRAMS_MISSED_BEATS_MAX } else { MISSED_BEATS_MAX }
        });
    }

    /// Reports the own restore, and ends a stage.
    fn advance(&self, next: &mut Registry) {
        let has_restored = self.is_server() && self.restored_loss == next.loss;
        if let Some(own) =
            next.members.get_mut(&self.id).filter(|it| has_restored && !it.has_restored)
        {
            own.has_restored = true;
            self.restore_members(next);
        }
        // A server that has started since the loss cannot tell whether the list is complete.
        let knows_all =
            self.before_pause.as_ref().is_some_and(|(_, it)| it.members.contains_key(&self.id));
        let is_complete = has_restored && knows_all && next.awaited() == (0, false);
        let observed = self.stage.filter(|(stage, _)| *stage == (next.loss, next.stage));
        let lasted = observed.map_or(Duration::ZERO, |(_, lasted)| lasted);
        let is_late = lasted >= STAGE_TIME_MAX;
        let stage = match next.stage {
            Stage::Restoring if is_complete => Stage::Over,
            Stage::Restoring if is_late => Stage::Comparing,
            Stage::Comparing if is_late => {
                next.members.retain(|id, it| *id == PROGRAMS || it.has_restored);
                Stage::Over
            }
            stage => stage,
        };
        if stage != next.stage {
            (next.stage, next.lasted) = (stage, Duration::ZERO);
        } else if lasted >= next.lasted + PROGRESS_INTERVAL {
            next.lasted = lasted;
        }
    }

    /// Adds the members whose registration was lost, and removes those whose departure was lost.
    fn restore_members(&self, next: &mut Registry) {
        let Some((order, before)) = &self.before_pause else { return };
        next.members.retain(|id, it| {
            *id == self.id || it.beat >= *order || before.members.contains_key(id)
        });
        for (id, member) in &before.members {
            next.members.entry(*id).or_insert(Member { has_restored: false, ..*member });
        }
    }
}

fn is_recent(programs: &Member, date: WallTime) -> bool {
    date.since(programs.date).max(programs.date.since(date)) < PROGRAMS_BEAT_INTERVAL
}

#[cfg(test)]
mod tests;
