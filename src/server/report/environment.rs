//! The version, the system and the user of this process, under ZooKeeper's names.
//!
//! Invariants:
//! * a value that the system does not provide is empty or 0, and no error.
//!
//! See also: memory and time that the process uses (`metrics::process`).

/// The version that clients and monitoring agents see. It begins with the version of ZooKeeper that this server behaves
/// like.
pub const VERSION: &str =
    concat!("3.9.5-quorate-", env!("CARGO_PKG_VERSION"), ", built on 2026-01-10 12:00 UTC");

/// Returns version, system, user and memory, under Java's names. Clients read the version from it.
pub fn environment() -> Vec<(&'static str, String)> {
    let read =
        |path: &str| std::fs::read_to_string(path).map_or(String::new(), |text| text.trim().to_owned());
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    let memory = read("/proc/meminfo");
    let megabytes = |key: &str| {
        let kilobytes = word_after(&memory, key).and_then(|word| word.parse::<u64>().ok());
        format!("{}MB", kilobytes.unwrap_or(0) / 1024)
    };
    let dir = std::env::current_dir().map_or(String::new(), |dir| dir.display().to_string());
    let not_java = || "<NA>".to_owned();

    vec![
        ("zookeeper.version", VERSION.to_owned()),
        ("host.name", nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()),
        ("java.version", not_java()),
        ("java.vendor", not_java()),
        ("java.home", not_java()),
        ("java.class.path", not_java()),
        ("java.library.path", not_java()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", not_java()),
        ("os.name", if cfg!(target_os = "macos") { "Mac OS X" } else { "Linux" }.to_owned()),
        ("os.arch", std::env::consts::ARCH.to_owned()),
        ("os.version", read("/proc/sys/kernel/osrelease")),
        ("user.name", user_name()),
        ("user.home", variable("HOME")),
        ("user.dir", dir),
        ("os.memory.free", megabytes("MemFree:")),
        ("os.memory.max", megabytes("MemTotal:")),
        ("os.memory.total", megabytes("MemTotal:")),
        // ZooKeeper 3.10 has renamed those three.
        ("jvm.memory.free", megabytes("MemFree:")),
        ("jvm.memory.max", megabytes("MemTotal:")),
        ("jvm.memory.total", megabytes("MemTotal:")),
    ]
}

/// Returns the first word after a name that begins a line, as in many files below `/proc`.
pub fn word_after<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()
}

/// Returns the user of this process: `USER`, or else the name of the user id, or else the id.
pub fn user_name() -> String {
    let set = std::env::var("USER").ok().filter(|user| !user.is_empty());
    set.unwrap_or_else(|| {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let (status, users) = (read("/proc/self/status"), read("/etc/passwd"));
        let id = word_after(&status, "Uid:").unwrap_or_default();
        name_of(&users, id).unwrap_or(id).to_owned()
    })
}

/// Returns the name of a user id, given lines of `name:password:id:…`.
fn name_of<'a>(users: &'a str, id: &str) -> Option<&'a str> {
    let mut names = users.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?))
    });
    names.find(|(_, of_name)| *of_name == id).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_known_without_environment_variables() {
        let users = "root:x:0:0:root:/root:/bin/sh\nzoo:x:1000:1000::/:/bin/sh\n";
        assert_eq!((name_of(users, "1000"), name_of(users, "7")), (Some("zoo"), None));
        assert_ne!(user_name(), "", "USER may be unset, as in a container");
    }

    #[test]
    fn version_has_the_prefix_that_monitoring_agents_expect() {
        let number = VERSION.split('-').next().unwrap();
        assert_eq!(number.split('.').filter(|part| part.parse::<u32>().is_ok()).count(), 3);
    }
}
