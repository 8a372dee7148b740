//! A cluster of three nodes, as operators and clients see it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tenure_test_databases::free_address;
use tenure_test_databases::tenure::TenureServer;

use crate::server::{Process, SHARED_KEY, Server, clean, eventually, run};

fn leader(node: &Server) -> usize {
    let cluster = node.json(&["cluster", "status"]);
    usize::try_from(cluster["leader"].as_u64().expect("somebody leads")).unwrap()
}

#[test]
fn locks_and_queue_survive_the_loss_of_the_leader() {
    let mut nodes = Server::start_cluster(3);
    let leader = leader(&nodes[0]);
    let (ours, theirs) = (leader % 3, (leader + 1) % 3);
    let hold = ["lock", "deploy", "--", "sh", "-c", "echo held; read line; echo done"];
    let mut holder = Process::start(&mut nodes[ours].tenure(hold));
    assert_eq!(holder.line(), "held");
    let first =
        Process::start(&mut nodes[theirs].tenure(["lock", "deploy", "--", "date", "+%s%N"]));
    nodes[ours].await_waiters("deploy", 1);
    let second = Process::start(&mut nodes[ours].tenure(["lock", "deploy", "--", "date", "+%s%N"]));
    nodes[ours].await_waiters("deploy", 2);
    nodes[leader - 1].kill();
    nodes[ours].stdout_of(&["lock", "another", "--", "true"]);
    assert!(!holder.has_ended(), "it still holds");
    assert_eq!(nodes[theirs].json(&["why", "deploy"])["queue_length"], 2);
    holder.write("go\n");
    let done = holder.end();
    assert_eq!((done.code, done.stdout.trim()), (0, "done"), "{}", done.stderr);
    let at = |waiter: Process| {
        let done = waiter.end();
        assert_eq!(done.code, 0, "{}", done.stderr);
        done.stdout.trim().parse::<u64>().unwrap()
    };
    assert!(at(first) < at(second), "in the order of their coming");
}

#[test]
fn lock_and_queue_survive_the_loss_of_each_disk_in_turn() {
    let mut nodes = Server::start_cluster(3);
    let lock =
        |script| nodes[0].tenure(["lock", "deploy", "--ttl", "2m", "--", "sh", "-c", script]);
    let mut holder = Process::start(&mut lock("echo held; read line"));
    assert_eq!(holder.line(), "held");
    let mut waiter = Process::start(&mut lock("true"));
    nodes[0].await_waiters("deploy", 1);
    let members = nodes[0].json(&["cluster", "status"])["members"].clone();
    for member in members.as_array().unwrap() {
        let [lost, other, _] = &mut nodes[..] else { unreachable!() };
        lost.kill();
        std::fs::remove_dir_all(lost.file("data")).unwrap();
        std::fs::create_dir(lost.file("data")).unwrap();
        std::fs::write(lost.file("data/api-key"), SHARED_KEY).unwrap();
        lost.start_without_waiting();
        let member = format!("{}={}", member["id"], member["peer"].as_str().unwrap());
        eventually("it is added", || run(&mut other.tenure(["cluster", "add", &member])).code == 0);
        let who = ["who", "-q", "deploy", "--url", lost.own_url()];
        eventually("it knows the holder", || run(&mut lost.tenure(who)).code == 0);
        nodes.rotate_left(1);
    }
    nodes[0].await_waiters("deploy", 1);
    assert!(!holder.has_ended() && !waiter.has_ended());
    holder.write("go\n");
    for done in [holder.end(), waiter.end()] {
        assert_eq!(done.code, 0, "{}", done.stderr);
    }
}

#[test]
fn status_shows_each_version_and_is_not_healthy_without_a_node() {
    let mut nodes = Server::start_cluster(3);
    let version = concat!(env!("CARGO_PKG_VERSION"), "+", env!("TENURE_BUILT_COMMIT"));
    eventually("all nodes have met", || {
        nodes[1].stdout_of(&["cluster", "status"]).matches(version).count() == 3
    });
    let leader = leader(&nodes[0]);
    eventually("it is healthy", || nodes[leader - 1].json(&["status"])["healthy"] == true);
    nodes[leader % 3].kill();
    eventually("it is degraded", || nodes[leader - 1].json(&["status"])["healthy"] == false);
    assert!(nodes[leader - 1].stdout_of(&["status"]).contains("cluster degraded"));
}

