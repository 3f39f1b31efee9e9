//! Updates a `zoo.cfg` that somebody may have edited, in a machine's folder or on the machine.
//!
//! Invariants:
//! * an edit stays, unless the update changes the same key;
//! * the members and their roles are those of the update;
//! * every edit that stays or goes is named.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_base::settings::{ZooCfg, keys};
use quorate_base::{Member, ServerId};

/// An updated file.
#[derive(Clone)]
pub struct Merge {
    pub result: ZooCfg,
    /// The keys in which it differs from the update.
    pub kept: BTreeSet<String>,
    /// The edited keys that the update has changed.
    pub overwritten: BTreeSet<String>,
}

impl Merge {
    /// Applies the changes from `original` to `update` to the file `found`, which began as `original`.
    pub fn new(original: &ZooCfg, found: &ZooCfg, update: &ZooCfg) -> Merge {
        let edited = found.differences(original);
        let mut changed = original.differences(update);

        // 0.4 left outdated server lines in an edited file. A server that may write the file moves the lines elsewhere.
        let role = |file: &ZooCfg, key: &str| Some(Member::parse(ServerId(0), file.value(key)?).ok()?.role);
        let is_outdated = |key: &String| keys::SERVER.matches(key) && role(found, key) != role(update, key);
        changed.extend(found.differences(update).into_iter().filter(is_outdated));
        let has_dynamic_file = found.value(keys::DYNAMIC_CONFIG_FILE).is_some();
        changed.retain(|key| {
            found.value(key) != update.value(key) && !(has_dynamic_file && keys::SERVER.matches(key))
        });

        let mut result = found.clone();
        changed.iter().for_each(|key| result.copy_from(update, key));
        let result = if found == original { update.clone() } else { result };
        let overwritten =
            changed.into_iter().filter(|key| edited.contains(key) && found.value(key).is_some());
        Merge { kept: result.differences(update), overwritten: overwritten.collect(), result }
    }

    /// Warns of the edits that the file at `path` loses. Values are left out, since some are passwords.
    pub fn warn_of_overwritten(&self, path: &Path, copy: &Path) {
        if !self.overwritten.is_empty() {
            let (keys, path, copy) = (listed(&self.overwritten), path.display(), copy.display());
            eprintln!(
                "warning: the ensemble's settings replace your {keys} in {path}; the old file is {copy}"
            );
        }
    }
}

pub fn listed(keys: &BTreeSet<String>) -> String {
    quorate_base::text::printable(&Vec::from_iter(keys.iter().map(String::as_str)).join(", "))
}

/// Returns a file without its server lines.
pub fn without_members(file: &ZooCfg) -> ZooCfg {
    let (mut result, empty) = (file.clone(), ZooCfg::default());
    let is_membership = |key: &&str| keys::SERVER.matches(key) || keys::DYNAMIC_CONFIG_FILE.matches(key);
    file.values().into_keys().filter(is_membership).for_each(|key| result.copy_from(&empty, key));
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(original: &str, found: &str, update: &str) -> [String; 3] {
        let parse = |text: &str| ZooCfg::parse(&text.replace(' ', "\n")).unwrap();
        let Merge { result, kept, overwritten } = Merge::new(&parse(original), &parse(found), &parse(update));
        [result.to_string().trim().replace('\n', " "), listed(&kept), listed(&overwritten)]
    }

    #[test]
    fn edits_stay_unless_the_update_changes_their_key() {
        assert_eq!(
            merge("a=1 b=1 c=1 d=1", "#mine a=2 b=2 d=1 e=2", "a=1 b=3 c=1 f=3"),
            ["#mine a=2 b=3 e=2 f=3", "a, c, e", "b"]
        );
    }

    #[test]
    fn outdated_server_lines_follow_the_update_but_edited_ports_stay() {
        let update = "server.1=a:1:2 server.2=b:1:2 server.4=d:1:2";
        assert_eq!(
            merge(update, "server.1=a:7:8 server.2=b:1:2:observer server.3=c:1:2", update),
            ["server.1=a:7:8 server.2=b:1:2 server.4=d:1:2", "server.1", "server.2, server.3"]
        );
    }

    #[test]
    fn file_with_a_dynamic_membership_gets_no_server_line() {
        let [result, ..] = merge("server.1=a:1:2", "dynamicConfigFile=x", "server.1=a:1:2 server.2=b:1:2");
        assert_eq!(result, "dynamicConfigFile=x");
    }
}
