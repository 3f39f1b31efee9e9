//! The table of the shell's commands: names, options, usage lines.
//!
//! Invariants:
//! * names and usage lines are those of zkCli 3.10, except for the commands and options that it lacks;
//! * the table is sorted by name.
//!
//! See also: parsing (`command`).

use std::ops::RangeInclusive;

/// The operation of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Adds credentials to the session.
    AddAuth,
    /// Adds a persistent watch.
    AddWatch,
    /// Closes the session, but not the shell; handled by the shell itself.
    Close,
    /// Shows the membership.
    Config,
    /// Begins a new session; handled by the shell itself.
    Connect,
    /// Copies a subtree.
    Copy,
    Create,
    Delete,
    /// Removes a node and everything below it.
    DeleteAll,
    /// Removes limits.
    DelQuota,
    /// Compares two subtrees.
    Diff,
    /// Creates the id of a digest ACL; handled by the shell itself.
    Digest,
    /// Shows the sizes of subtrees.
    Du,
    /// Changes a node's data in an editor.
    Edit,
    /// Writes a subtree to a file.
    Export,
    /// Searches a subtree.
    Find,
    /// Shows a node's data.
    Get,
    /// Shows a node's ACL.
    GetAcl,
    /// Counts descendants.
    GetAllChildrenNumber,
    /// Lists ephemeral nodes of this session.
    GetEphemerals,
    /// Describes commands; handled by the shell itself, only on a terminal.
    Help,
    /// Shows the last commands; handled by the shell itself.
    History,
    /// Copies a subtree from a file.
    Import,
    /// Shows limits and usage.
    ListQuota,
    /// Lists children.
    Ls,
    /// Shows or hides events; handled by the shell itself.
    PrintWatches,
    /// Leaves the shell; handled by the shell itself.
    Quit,
    /// Changes the membership.
    Reconfig,
    /// Repeats a command; handled by the shell itself.
    Redo,
    RemoveWatches,
    /// Replaces a node's data.
    Set,
    /// Replaces a node's ACL.
    SetAcl,
    SetQuota,
    /// Shows a node's stat.
    Stat,
    /// Waits until the server has caught up with the leader.
    Sync,
    /// Draws a subtree.
    Tree,
    Version,
    /// Shows the identities of this session.
    WhoAmI,
}

/// An option of a command.
#[derive(Debug, PartialEq, Eq)]
pub struct OptionSpec {
    /// Its name, with the dash.
    pub dashed: &'static str,
    /// The name of its value; empty if it has none.
    value: &'static str,
    /// Its description.
    pub about: &'static str,
    /// Whether it is an addition to a command of zkCli, and so is missing in the command's usage.
    is_added: bool,
}

/// Which options can be combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionGroup {
    /// All of them.
    Any,
    /// At most one.
    AtMostOne,
    /// Exactly one.
    One,
}

/// The syntax and description of a command.
#[derive(Debug, PartialEq, Eq)]
pub struct CommandSpec {
    pub verb: Verb,
    /// Its first word.
    pub name: &'static str,
    pub usage: &'static str,
    /// A short description.
    pub about: &'static str,
    pub options: &'static [OptionSpec],
    /// Which options can be combined.
    pub together: OptionGroup,
    /// The allowed number of arguments without options.
    pub words: RangeInclusive<usize>,
}

impl OptionSpec {
    /// Returns the option's name without the dash.
    pub fn name(&self) -> &'static str {
        &self.dashed[1..]
    }

    /// Returns whether the next word is the option's value.
    pub fn takes_value(&self) -> bool {
        !self.value.is_empty()
    }

    /// Returns whether the option's value is a local file or directory.
    pub fn takes_file(&self) -> bool {
        ["dir", "file", "path"].contains(&self.value)
    }
}

