//! `tenure lock` as the first process of a container. Needs Perl.

use std::path::Path;

use nix::libc::{PR_SET_CHILD_SUBREAPER, SYS_prctl};

use crate::server::{Process, Server, TENURE, eventually};

#[test]
fn first_process_of_a_container_reaps_orphans() {
    let server = Server::start();
    // Orphans become children of `tenure lock`, as if it were process 1.
    let adopt = format!("syscall({SYS_prctl}, {PR_SET_CHILD_SUBREAPER}, 1, 0, 0, 0); exec @ARGV");
    let script = "(sleep 0.1 & echo $!); read line";
    let mut wrapper = server.program("perl");
    wrapper.args(["-e", &adopt, TENURE, "lock", "x", "--no-kill", "--", "sh", "-c", script]);
    let mut wrapper = Process::start(&mut wrapper);
    let orphan = wrapper.line();
    eventually("nothing is left of the orphan", || !Path::new("/proc").join(&orphan).exists());
    wrapper.write("\n");
    assert_eq!(wrapper.end().code, 0);
}