#[test]
fn frozen_first_server_delays_commands_only_briefly() {
    let nodes = Server::start_cluster(3);
    let leader = leader(&nodes[0]);
    let frozen = &nodes[leader % 3];
    frozen.signal(Signal::STOP);
    let started = Instant::now();
    frozen.stdout_of(&["lock", "deploy", "--", "true"]);
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
    let drained = run(&mut frozen.tenure(["drain"]));
    assert!(drained.code == 64 && drained.stderr.contains("--url"), "{}", drained.stderr);
}

#[test]
fn resumed_server_does_not_report_an_expired_grant() {
    let nodes = Server::start_cluster(3);
    let leader = leader(&nodes[0]);
    let (ours, frozen) = (&nodes[leader - 1], &nodes[leader % 3]);
    let hold = ["lock", "deploy", "--", "sh", "-c", "echo held; read line"];
    let mut first = Process::start(&mut ours.tenure(hold));
    assert_eq!(first.line(), "held");
    // A client of this API measures the lifetime from the response on.
    let address = frozen.url.split(',').next().unwrap().strip_prefix("http://").unwrap();
    let mut waiter = TcpStream::connect(address).unwrap();
    let target = format!("/getlock?lockname=deploy&auth={SHARED_KEY}&timeout=60&lifetime=2");
    write!(waiter, "GET {target} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").unwrap();
    ours.await_waiters("deploy", 1);
    frozen.signal(Signal::STOP);
    first.write("go\n");
    let mut next = Process::start(&mut ours.tenure(hold));
    assert_eq!(next.line(), "held", "the waiter's time is over");
    frozen.signal(Signal::CONT);
    waiter.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let early = waiter.read(&mut [0]).unwrap_err();
    assert_eq!(early.kind(), std::io::ErrorKind::WouldBlock, "two would hold it");
    next.write("go\n");
    waiter.set_read_timeout(None).unwrap();
    let mut answer = String::new();
    waiter.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("\"lockacquired\":true"), "{answer}");
}

/// Corrupts the log file that contains these bytes.
fn damage(data: &Path, bytes: &[u8]) {
    for file in std::fs::read_dir(data).unwrap() {
        let path = file.unwrap().path();
        let mut content = std::fs::read(&path).unwrap();
        if let Some(place) = content.windows(bytes.len()).position(|there| there == bytes) {
            content[place] ^= 1;
            return std::fs::write(path, content).unwrap();
        }
    }
    panic!("no file has them");
}

#[test]
fn leader_with_a_corrupt_log_exits_and_is_replaced() {
    let mut nodes = Server::start_cluster(3);
    let leader = leader(&nodes[0]) - 1;
    let away = (leader + 1) % 3;
    nodes[away].kill();
    // More than a leader caches for its followers.
    let value = format!("\"{}\"", "x".repeat(60_000));
    for key in 0..30 {
        nodes[leader].stdout_of(&["table", "put", "--create", "t", &key.to_string(), &value]);
    }
    damage(&nodes[leader].file("data"), &[b'x'; 1_000]);
    nodes[away].start_again();
    assert_eq!(nodes[leader].wait(), Some(69));
    let log = nodes[leader].log();
    let line = log.lines().find(|line| line.contains("log_ended")).unwrap();
    assert!(line.contains(".seg at byte") && line.contains("checksum"), "{line}");
    nodes[away].stdout_of(&["lock", "deploy", "--", "true"]);
}

/// The first of two nodes, with an empty directory, and its address for clients.
fn first_of_two(home: &Path) -> (Command, String) {
    let (mut node, ours) = (TenureServer::new(home, "").unwrap(), free_address());
    node.join(1, ours, &[(1, ours), (2, free_address())]).unwrap();
    let mut command = clean(crate::server::TENURE, home);
    node.add_settings(&mut command).args(["--data", "data"]);
    (command, node.address.to_string())
}

#[test]
fn new_node_without_a_key_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    let (mut command, _) = first_of_two(home.path());
    let refused = run(&mut command);
    assert_eq!(refused.code, 64, "{}", refused.stderr);
    assert!(refused.stderr.contains("make no key of their own"), "{}", refused.stderr);
    assert!(!home.path().join("data").exists());
}

