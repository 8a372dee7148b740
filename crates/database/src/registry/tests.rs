use super::*;

/// The stored record, and what all participants see of the database and the clocks.
#[derive(Default)]
struct World {
    registry: Registry,
    order: u64,
    loss: u64,
    now: Moment,
}

impl World {
    /// Two servers that know each other.
    fn with_two_servers() -> (Self, [Participant; 2]) {
        let (mut world, mut servers) = (World::default(), [1, 2].map(Participant::server));
        world.run(&mut servers, 1);
        (world, servers)
    }

    /// Lets a participant write until it wants no further change.
    fn update(&mut self, participant: &mut Participant) {
        for _ in 0..10 {
            let (registry, order, loss, now) = (&self.registry, self.order, self.loss, self.now);
            let seen = Observation { registry, order, loss, now, date: WallTime(0) };
            participant.observe(&seen);
            let next = participant.next(&seen);
            if next == self.registry {
                return;
            }
            (self.registry, self.order) = (next, order + 1);
        }
        panic!("the record never settles: {:?}", self.registry);
    }

    /// Each participant looks at the record twice in each second.
    fn run(&mut self, participants: &mut [Participant], seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now + Duration::from_secs(1);
            for _ in 0..2 {
                participants.iter_mut().for_each(|it| self.update(it));
            }
        }
    }

    fn go_back_to(&mut self, registry: Registry) {
        self.order += 1_000;
        (self.registry, self.loss) = (registry, self.order);
    }

    fn restore(&mut self, server: &mut Participant) -> Stage {
        server.restored_loss = self.loss;
        self.update(server);
        self.registry.stage
    }

    /// How many seconds the pause lasts while only these participants run.
    fn pause_with(&mut self, participants: &mut [Participant]) -> u64 {
        for participant in &mut *participants {
            self.restore(participant);
        }
        let is_over = |_: &u64| {
            let is_over = self.registry.stage == Stage::Over;
            self.run(participants, 1);
            is_over
        };
        (0..100).find(is_over).expect("a pause ends")
    }
}

#[test]
fn a_pause_ends_when_the_last_server_has_restored() {
    let (mut world, [mut first, mut second]) = World::with_two_servers();
    world.go_back_to(world.registry.clone());
    assert_eq!(world.restore(&mut first), Stage::Restoring);
    assert_eq!(world.restore(&mut second), Stage::Over);
}

#[test]
fn a_pause_waits_for_a_server_whose_registration_was_lost() {
    let (mut world, [mut first, mut second]) = World::with_two_servers();
    world.go_back_to(Registry::default());
    assert_eq!(world.restore(&mut first), Stage::Restoring);
    assert_eq!(world.restore(&mut second), Stage::Over);
}

#[test]
fn a_new_server_is_listed_only_after_another_has_seen_it() {
    let (mut world, [mut first, _]) = World::with_two_servers();
    let mut new = Participant::server(3);
    world.update(&mut new);
    assert!(!new.is_listed(WallTime(0)));
    world.update(&mut first);
    world.update(&mut new);
    assert!(new.is_listed(WallTime(0)));
}

#[test]
fn a_dead_server_costs_one_full_pause() {
    let (mut world, mut servers) = World::with_two_servers();
    for seconds in [40, 0] {
        world.go_back_to(world.registry.clone());
        assert_eq!(world.pause_with(&mut servers[..1]), seconds);
    }
}

#[test]
fn a_server_that_has_stopped_or_has_long_been_dead_delays_no_pause() {
    for has_stopped in [true, false] {
        let (mut world, mut servers) = World::with_two_servers();
        let with_both = world.registry.clone();
        if has_stopped {
            servers[1].wants_listing = false;
            world.update(&mut servers[1]);
        }
        world.run(&mut servers[..1], if has_stopped { 1 } else { 100 });
        world.go_back_to(with_both);
        assert_eq!(world.pause_with(&mut servers[..1]), 0);
    }
}

#[test]
fn a_pause_takes_its_full_time_if_no_server_knows_the_list() {
    let mut world = World::default();
    world.go_back_to(Registry::default());
    assert_eq!(world.pause_with(&mut [Participant::server(1), Participant::server(2)]), 40);
}

#[test]
fn a_pause_takes_its_full_time_if_a_program_has_acquired_a_lock() {
    let (mut world, mut servers) = World::with_two_servers();
    let without_program = world.registry.clone();
    world.update(&mut Participant { wants_listing: true, ..Participant::program() });
    world.run(&mut servers, 1);
    world.go_back_to(without_program);
    assert_eq!(world.pause_with(&mut servers), 40);
}

#[test]
fn a_second_loss_lets_all_servers_restore_again() {
    let (mut world, [mut first, mut second]) = World::with_two_servers();
    world.go_back_to(world.registry.clone());
    world.restore(&mut first);
    world.go_back_to(world.registry.clone());
    assert_eq!(world.restore(&mut second), Stage::Restoring);
    assert_eq!(world.restore(&mut first), Stage::Over);
}

#[test]
fn a_stage_lasts_longer_by_the_time_in_which_the_database_is_away() {
    let (mut world, mut servers) = World::with_two_servers();
    world.go_back_to(world.registry.clone());
    world.restore(&mut servers[0]);
    world.run(&mut [], 60);
    assert_eq!(world.pause_with(&mut servers[..1]), 40 - OBSERVATION_GAP_MAX.as_secs());
}

#[test]
fn a_program_stays_listed_for_as_long_as_it_runs() {
    let (mut world, [first, second]) = World::with_two_servers();
    let mut all = [first, second, Participant { wants_listing: true, ..Participant::program() }];
    world.run(&mut all, 4 * 3_600);
    assert!(world.registry.awaited().1 && all[2].next_beat() > Some(world.now));
    world.run(&mut all[..2], 4 * 3_600);
    assert!(!world.registry.awaited().1);
}

#[test]
fn programs_that_each_run_for_five_seconds_end_a_pause_together() {
    let mut world = World::default();
    world.go_back_to(Registry::default());
    let has_ended = |_: &u32| {
        world.run(&mut [Participant::program()], 5);
        world.registry.stage == Stage::Over
    };
    assert_eq!((1..100).find(has_ended), Some(10));
}