impl CommandSpec {
    pub fn option(&self, name: &str) -> Option<&'static OptionSpec> {
        let aliases = [("y", "-yes"), ("-log-dir", "-data-log-dir")];
        let name = aliases.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| name);
        self.options.iter().find(|option| option.name() == name)
    }

    /// Returns whether the command's first argument is a path.
    pub fn takes_path(&self) -> bool {
        self.usage.contains("path") && self.verb != Verb::Reconfig
    }

    /// Returns whether the command changes the node of its first argument, or that node's quota.
    pub fn changes_node(&self) -> bool {
        use Verb::{Create, DelQuota, Delete, DeleteAll, Edit, Set, SetAcl, SetQuota};
        matches!(self.verb, Create | DelQuota | Delete | DeleteAll | Edit | Set | SetAcl | SetQuota)
    }

    /// Returns whether zkCli has this command, too.
    pub fn is_zkcli_command(&self) -> bool {
        use Verb::{Copy, Diff, Digest, Du, Edit, Export, Find, Help, Import, Tree};
        !matches!(self.verb, Copy | Diff | Digest | Du | Edit | Export | Find | Help | Import | Tree)
    }

    /// Returns the name and the usage. As in zkCli, two commands also list their options.
    pub fn full_usage(&self) -> String {
        let head = format!("{} {}", self.name, self.usage);
        if !matches!(self.verb, Verb::Get | Verb::Set) {
            return head;
        }
        head + &option_lines(self.options.iter().filter(|option| !option.is_added), " ", "   ")
    }

    /// Returns the name and the usage without its comment, and with the options that zkCli lacks.
    pub fn short_usage(&self) -> String {
        let usage = self.usage.split(" # ").next().unwrap_or_default();
        let added = self.options.iter().filter(|option| option.is_added);
        let added =
            added.map(|option| format!(" [{}]", format!("{} {}", option.dashed, option.value).trim_end()));
        format!("{}{} {usage}", self.name, added.collect::<String>()).trim_end().to_owned()
    }
}

/// Returns a line for each option, which begins with a line break: the indent, the option, the gap, its description.
pub fn option_lines<'a>(
    options: impl Iterator<Item = &'a OptionSpec> + Clone,
    indent: &str,
    gap: &str,
) -> String {
    let heading = |option: &OptionSpec| {
        if option.takes_value() { format!("{} <arg>", option.dashed) } else { option.dashed.to_owned() }
    };
    let headings: Vec<String> = options.clone().map(heading).collect();
    let width = headings.iter().map(String::len).max().unwrap_or(0);
    let lines = options.zip(&headings);
    lines.map(|(option, heading)| format!("\n{indent}{heading:width$}{gap}{}", option.about)).collect()
}

const fn flag(dashed: &'static str, about: &'static str) -> OptionSpec {
    OptionSpec { dashed, value: "", about, is_added: false }
}

const fn with(dashed: &'static str, value: &'static str, about: &'static str) -> OptionSpec {
    OptionSpec { dashed, value, about, is_added: false }
}

const fn added(option: OptionSpec) -> OptionSpec {
    OptionSpec { is_added: true, ..option }
}