#[test]
fn node_waiting_for_peers_is_alive_but_not_ready() {
    let home = tempfile::tempdir().unwrap();
    let (mut command, clients) = first_of_two(home.path());
    let key = command.env("TENURE_API_KEY", "a-key-for-all-servers-of-a-test");
    let _node = Process::start(key);
    let get = |path: &str| {
        let mut answer = String::new();
        let mut stream = TcpStream::connect(&clients).ok()?;
        write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").ok()?;
        stream.read_to_string(&mut answer).ok().map(|_| answer)
    };
    eventually("it lives", || get("/healthz").is_some_and(|message| message.contains(" 200 ")));
    assert!(get("/metrics").unwrap().ends_with("\ntenure_ready 0\n"));
    let ready = get("/readyz").unwrap();
    assert!(ready.contains(" 503 ") && ready.contains("starting"), "{ready}");
}

#[test]
fn leadership_is_transferred_and_invalid_changes_are_explained() {
    let nodes = Server::start_cluster(3);
    let (before, node) = (leader(&nodes[0]), &nodes[1]);
    let next = before % 3 + 1;
    let output = node.stdout_of(&["cluster", "transfer", &next.to_string()]);
    assert!(output.contains("leader"), "{output}");
    eventually("the other one leads", || leader(node) == next);
    for (line, why) in [
        (["cluster", "transfer", "9"], "no such member"),
        (["cluster", "remove", "9"], "no such member"),
        (["cluster", "add", "9=127.0.0.1:1"], "cannot be added"),
        (["cluster", "add", "nonsense"], "NUMBER=HOST:PORT"),
    ] {
        let done = run(&mut node.tenure(line));
        assert!(done.code != 0 && done.stderr.contains(why), "{line:?}: {}", done.stderr);
    }
    let removed = node.stdout_of(&["cluster", "remove", &before.to_string()]);
    assert!(!removed.contains("\n1 ") || before != 1, "{removed}");
    assert_eq!(node.json(&["cluster", "status"])["members"].as_array().unwrap().len(), 2);
}

