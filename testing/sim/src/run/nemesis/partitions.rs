//! Faults of the network between the nodes of a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::plan::BLACKOUT;
use super::{Drawn, RunState, rest};
use crate::network::Network;
use crate::rng::Rng;

/// The longest time that a link is cut.
const CUT_MAX: Duration = Duration::from_secs(15);

/// Links between nodes, each in one direction.
pub(super) type Links = BTreeSet<(u64, u64)>;

/// Cuts links between nodes, and breaks their connections.
pub(super) fn cut(state: &RunState, drawn: Drawn, longest: Duration, network: Network) {
    let (world, faults_enabled) = (state.world.clone(), state.faults_enabled.clone());
    let nodes = state.scopes.len() as u64;
    network.set_breaks(world.with_rng(|rng| *rng.pick(&[0, 4, 20])));
    state.world.spawn(async move {
        loop {
            rest(&world, &drawn, longest).await;
            if !*faults_enabled.lock() {
                return;
            }
            if world.with_rng(|rng| rng.chance(300)) {
                world.count("streams between nodes broken");
                let node = world.with_rng(|rng| rng.between(1, nodes));
                network.break_streams(|from, to| from == node || to == node);
                continue;
            }
            let (kind, links) = world.with_rng(|rng| draw(rng, nodes));
            world.count(kind);
            network.cut(links);
            world.sleep(world.with_rng(|rng| rng.span(Duration::ZERO, CUT_MAX))).await;
            network.cut(Links::new());
        }
    });
}

/// Cuts all links for longer than any TTL. No grant may expire meanwhile, because time stands still without a majority.
pub(super) fn black_out(state: &RunState, at: Duration, network: Network) {
    let world = state.world.clone();
    state.world.spawn(async move {
        world.sleep(at).await;
        world.count("majorities lost for ten minutes");
        network.darken(true);
        world.sleep(BLACKOUT).await;
        network.darken(false);
    });
}

fn draw(rng: &mut Rng, nodes: u64) -> (&'static str, Links) {
    let one = rng.between(1, nodes);
    let others = (1..=nodes).filter(|node| *node != one);
    let (inwards, outwards) =
        (others.clone().map(|node| (node, one)), others.map(|node| (one, node)));
    match rng.below(6) {
        0 => ("nodes that receive nothing", inwards.collect()),
        1 => ("nodes that send nothing", outwards.collect()),
        2 => ("rings", ring(nodes)),
        3 => ("nodes with one neighbour", one_neighbour(one, nodes)),
        _ => ("nodes cut off", inwards.chain(outwards).collect()),
    }
}

/// One node reaches only the next one, and all others reach each other.
fn one_neighbour(one: u64, nodes: u64) -> Links {
    let far = (1..=nodes).filter(|node| *node != one && *node != one % nodes + 1);
    far.flat_map(|far| [(one, far), (far, one)]).collect()
}

/// Each node reaches only its neighbours. Of three nodes, the first and the last are disconnected.
fn ring(nodes: u64) -> Links {
    let far = |from: u64, to: u64| {
        let apart = from.abs_diff(to);
        apart > 1 && (nodes == 3 || apart < nodes - 1)
    };
    let links = (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to)));
    links.filter(|(from, to)| far(*from, *to)).collect()
}
