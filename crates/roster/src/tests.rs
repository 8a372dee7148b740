//! Single cases of two nodes. `testing/sim` has the random faults.

use tenure_core::SessionId;

use crate::roster::Roster;
use crate::state::{SESSION_TTL, VALIDITY};
use crate::*;

struct World {
    now: Moment,
    roster: Roster,
    /// By the ID of the session.
    deadlines: Vec<Moment>,
    servers: [Server; 2],
}

struct Server {
    state: State,
    session: Option<usize>,
}

impl World {
    fn new() -> Self {
        let server = |id| Server { state: State::new(id, None, Moment::default()), session: None };
        let (now, deadlines) = Default::default();
        World { now, roster: Roster::default(), deadlines, servers: [0, 1].map(server) }
    }

    fn keep_alive(&mut self, node: usize) {
        let Server { state, session, .. } = &mut self.servers[node];
        session.take_if(|id| self.deadlines[*id] <= self.now);
        let id = *session.get_or_insert(self.deadlines.len());
        self.deadlines.resize(self.deadlines.len().max(id + 1), self.now);
        self.deadlines[id] = self.now + SESSION_TTL;
        state.record_keep_alive(SessionId(id as u64), self.now, self.now);
    }

    fn sync(&mut self, node: usize) {
        let state = &mut self.servers[node].state;
        state.record_roster(self.roster.clone(), self.now);
        let checked = state.roster.predecessor(state.id).map(|node| node.session);
        state.ended_session = checked.filter(|id| self.deadlines[id.0 as usize] <= self.now);
        let Some(roster) = state.changed_roster() else { return };
        self.roster = roster.clone();
        state.record_roster(roster, self.now);
    }
}

#[test]
fn enrollment_outlasts_its_session_unless_another_node_has_removed_it() {
    for (order, enrollments, oldest) in [([0, 1], [0, 1], 0), ([1, 0], [1, 0], 1)] {
        let mut world = World::new();
        for (nodes, pause) in [([0, 1], SESSION_TTL), (order, Duration::ZERO)] {
            for node in nodes {
                world.keep_alive(node);
                world.sync(node);
            }
            world.now = world.now + pause;
        }
        assert_eq!([0, 1].map(|node| world.servers[node].state.enrollment), enrollments);
        assert_eq!(world.roster.nodes[0].id, oldest);
        let state = &world.servers[order[0]].state;
        assert_eq!(
            [Moment::default(), world.now].map(|from| state.has_lapsed(from..world.now)),
            [true, false]
        );
    }
}

#[test]
fn stall_before_the_first_confirmation_of_an_enrollment_is_a_lapse() {
    for (pause, is_lapse) in [(VALIDITY / 2, false), (VALIDITY, true)] {
        let mut world = World::new();
        for enrollment in 0..2 {
            let during = world.now..world.now + pause;
            world.now = during.end;
            assert_eq!(world.servers[0].state.has_lapsed(during.clone()), is_lapse, "{enrollment}");
            world.keep_alive(0);
            world.sync(0);
            let state = &mut world.servers[0].state;
            assert!(state.lasts_until(world.now));
            assert_eq!(state.has_lapsed(during), is_lapse, "{enrollment}");
            state.end_enrollment(world.now);
        }
    }
}

#[test]
fn stored_roster_is_written_with_an_empty_queue() {
    let nodes = r#"[{"id":7,"term":2,"session":0,"sentinel":"tenure","address":["a",7479]}]"#;
    let written = format!(r#"{{"nodes":{nodes},"queue":[]}}"#);
    for rest in ["", r#","queue":[]"#, r#","queue":[{"node":7,"number":4,"access":"exclusive"}]"#] {
        let stored = format!(r#"{{"nodes":{nodes}{rest}}}"#);
        let roster: Roster = serde_json::from_str(&stored).unwrap();
        assert_eq!(serde_json::to_string(&roster).unwrap(), written);
    }
}
