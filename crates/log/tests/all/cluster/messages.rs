//! Topic messages between nodes.

use std::sync::Arc;

use tenure_core::{Message, MessageData, SubmitError, Topic, Unready};
use tenure_log::{Log, RemoteMessage};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use super::nodes::Nodes;
use crate::clock::{PausedClock, TIMEOUT, eventually, wait_until};

fn message(data: &str) -> Message {
    let data = MessageData::new(data).unwrap();
    Message { topic: Topic::new("t").unwrap(), data }
}

/// Receives the messages of other nodes.
struct Receiver(UnboundedReceiver<RemoteMessage>);

impl Receiver {
    fn of(log: &Log) -> Self {
        let (sender, received) = unbounded_channel();
        log.set_message_handler(Arc::new(move |remote| drop(sender.send(remote))));
        Receiver(received)
    }

    async fn next(&mut self) -> RemoteMessage {
        timeout(TIMEOUT, self.0.recv()).await.expect("a message arrives").unwrap()
    }

    /// Publishes a message at a node until it is received here, because the nodes may not be connected yet. Ignores
    /// gaps.
    async fn wait_for_connection(&mut self, log: &Log, text: &str) {
        wait_until("the nodes connect", async || {
            log.broadcast(&message(text)).unwrap();
            let mut received = std::iter::from_fn(|| self.0.try_recv().ok());
            received.any(|received| received == RemoteMessage::Message(message(text)))
        })
        .await;
    }
}

/// Receivers at all nodes, each of which has received messages from each other node.
async fn receivers(nodes: &Nodes) -> Vec<Receiver> {
    let mut receivers: Vec<_> = [1, 2, 3].map(|id| Receiver::of(nodes.log(id))).into();
    for (receiver, id) in receivers.iter_mut().zip(1..) {
        for other in [1, 2, 3].into_iter().filter(|other| *other != id) {
            receiver.wait_for_connection(nodes.log(other), &format!("from {other} to {id}")).await;
        }
    }
    // Skip the messages that were for other nodes, or came twice.
    for id in [1, 2, 3] {
        nodes.log(id).broadcast(&message(&format!("end {id}"))).unwrap();
    }
    for (receiver, id) in receivers.iter_mut().zip(1..) {
        let mut ends = 0;
        while ends < 2 {
            let received = receiver.next().await;
            let RemoteMessage::Message(received) = received else { panic!("{received:?} at {id}") };
            ends += usize::from(received.data.as_str().starts_with("end"));
        }
    }
    receivers
}

#[tokio::test(start_paused = true)]
async fn every_other_node_gets_each_message_once_and_in_order() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let mut receivers = receivers(&nodes).await;
    for number in 0..500 {
        nodes.log(1).broadcast(&message(&number.to_string())).unwrap();
    }
    for receiver in &mut receivers[1..] {
        for number in 0..500 {
            assert_eq!(receiver.next().await, RemoteMessage::Message(message(&number.to_string())));
        }
    }
    assert!(receivers[0].0.try_recv().is_err(), "a node does not receive its own messages");
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn disconnected_node_delays_no_other_and_is_notified_of_the_gap() {
    let _clock = PausedClock::install();
    let nodes = Nodes::start(3).await;
    let mut receivers = receivers(&nodes).await;
    let away = nodes.follower().await;
    let [sending, other] = [1, 2, 3].into_iter().filter(|id| *id != away).collect::<Vec<_>>()[..]
    else {
        panic!("two are left")
    };
    nodes.cut(away, true);
    let missed = |number: u32| message(&format!("missed {number}"));
    for number in 0..100 {
        nodes.log(sending).broadcast(&missed(number)).unwrap();
    }
    let index = |id: u64| usize::try_from(id).unwrap() - 1;
    for number in 0..100 {
        let mut received = receivers[index(other)].next().await;
        while received == RemoteMessage::Missing {
            // The connection from the third node broke.
            received = receivers[index(other)].next().await;
        }
        assert_eq!(received, RemoteMessage::Message(missed(number)));
    }
    let publish = async || nodes.log(away).broadcast(&message("from a minority")).err();
    let refused = eventually("it notices that it has no majority", publish).await;
    assert_eq!(refused, SubmitError::Unavailable(Unready::NoQuorum));
    nodes.cut(away, false);
    assert_eq!(receivers[index(away)].next().await, RemoteMessage::Missing);
    receivers[index(away)].wait_for_connection(nodes.log(sending), "back").await;
    nodes.stop().await;
}

#[tokio::test(start_paused = true)]
async fn crash_of_a_node_is_reported_as_a_possible_gap() {
    let _clock = PausedClock::install();
    let mut nodes = Nodes::start(3).await;
    let mut receivers = receivers(&nodes).await;
    nodes.kill(3);
    for receiver in &mut receivers[..2] {
        assert_eq!(receiver.next().await, RemoteMessage::Missing);
    }
    nodes.open(vec![3]).await;
    receivers[0].wait_for_connection(nodes.log(3), "again").await;
    nodes.stop().await;
}
