//! The user and the machine of this process, for notes.

/// The name of the machine.
#[cfg(unix)]
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The name of the machine.
#[cfg(not(unix))]
pub(crate) fn host_name() -> String {
    variable("COMPUTERNAME").unwrap_or_else(|| "unknown".to_owned())
}

/// The name of the user, or its number. Under cron and in containers there is no variable with it.
#[cfg(unix)]
pub(super) fn user_name() -> String {
    let number = rustix::process::getuid().as_raw();
    let listed = || name_in(&std::fs::read_to_string("/etc/passwd").ok()?, number);
    variable("USER")
        .or_else(|| variable("LOGNAME"))
        .or_else(listed)
        .unwrap_or_else(|| number.to_string())
}

/// The name of the user.
#[cfg(not(unix))]
pub(super) fn user_name() -> String {
    variable("USERNAME").unwrap_or_else(|| "unknown".to_owned())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// `name:password:number:…`
#[cfg(any(unix, test))]
fn name_in(passwd: &str, number: u32) -> Option<String> {
    let named = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(number)).then(|| name.to_owned())
    };
    passwd.lines().find_map(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_user_is_found_by_its_number() {
        let passwd = "root:x:0:0:root:/root:/bin/bash\nann:x:1000:0::/home/ann:/bin/sh\n+::::::\n";
        assert_eq!(name_in(passwd, 0).as_deref(), Some("root"));
        assert_eq!(name_in(passwd, 1000).as_deref(), Some("ann"));
        assert_eq!(name_in(passwd, 1), None);
    }
}