/// Returns the entry of a command whose options can all be combined.
const fn form(
    verb: Verb,
    [name, usage, about]: [&'static str; 3],
    options: &'static [OptionSpec],
    words: RangeInclusive<usize>,
) -> CommandSpec {
    CommandSpec { verb, name, usage, about, options, together: OptionGroup::Any, words }
}

const STAT: OptionSpec = flag("-s", "also print the stat");
const WATCH: OptionSpec = flag("-w", "set a watch");
const VERSION: OptionSpec = with("-v", "version", "expected version");
const FILE: OptionSpec =
    added(with("--file", "file", "take the data from this file, or from standard input for -"));
const OWNER: OptionSpec = added(flag("-o", "name address, user and member of an ephemeral node's owner"));
const AT: OptionSpec =
    with("--at", "time", "read the first subtree as it was: 03:00, 10m ago as 10m, or a zxid as 0x2a");
const LOG_DIR: OptionSpec = with("--data-log-dir", "dir", "the dataLogDir of a data directory");
const YES: OptionSpec = flag("--yes", "overwrite and delete without asking");
const PART: OptionSpec = flag("--part", "take only that part of a file which has the other subtree's path");
const WHOLE: OptionSpec = flag("--whole", "take the whole file, whatever the other subtree's path is");
const DRY_RUN: OptionSpec = flag("--dry-run", "only show what would be written");
const DELETE: OptionSpec =
    flag("--delete", "delete the nodes that only the target has, except ephemeral ones");
const FORCE: OptionSpec = flag("--force", "accept warnings: huge gaps in counters, data above 1 MiB");
const NO_ACL: OptionSpec = flag("--no-acl", "leave out ACLs: new nodes are open to all");
const SKIP: OptionSpec =
    flag("--skip-unreadable", "leave out nodes that you may not read, with their descendants");
const REMOTE_AUTH: OptionSpec =
    with("--remote-auth", "file", "file with USER:PASSWORD for the ensemble of zk://");

/// Every command, by name.
pub const COMMANDS: &[CommandSpec] = &[
    form(
        Verb::AddWatch,
        [
            "addWatch",
            "[-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - default is \
             PERSISTENT_RECURSIVE",
            "add a persistent watch",
        ],
        &[with("-m", "mode", "PERSISTENT or PERSISTENT_RECURSIVE")],
        1..=1,
    ),
    form(Verb::AddAuth, ["addauth", "scheme auth", "add credentials to the session"], &[], 1..=2),
    form(Verb::Close, ["close", "", "close the session"], &[], 0..=0),
    form(
        Verb::Config,
        ["config", "[-c] [-w] [-s]", "show the membership"],
        &[STAT, WATCH, flag("-c", "as a connect string")],
        0..=0,
    ),
    form(Verb::Connect, ["connect", "host:port", "open a new session"], &[], 0..=1),
    form(
        Verb::Copy,
        ["cp", "[options] source target", "copy a subtree, also between ensembles and from backups"],
        &[AT, DELETE, DRY_RUN, FORCE, LOG_DIR, NO_ACL, PART, REMOTE_AUTH, SKIP, WHOLE, YES],
        2..=2,
    ),
    form(
        Verb::Create,
        ["create", "[-s] [-e] [-c] [-t ttl] path [data] [acl]", "create a node"],
        &[
            flag("-e", "ephemeral"),
            flag("-s", "sequential"),
            flag("-c", "container"),
            with("-t", "ttl", "time to live in ms"),
            added(flag("-p", "also create missing parents, empty and open to all")),
            FILE,
        ],
        1..=3,
    ),
    form(Verb::Delete, ["delete", "[-v version] path", "delete a node"], &[VERSION], 1..=2),
    form(
        Verb::DeleteAll,
        ["deleteall", "path [-b batch size]", "delete a node and all of its descendants"],
        &[
            with("-b", "size", "nodes per transaction, default 1000"),
            added(flag("--dry-run", "only list the nodes that would be deleted")),
            added(flag("--yes", "delete everything below / without asking")),
        ],
        1..=1,
    ),
    CommandSpec {
        verb: Verb::DelQuota,
        name: "delquota",
        usage: "[-n|-b|-N|-B] path",
        about: "remove one quota, or all",
        options: &[
            flag("-n", "num soft quota"),
            flag("-b", "bytes soft quota"),
            flag("-N", "num hard quota"),
            flag("-B", "bytes hard quota"),
        ],
        together: OptionGroup::AtMostOne,
        words: 1..=1,
    },
    form(
        Verb::Diff,
        ["diff", "[options] old new", "compare subtrees of ensembles, exports and backups"],
        &[AT, LOG_DIR, NO_ACL, PART, REMOTE_AUTH, SKIP, WHOLE],
        2..=2,
    ),
    form(
        Verb::Digest,
        ["digest", "user:password", "create the id of a digest ACL from a password"],
        &[],
        1..=1,
    ),
    form(
        Verb::Du,
        ["du", "[options] path", "show the largest subtrees, with their nodes and bytes"],
        &[
            with("--depth", "levels", "levels below the node, default 1"),
            flag("--nodes", "sort by nodes instead of bytes"),
            with("--top", "count", "number of subtrees, default 40; 0 for all"),
        ],
        1..=1,
    ),
    form(Verb::Edit, ["edit", "path", "change the data of a node in $EDITOR"], &[], 1..=1),
    form(Verb::Quit, ["exit", "", "exit the shell"], &[], 0..=0),
    form(
        Verb::Export,
        ["export", "[options] source [file]", "write a subtree to a file, or to standard output"],
        &[AT, DRY_RUN, LOG_DIR, NO_ACL, REMOTE_AUTH, SKIP, YES],
        1..=2,
    ),
    form(
        Verb::Find,
        ["find", "path [options]", "list the nodes of a subtree that meet all conditions"],
        &[
            with("--name", "pattern", "the name matches, with * and ?"),
            with("--data", "text", "the data contains this text, also inside gzip"),
            with("--older", "age", "the data was last set before this age, such as 7d"),
            with("--newer", "age", "the data was last set within this age, such as 10m"),
            with("--larger", "size", "the data has more bytes, such as 64k"),
            with("--smaller", "size", "the data has fewer bytes"),
            with("--owner", "owner", "ephemeral, of this session (0x…), user or address, or of `any`"),
        ],
        1..=1,
    ),
    form(
        Verb::Get,
        ["get", "[-s] [-w] [-b] [-x] path", "show the data of a node"],
        &[
            flag("-b", "Output data in base64 format"),
            flag("-s", "Print znode stats additionally"),
            flag("-w", "Watch for changes on the znode"),
            flag("-x", "Output data in hexdump format"),
        ],
        1..=2,
    ),
    form(Verb::GetAcl, ["getAcl", "[-s] path", "show the ACL of a node"], &[STAT], 1..=1),
    form(
        Verb::GetAllChildrenNumber,
        ["getAllChildrenNumber", "path", "count all descendants of a node"],
        &[],
        1..=1,
    ),
    form(Verb::GetEphemerals, ["getEphemerals", "path", "list ephemeral nodes of this session"], &[], 0..=1),
    form(Verb::Help, ["help", "[command]", "describe a command, or list all commands"], &[], 0..=1),
    form(Verb::History, ["history", "", "show the last commands"], &[], 0..=0),
    form(
        Verb::Import,
        ["import", "[options] file [target]", "copy a subtree from an export or a backup"],
        &[DELETE, DRY_RUN, FORCE, LOG_DIR, NO_ACL, PART, REMOTE_AUTH, SKIP, WHOLE, YES],
        1..=2,
    ),
    form(Verb::ListQuota, ["listquota", "path", "show quota and usage"], &[], 1..=1),
    form(
        Verb::Ls,
        ["ls", "[-s] [-w] [-R] path", "list the children of a node"],
        &[
            STAT,
            WATCH,
            flag("-R", "all descendants, one path per line"),
            added(flag("-l", "with sizes, times and owners; the holder of a lock first")),
            OWNER,
        ],
        1..=2,
    ),
    form(Verb::PrintWatches, ["printwatches", "on|off", "show or hide watch events"], &[], 0..=1),
    form(Verb::Quit, ["quit", "", "exit the shell"], &[], 0..=0),
    form(
        Verb::Reconfig,
        [
            "reconfig",
            "[-s] [-v version] [[-file path] | [-members serverID=host:port1:port2;port3[,...]*]] | \
             [-add serverId=host:port1:port2;port3[,...]]* [-remove serverId[,...]*]",
            "change the membership",
        ],
        &[
            STAT,
            with("-v", "version", "expected version of the configuration, in hexadecimal"),
            with("-file", "path", "file with the complete membership"),
            with("-members", "servers", "the complete membership"),
            with("-add", "servers", "servers to add or change"),
            with("-remove", "ids", "servers to remove"),
        ],
        0..=0,
    ),
    form(Verb::Redo, ["redo", "cmdno", "repeat a command from the history"], &[], 0..=1),
    form(
        Verb::RemoveWatches,
        ["removewatches", "path [-c|-d|-a] [-l]", "remove watches"],
        &[
            flag("-c", "only watches on children"),
            flag("-d", "only watches on data"),
            flag("-p", "only persistent watches"),
            flag("-r", "only persistent recursive watches"),
            flag("-a", "all watches"),
            flag("-l", "remove them locally even without a connection"),
        ],
        1..=1,
    ),
    form(
        Verb::Set,
        ["set", "path data [-s] [-v version] [-b]", "replace the data of a node"],
        &[
            flag("-b", "Supply data in base64 format"),
            flag("-s", "Print znode stats additionally"),
            with("-v", "version", "Set with an expected version"),
            FILE,
        ],
        2..=2,
    ),
    form(
        Verb::SetAcl,
        ["setAcl", "[-s] [-v version] [-R] path acl", "replace the ACL of a node"],
        &[STAT, VERSION, flag("-R", "also for all descendants")],
        2..=2,
    ),
    CommandSpec {
        verb: Verb::SetQuota,
        name: "setquota",
        usage: "-n|-b|-N|-B val path",
        about: "limit the nodes or bytes in a subtree",
        options: &[
            with("-n", "val", "num soft quota"),
            with("-b", "val", "bytes soft quota"),
            with("-N", "val", "num hard quota"),
            with("-B", "val", "bytes hard quota"),
        ],
        together: OptionGroup::One,
        words: 1..=1,
    },
    form(Verb::Stat, ["stat", "[-w] path", "show the stat of a node"], &[WATCH, OWNER], 1..=2),
    form(Verb::Sync, ["sync", "path", "wait until the server has caught up with the leader"], &[], 1..=1),
    form(
        Verb::Tree,
        ["tree", "[--depth levels] path", "draw a subtree"],
        &[with("--depth", "levels", "levels below the node, default all")],
        1..=1,
    ),
    form(Verb::Version, ["version", "", "show the version of this program"], &[], 0..=0),
    form(Verb::WhoAmI, ["whoami", "", "show the identities of this session"], &[], 0..=0),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_usage_names_every_option() {
        assert!(COMMANDS.is_sorted_by_key(|form| form.name));
        for form in COMMANDS.iter().filter(|form| form.verb != Verb::RemoveWatches) {
            for option in form.options {
                let usage = form.short_usage();
                assert!(
                    usage.contains(option.dashed) || usage.contains("[options]"),
                    "{} {}",
                    form.name,
                    option.dashed
                );
            }
        }
    }

    #[test]
    fn options_are_shown_below_the_usage_of_set() {
        let set = COMMANDS.iter().find(|form| form.verb == Verb::Set).expect("it is there");
        let lines = [
            "set path data [-s] [-v version] [-b]",
            " -b         Supply data in base64 format",
            " -s         Print znode stats additionally",
            " -v <arg>   Set with an expected version",
        ];
        assert_eq!(set.full_usage(), lines.join("\n"));
    }
}
