//! Holds system calls of servers back, with a seccomp filter that stops each call until the test lets it continue.
//!
//! It needs Linux 5.7, and no root. `LD_PRELOAD` would miss etcd, which makes its system calls itself, and `strace` slows all
//! other calls down.

use std::io;
use std::os::fd::RawFd;

use libseccomp::error::SeccompError;
use libseccomp::{
    ScmpAction, ScmpFilterContext, ScmpNotifReq, ScmpNotifResp, ScmpNotifRespFlags, ScmpSyscall,
};

/// Receives the intercepted calls. A process can have only one at a time, because libseccomp keeps one descriptor.
#[derive(Clone, Copy, Debug)]
pub struct Interceptor(RawFd);

/// A system call that waits.
#[derive(Debug)]
pub struct HeldCall {
    notifications: RawFd,
    request: ScmpNotifReq,
}

impl Interceptor {
    /// Intercepts these calls of this thread, and of all threads and processes that it starts from now on.
    pub fn install(names: &[&str]) -> io::Result<Self> {
        load_filter(names).map(Interceptor).map_err(io::Error::other)
    }

    /// Waits for the next call. `None`: its caller was killed or interrupted. An interrupted call arrives again.
    pub fn receive(self) -> Option<HeldCall> {
        let request = ScmpNotifReq::receive(self.0).ok()?;
        Some(HeldCall { notifications: self.0, request })
    }

    /// A filter cannot be removed, so the intercepted calls fail from now on, also those that wait.
    pub fn close(self) {
        libseccomp::reset_global_state().expect("libseccomp is 2.5.1 or newer");
    }
}

impl HeldCall {
    /// Whether this is the call with that name.
    pub(crate) fn is(&self, name: &str) -> bool {
        ScmpSyscall::from_name(name).is_ok_and(|call| call == self.request.data.syscall)
    }

    /// The ID of the calling thread.
    pub(crate) fn thread(&self) -> u32 {
        self.request.pid
    }

    /// Whether its first argument is the descriptor of a regular file. False if the caller runs as a user that this process
    /// may not inspect.
    pub(crate) fn is_about_file(&self) -> bool {
        let descriptor = format!("/proc/{}/fd/{}", self.request.pid, self.request.data.args[0]);
        std::fs::metadata(descriptor).is_ok_and(|target| target.is_file())
    }

    /// Lets the kernel execute the call, unless its caller was killed or interrupted.
    pub fn resume(self) {
        let response = ScmpNotifResp::new_continue(self.request.id, ScmpNotifRespFlags::empty());
        let _ = response.respond(self.notifications);
    }
}

fn load_filter(names: &[&str]) -> Result<RawFd, SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Allow)?;
    // Otherwise, older kernels slow a filtered process down to protect it from speculative execution.
    filter.set_ctl_ssb(true)?;
    for name in names {
        filter.add_rule(ScmpAction::Notify, ScmpSyscall::from_name(name)?)?;
    }
    filter.load()?;
    filter.get_notify_fd()
}