#[test]
fn cluster_is_restored_from_a_backup() {
    let nodes = Server::start_cluster(3);
    let follower = &nodes[leader(&nodes[0]) % 3];
    let held = follower.json(&["acquire", "deploy", "--ttl", "1h"]);
    follower.stdout_of(&["table", "put", "ports", "p1", "--create", r#"{"up": true}"#]);
    let key = follower.json(&["keys", "add", "ci", "--role", "read"])["key"].clone();
    let wait = ["lock", "deploy", "--ttl", "2m", "--", "sh", "-c", "echo $TENURE_TOKEN"];
    let waiter = Process::start(&mut nodes[0].tenure(wait));
    follower.await_waiters("deploy", 1);
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("tenure.backup");
    let file = file.to_str().unwrap();
    assert!(follower.stdout_of(&["cluster", "backup", file]).contains("complete"));
    assert_eq!(std::fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    let later = follower.json(&["acquire", "later"])["token"].as_u64().unwrap();
    let url = nodes[0].url.split(',').next().unwrap().to_owned();
    drop(nodes);

    let restore = ["cluster", "restore", file, "--data", "data"];
    let done = run(clean(crate::server::TENURE, home.path()).args(restore));
    assert_eq!(done.code, 0, "{}", done.stderr);
    assert!(
        done.stdout.contains("data: 1 grant, 1 waiter, 1 session, 1 row; epoch 1"),
        "{}",
        done.stdout
    );
    assert!(!done.stderr.contains("--epoch"), "{}", done.stderr);
    std::fs::write(home.path().join("data/api-key"), "a-key-for-all-servers-of-a-test").unwrap();
    let one = Server::start_at(&url, home);
    assert_eq!(one.json(&["why", "deploy"])["holders"][0]["token"], held["token"]);
    let mut who = one.tenure(["who", "deploy"]);
    who.env_remove("TENURE_API_KEY_FILE").env("TENURE_API_KEY", key.as_str().unwrap());
    assert_eq!(run(&mut who).code, 0, "a key made at run time is good still");
    one.stdout_of(&["release", "deploy", "--lease", held["lease"].as_str().unwrap()]);
    let done = waiter.end();
    assert_eq!(done.code, 0, "it kept its place: {}", done.stderr);
    assert!(done.stdout.trim().parse::<u64>().unwrap() > later, "{}", done.stdout);

    let mut homes = vec![one.stop_and_keep_data()];
    homes.extend((0..2).map(|_| tempfile::tempdir().unwrap()));
    let mut three = Server::start_nodes(homes);
    eventually("all three vote and know it", || {
        let cluster = three[1].json(&["cluster", "status"]);
        let members = cluster["members"].as_array().unwrap();
        let ready =
            members.iter().filter(|member| member["role"] != "learner" && member["lag"] == 0);
        ready.count() == 3 && cluster["changing"] == false
    });
    three[0].kill();
    let row = three[2].stdout_of(&["table", "get", "ports", "p1"]);
    assert!(row.contains(r#"{"up": true}"#), "{row}");
}

#[test]
fn server_without_a_majority_can_be_drained() {
    let mut nodes = Server::start_cluster(3);
    nodes[1].kill();
    nodes[2].kill();
    let (url, _) = nodes[0].url.split_once(',').expect("it knows the others");
    let drained = run(&mut nodes[0].tenure(["drain", "--url", url, "--within", "1s"]));
    assert_eq!(drained.code, 0, "{}", drained.stderr);
    assert!(drained.stdout.contains("an unknown number of holders"), "{}", drained.stdout);
}

#[test]
fn backup_writes_only_the_named_file() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy"]);
    server.stdout_of(&["cluster", "backup", "a.backup"]);
    let again = run(&mut server.tenure(["cluster", "backup", "a.backup"]));
    assert!(again.code == 64 && again.stderr.contains("--overwrite"), "{}", again.stderr);
    server.stdout_of(&["cluster", "backup", "a.backup", "--overwrite"]);
    let printed = server.program("sh").args(["-c", "tenure cluster backup - > b.backup"]).status();
    assert!(printed.unwrap().success());
    for file in ["a.backup", "b.backup"] {
        server.stdout_of(&["cluster", "restore", file, "--data", &format!("of-{file}")]);
    }
    let left =
        std::fs::read_dir(server.home.path()).unwrap().map(|entry| entry.unwrap().file_name());
    let left: Vec<_> = left.filter(|name| name.to_string_lossy().starts_with(".tenure")).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn backup_over_a_database_is_left_to_the_database() {
    let server = Server::start_over("sqlite:locks.db");
    let done = run(&mut server.tenure(["cluster", "backup", "a.backup"]));
    assert!(done.code == 64 && done.stderr.contains("with its own tools"), "{}", done.stderr);
}

#[test]
fn backup_is_restored_through_a_pipe() {
    let server = Server::start();
    server.stdout_of(&["acquire", "deploy"]);
    let restore = |filter| {
        let line =
            format!("tenure cluster backup - | {filter} | tenure cluster restore - --data new");
        run(server.program("sh").args(["-c", &line]))
    };
    let cut = restore("head -c 60");
    assert!(cut.code == 65 && cut.stderr.contains("standard input is not"), "{}", cut.stderr);
    let whole = restore("cat");
    assert!(whole.stdout.starts_with("new: 1 grant"), "{}", whole.stderr);
}

#[test]
fn restored_server_warns_if_no_key_is_an_operators() {
    let server = Server::start();
    for (role, warns) in [("lock", true), ("operator", false)] {
        server.stdout_of(&["keys", "add", role, "--role", role]);
        server.stdout_of(&["cluster", "backup", role]);
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        server.stdout_of(&["cluster", "restore", role, "--data", data.to_str().unwrap()]);
        let url = format!("http://127.0.0.1:{}", tenure_test_databases::free_port());
        let mut restored = Server::start_at(&url, home);
        restored.signal(Signal::TERM);
        restored.wait();
        assert_eq!(restored.log().contains("no_operator_key"), warns, "{}", restored.log());
    }
}

#[test]
fn directory_with_only_a_session_is_not_restored() {
    let server = Server::start();
    // A Redis port has one, too.
    let open = r#"curl -sf -H "Authorization: Bearer $(cat data/api-key)" $TENURE_URL/v1/sessions -d ttl=600"#;
    assert_eq!(run(server.program("sh").args(["-c", open])).code, 0);
    let home = server.stop_and_keep_data();
    let restore = ["cluster", "restore", "data", "--data", "new"];
    let refused = run(clean(crate::server::TENURE, home.path()).args(restore));
    assert!(refused.code == 65 && refused.stderr.contains("empty node"), "{}", refused.stderr);
}

#[test]
fn invalid_restore_is_rejected_with_a_reason() {
    let server = Server::start();
    server.stdout_of(&["cluster", "backup", "whole"]);
    let whole = std::fs::read(server.file("whole")).unwrap();
    std::fs::write(server.file("cut"), &whole[..whole.len() / 2]).unwrap();
    std::fs::write(server.file("foreign"), "no backup at all").unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() - 1] ^= 1;
    std::fs::write(server.file("damaged"), damaged).unwrap();
    for (line, code, words) in [
        (["cut", "--data", "new"], 65, "cut is not a complete backup"),
        (["foreign", "--data", "new"], 65, "foreign is not a complete backup"),
        (["damaged", "--data", "new"], 65, "damaged is not a complete backup"),
        (["absent", "--data", "new"], 64, "cannot read absent"),
        (["whole", "--data", "data"], 66, "another process uses"),
        (["whole", "--data", "foreign"], 69, "foreign"),
    ] {
        let refused = run(server.tenure(["cluster", "restore"]).args(line));
        assert_eq!(refused.code, code, "{line:?}: {}", refused.stderr);
        assert!(refused.stderr.contains(words), "{line:?}: {}", refused.stderr);
        assert!(!server.file("new").exists());
        assert!(server.stdout_of(&["help", "cluster", "restore"]).contains(&code.to_string()));
    }
    server.stdout_of(&["cluster", "restore", "whole", "--data", "new"]);
    let again = run(&mut server.tenure(["cluster", "restore", "whole", "--data", "new"]));
    assert!(again.code == 64 && again.stderr.contains("has data already"), "{}", again.stderr);
}

#[test]
fn lost_majority_is_reported_with_the_missing_nodes() {
    let mut nodes = Server::start_cluster(3);
    nodes[0].kill();
    nodes[2].kill();
    let missing = "1 of 3 nodes answers, 2 are needed; down: 1, 3";
    let node = &nodes[1];
    eventually("it is noticed", || run(&mut node.tenure(["health"])).stderr.contains(missing));
    for (line, code) in [(&["status"][..], 69), (&["health"], 1), (&["cluster", "status"], 69)] {
        let mut command = node.tenure(line);
        // A command that retries would outlast the time limit of the test.
        command.env("TENURE_CONNECT_TIMEOUT", "1h");
        // The nodes that are down come first.
        let mut urls: Vec<_> = node.url.split(',').collect();
        urls.rotate_left(1);
        let done = run(command.env("TENURE_URL", urls.join(",")));
        assert_eq!(done.code, code, "{line:?}: {}", done.stderr);
        assert!(
            format!("{}{}", done.stdout, done.stderr).contains(missing),
            "{line:?}: {}{}",
            done.stdout,
            done.stderr
        );
        if line[0] == "cluster" {
            assert_eq!(done.stdout.matches("down ").count(), 2, "{}", done.stdout);
            assert_eq!(done.stdout.matches("follower").count(), 1, "{}", done.stdout);
        }
    }
    let node = &mut nodes[1];
    node.kill();
    node.start_without_waiting();
    eventually("a restart does not hide it", || {
        run(&mut node.tenure(["health"])).stderr.contains(missing)
    });
    let status = run(&mut node.tenure([
        "cluster",
        "status",
        "--url",
        node.own_url(),
        "--connect-timeout",
        "2s",
    ]));
    assert!(
        status.stderr.contains(missing) && !status.stderr.contains("cluster add"),
        "{}",
        status.stderr
    );
}

#[test]
fn node_with_data_ignores_an_outdated_peer_list() {
    let mut nodes = Server::start_cluster(3);
    let peers = nodes[0].json(&["cluster", "status"]);
    let peers = peers["members"].as_array().unwrap().iter().take(2);
    let others = peers.map(|peer| format!("{}={}", peer["id"], peer["peer"].as_str().unwrap()));
    let others = others.collect::<Vec<_>>().join(",");
    nodes[2].kill();
    nodes[2].process.set_flag("--peers", &others);
    nodes[2].start_again();
    nodes[2].stdout_of(&["lock", "deploy", "--", "true"]);
}

#[test]
fn status_is_that_of_a_ready_node_and_names_a_missing_one() {
    let mut nodes = Server::start_cluster(3);
    nodes[0].kill();
    eventually("it is noticed", || {
        run(&mut nodes[0].tenure(["status"])).stdout.contains("down: 1")
    });
    let status = nodes[0].stdout_of(&["status"]);
    let node = status.lines().nth(1).unwrap().split_whitespace().nth(1).unwrap();
    let node = &nodes[node.trim_end_matches(',').parse::<usize>().unwrap() - 1];
    assert!(status.contains(&format!("at {}: ready", node.own_url())), "{status}");
}

#[test]
fn signal_to_all_nodes_does_not_wait_for_holders() {
    let mut nodes = Server::start_cluster(3);
    let hold = |node: &Server| {
        let mut command = node.tenure(["lock", "a", "--shared", "--ttl", "5m", "--", "sh", "-c"]);
        let mut holder = Process::start(command.arg("echo held; read line"));
        assert_eq!(holder.line(), "held");
        holder
    };
    let holders: Vec<_> = nodes.iter().map(hold).collect();
    let began = Instant::now();
    nodes.iter().for_each(|node| node.signal(Signal::TERM));
    assert!(nodes.iter_mut().all(|node| node.wait() == Some(0)));
    assert!(began.elapsed() < Duration::from_secs(15), "a drain takes 30 s: {:?}", began.elapsed());
    Server::start_all(&mut nodes);
    for mut holder in holders {
        holder.write("go\n");
        assert_eq!(holder.end().code, 0);
    }
}

#[test]
fn removed_node_says_so_and_stops_without_a_drain() {
    let mut nodes = Server::start_cluster(3);
    let removed = leader(&nodes[0]) % 3;
    nodes[removed].stdout_of(&["acquire", "deploy", "--ttl", "1h"]);
    let other = &nodes[(removed + 1) % 3];
    other.stdout_of(&["cluster", "remove", &(removed + 1).to_string()]);
    let node = &mut nodes[removed];
    eventually("it says so", || {
        run(&mut node.tenure(["health", "--url", node.own_url()])).stderr.contains("was removed")
    });
    let began = Instant::now();
    node.signal(Signal::TERM);
    assert_eq!(node.wait(), Some(0));
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
}

#[test]
fn cluster_is_recovered_from_its_last_node() {
    let mut nodes = Server::start_cluster(3);
    let survivor = nodes.remove(leader(&nodes[0]) % 3);
    let held = survivor.json(&["acquire", "deploy", "--ttl", "1h"]);
    survivor.stdout_of(&["table", "put", "ports", "p1", "--create", "1"]);
    let in_use = run(&mut survivor.tenure(["cluster", "restore", "data", "--data", "new"]));
    assert_eq!(in_use.code, 66, "{}", in_use.stderr);
    let (url, home) = (survivor.own_url().to_owned(), survivor.stop_and_keep_data());
    // The survivor never learns of this grant.
    let lost = nodes[0].json(&["acquire", "later"])["token"].as_u64();
    drop(nodes);
    std::fs::rename(home.path().join("data"), home.path().join("old")).unwrap();
    let restore = |from| {
        let restore = ["cluster", "restore", from, "--data", "data"];
        run(clean(crate::server::TENURE, home.path()).args(restore))
    };
    assert!(restore(".").stderr.contains("a directory without Tenure's data"));
    let done = restore("old");
    assert!(
        done.stdout.contains("1 grant, 0 waiters, 0 sessions, 1 row; epoch 1"),
        "{}",
        done.stderr
    );
    let one = Server::start_at(&url, home);
    assert_eq!(one.json(&["why", "deploy"])["holders"][0]["token"], held["token"]);
    assert!(one.json(&["acquire", "later"])["token"].as_u64().unwrap() > lost.unwrap());
}
