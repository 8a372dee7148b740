//! Three nodes take random steps, with stale reads, lost replies and sessions that expire.

use tenure_core::SessionId;

use super::gate::Phase;
use super::roster::Roster;
use super::state::{SESSION_TTL, VALIDITY};
use super::*;
use crate::fuzz::Fuzzer;

const NODES: [usize; 3] = [0, 1, 2];

struct World {
    now: Moment,
    /// By revision.
    rosters: Vec<Roster>,
    /// By the ID of the session.
    deadlines: Vec<Moment>,
    servers: [Server; 3],
}

struct Server {
    state: State,
    revision: usize,
    session: Option<usize>,
    /// With their terms.
    commands: Vec<(u64, Entrant)>,
}

impl World {
    fn new() -> Self {
        let server = |id| Server {
            state: State::new(id as u64, None, Moment::default()),
            revision: 0,
            session: None,
            commands: Vec::new(),
        };
        let (now, deadlines) = Default::default();
        World { now, rosters: vec![Roster::default()], deadlines, servers: NODES.map(server) }
    }

    fn step(&mut self, fuzzer: &mut Fuzzer) {
        let node = fuzzer.pick(&NODES);
        let Server { state, commands, .. } = &mut self.servers[node];
        match fuzzer.pick(&[0, 1, 2, 3, 4, 5, 6, 7, 8]) {
            0 => self.now = self.now + SESSION_TTL / fuzzer.pick(&[1, 2, 10, 10, 10]),
            1 => commands.push((
                state.term,
                state.gate.enter(fuzzer.pick(&[Access::Shared, Access::Exclusive])),
            )),
            2 => commands.pop().into_iter().for_each(|(_, entrant)| state.gate.leave(entrant)),
            3 => state.set_ready(fuzzer.pick(&[true, true, false]), self.now),
            8 => state.gate.close_if_needless(),
            4 | 5 => self.keep_alive(node),
            _ => self.sync(node, fuzzer.pick(&[0, 0, 1, 2]), fuzzer.pick(&[true, true, false])),
        }
    }

    fn keep_alive(&mut self, node: usize) {
        let Server { state, session, .. } = &mut self.servers[node];
        session.take_if(|id| self.deadlines[*id] <= self.now);
        let id = *session.get_or_insert(self.deadlines.len());
        self.deadlines.resize(self.deadlines.len().max(id + 1), self.now);
        self.deadlines[id] = self.now + SESSION_TTL;
        state.record_keep_alive(SessionId(id as u64), self.now, self.now);
    }

    fn sync(&mut self, node: usize, staleness: usize, gets_reply: bool) {
        let (Server { state, revision, .. }, latest) =
            (&mut self.servers[node], self.rosters.len() - 1);
        *revision = latest.saturating_sub(staleness).max(*revision);
        state.record_roster(self.rosters[*revision].clone(), self.now);
        state.gate.advance(&state.roster);
        let checked = state.roster.predecessor(state.id).map(|node| node.session);
        state.ended_session = checked.filter(|id| self.deadlines[id.0 as usize] <= self.now);
        let Some(roster) = state.changed_roster().filter(|_| *revision == latest) else { return };
        self.rosters.push(roster.clone());
        if gets_reply {
            *revision += 1;
            state.record_roster(roster, self.now);
        }
    }

    fn check(&self) {
        let listed = &self.rosters.last().unwrap().nodes;
        let mut executing = Vec::new();
        for Server { state, commands, .. } in
            self.servers.iter().filter(|it| it.state.lasts_until(self.now))
        {
            assert!(listed.iter().any(|node| (node.id, node.term) == (state.id, state.term)));
            let running = commands
                .iter()
                .filter(|(term, it)| *term == state.term && state.gate.has_admitted(*it));
            executing.extend(running.map(|(_, entrant)| entrant.access).max());
        }
        assert!(executing.len() == 1 || !executing.contains(&Access::Exclusive), "{executing:?}");
    }
}

#[test]
fn exclusive_commands_run_alone_and_all_run_after_a_node_has_died() {
    for (mut fuzzer, _seed) in Fuzzer::all() {
        let mut world = World::new();
        for _ in 0..300 {
            world.step(&mut fuzzer);
            world.check();
        }
        world.now = world.now + SESSION_TTL;
        for node in [0, 1].repeat(12) {
            world.keep_alive(node);
            world.sync(node, 0, true);
            world.check();
            let Server { state, commands, .. } = &mut world.servers[node];
            let ended: Vec<_> =
                commands.extract_if(.., |it| state.gate.has_admitted(it.1)).collect();
            ended.into_iter().for_each(|(_, entrant)| state.gate.leave(entrant));
        }
        assert!(
            world.servers[..2]
                .iter()
                .all(|it| it.commands.is_empty() && it.state.lasts_until(world.now))
        );
    }
}

#[test]
fn term_outlasts_its_session_unless_another_node_has_removed_it() {
    for (order, terms, oldest) in [([0, 1], [0, 1], 0), ([1, 0], [1, 0], 1)] {
        let mut world = World::new();
        for (nodes, pause) in [([0, 1], SESSION_TTL), (order, Duration::ZERO)] {
            for node in nodes {
                world.keep_alive(node);
                world.sync(node, 0, true);
            }
            world.now = world.now + pause;
        }
        assert_eq!([0, 1].map(|node| world.servers[node].state.term), terms);
        assert_eq!(world.rosters.last().unwrap().nodes[0].id, oldest);
        let state = &world.servers[order[0]].state;
        assert_eq!(
            [Moment::default(), world.now].map(|from| state.has_lapsed(from..world.now)),
            [true, false]
        );
    }
}

#[test]
fn stall_before_the_first_confirmation_of_a_term_is_a_lapse() {
    for (pause, is_lapse) in [(VALIDITY / 2, false), (VALIDITY, true)] {
        let mut world = World::new();
        for term in 0..2 {
            let during = world.now..world.now + pause;
            world.now = during.end;
            assert_eq!(world.servers[0].state.has_lapsed(during.clone()), is_lapse, "{term}");
            world.keep_alive(0);
            world.sync(0, 0, true);
            let state = &mut world.servers[0].state;
            assert!(state.lasts_until(world.now));
            assert_eq!(state.has_lapsed(during), is_lapse, "{term}");
            state.end_term(world.now);
        }
    }
}

#[test]
fn exclusive_place_is_kept_until_a_long_command_has_ended() {
    let mut world = World::new();
    let entrant = world.servers[0].state.gate.enter(Access::Exclusive);
    world.keep_alive(0);
    (0..4).for_each(|_| world.sync(0, 0, true));
    let gate = &mut world.servers[0].state.gate;
    (0..3).for_each(|_| gate.close_if_needless());
    assert_eq!((gate.has_admitted(entrant), gate.phase()), (true, Phase::Open));
    gate.leave(entrant);
    gate.close_if_needless();
    assert!(gate.is_drained());
}

#[test]
fn roster_has_the_encoding_that_other_versions_read() {
    let text = r#"{"nodes":[{"id":1,"term":2,"session":3,"sentinel":"tenure","address":["a",7479]}],"queue":[{"node":1,"number":4,"access":"exclusive"}]}"#;
    let roster: Roster = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&roster).unwrap(), text);
}
