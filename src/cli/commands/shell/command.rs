//! The commands of the shell: their names and arguments.
//!
//! Invariants:
//! * names, options, usage lines and option parsing are those of zkCli 3.10;
//! * a `ParsedCommand` has the required arguments of its command, and only options that the command supports.
//!
//! See also: the table of commands (`command_table`), executing them (`execute`).

use std::collections::BTreeMap;
use std::str::FromStr;

use super::command_table::{COMMANDS, CommandSpec, OptionGroup, OptionSpec, Verb};
use quorate_base::path::is_forbidden;

/// A parsed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedCommand {
    /// Its entry in the table of commands.
    pub form: &'static CommandSpec,
    /// The given options; the value is empty for options without one.
    options: BTreeMap<&'static str, String>,
    /// The arguments without options.
    pub words: Vec<String>,
    /// The deprecation note for a command in the syntax of earlier versions.
    pub deprecated: Option<&'static str>,
}

/// The source of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Lines typed on a terminal.
    Terminal,
    /// A pipe, a file or arguments: only zkCli's commands, which ignore surplus arguments.
    Script,
}

/// Why a command could not be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// No command has this name.
    #[error("Command not found: Command not found {0}")]
    Unknown(String),
    /// The command does not have this option.
    #[error("org.apache.commons.cli.UnrecognizedOptionException: Unrecognized option: {0}")]
    Option(String),
    /// An option has no value.
    #[error("org.apache.commons.cli.MissingArgumentException: Missing argument for option: {0}")]
    Value(&'static str),
    /// Two options exclude each other.
    #[error(
        "org.apache.commons.cli.AlreadySelectedException: The option '{second}' was specified but an option \
         from this group has already been selected: '{first}'"
    )]
    Exclusive {
        /// The option that was given first.
        first: &'static str,
        /// The option that conflicts with it.
        second: &'static str,
    },
    /// One of several options is required, and none was given.
    #[error("org.apache.commons.cli.MissingOptionException: Missing required option: [{}]", one_of(.0))]
    Missing(&'static CommandSpec),
    /// Arguments are missing.
    #[error("{}", .0.full_usage())]
    Usage(&'static CommandSpec),
}

impl ParseError {
    /// Returns whether the command does not exist.
    pub fn is_unknown(&self) -> bool {
        matches!(self, ParseError::Unknown(_))
    }
}

fn one_of(form: &CommandSpec) -> String {
    let shown = form.options.iter().map(|option| format!("{} {}", option.dashed, option.about));
    shown.collect::<Vec<_>>().join(", ")
}

/// Splits a line at spaces. A word that begins with a single or double quote ends at the next such quote, or at the end
/// of the line while it is being completed. There are no escapes.
pub fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, after) = if matches!(first, '\'' | '"') {
            rest[1..].split_once(first).unwrap_or((&rest[1..], ""))
        } else {
            rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()))
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    words
}

/// Parses options as Apache Commons CLI does: in any position up to `--`, also `-sw`, `-v5` and `-v=5`.
struct Options {
    form: &'static CommandSpec,
    given: BTreeMap<&'static str, String>,
    words: Vec<String>,
    /// The option whose value is the next word.
    open: Option<&'static OptionSpec>,
}

impl Options {
    fn read(form: &'static CommandSpec, words: &[String]) -> Result<Options, ParseError> {
        let mut options = Options { form, given: BTreeMap::new(), words: Vec::new(), open: None };
        let mut words = words.iter();
        for word in words.by_ref() {
            if word == "--" {
                break;
            }
            options.word(word)?;
        }
        if let Some(open) = options.open {
            return Err(ParseError::Value(open.name()));
        }
        options.words.extend(words.cloned());
        if form.together == OptionGroup::One && options.given.is_empty() {
            return Err(ParseError::Missing(form));
        }
        Ok(options)
    }

    fn word(&mut self, word: &str) -> Result<(), ParseError> {
        let cluster = word.strip_prefix('-').filter(|cluster| !cluster.is_empty());
        // The previous word was an option that takes a value.
        if let Some(open) = self.open {
            // A negative number is a value, an option is not.
            if cluster.is_none_or(|number| number.parse::<f64>().is_ok() || !self.is_option(number)) {
                self.open = None;
                self.given.insert(open.name(), word.to_owned());
                return Ok(());
            }
            return Err(ParseError::Value(open.name()));
        }

        let Some(cluster) = cluster else {
            self.words.push(word.to_owned());
            return Ok(());
        };

        // `cp` always copies a subtree, so the option of its Unix namesake changes nothing.
        if self.form.verb == Verb::Copy && matches!(cluster, "r" | "R" | "-recursive") {
            return Ok(());
        }

        let unknown = || ParseError::Option(word.to_owned());
        if let Some(option) = self.form.option(cluster) {
            return self.option(option);
        }
        if let Some((name, value)) = cluster.split_once('=') {
            let option = self.form.option(name).filter(|option| option.takes_value());
            self.option(option.ok_or_else(unknown)?)?;
            return self.value(value);
        }

        // One-letter options can be combined, as in `-sw` or `-sv5`.
        for (at, letter) in cluster.char_indices() {
            let after = at + letter.len_utf8();
            let option = self.form.option(&cluster[at..after]).ok_or_else(unknown)?;
            self.option(option)?;
            if option.takes_value() && after < cluster.len() {
                return self.value(&cluster[after..]);
            }
        }

        Ok(())
    }

    fn is_option(&self, cluster: &str) -> bool {
        let name = cluster.split_once('=').map_or(cluster, |(name, _)| name);
        self.form.option(name).is_some()
            || cluster.chars().next().is_some_and(|c| self.form.option(&c.to_string()).is_some())
    }

    fn option(&mut self, option: &'static OptionSpec) -> Result<(), ParseError> {
        if self.form.together != OptionGroup::Any
            && let Some(first) = self.given.keys().find(|first| **first != option.name())
        {
            return Err(ParseError::Exclusive { first, second: option.name() });
        }
        if option.takes_value() {
            self.open = Some(option);
        } else {
            self.given.insert(option.name(), String::new());
        }
        Ok(())
    }

    fn value(&mut self, value: &str) -> Result<(), ParseError> {
        let open = self.open.take().expect("an option was opened for its value");
        self.given.insert(open.name(), value.to_owned());
        Ok(())
    }
}

impl ParsedCommand {
    /// Parses the words of one command; there must be at least one.
    pub fn parse(words: &[String], input: Input) -> Result<ParsedCommand, ParseError> {
        let (name, rest) = words.split_first().expect("a command has at least one word");
        let name = if name == "?" && input == Input::Terminal { "help" } else { name };
        let form = COMMANDS.iter().find(|form| form.name == name);
        let form = form.filter(|form| form.verb != Verb::Help || input == Input::Terminal);
        let form = form.ok_or_else(|| ParseError::Unknown(name.to_owned()))?;

        let options = Options::read(form, rest)?;
        let mut command =
            ParsedCommand { form, options: options.given, words: options.words, deprecated: None };

        // The file takes the place of the argument with the data.
        let has_file = command.has("-file") && !command.words.is_empty();
        if has_file {
            command.words.insert(1, String::new());
        }

        // zkCli ignores surplus arguments, except in two commands. `--file` and most of our own commands refuse them.
        let is_own = has_file || !form.is_zkcli_command() && !matches!(form.verb, Verb::Digest | Verb::Help);
        let minds_surplus = is_own || matches!(form.verb, Verb::AddWatch | Verb::Version);
        if command.words.len() < *form.words.start() || minds_surplus && !command.surplus().is_empty() {
            return Err(ParseError::Usage(form));
        }

        command.translate_old_syntax();
        if form.verb == Verb::AddWatch && command.value("m").is_some() && command.watch_mode().is_none() {
            return Err(ParseError::Usage(form));
        }
        Ok(command)
    }

    /// Translates the second argument of earlier versions into an option.
    fn translate_old_syntax(&mut self) {
        if self.words.len() < 2 {
            return;
        }

        let (option, note) = match self.form.verb {
            Verb::Get => {
                ("w", "'get path [watch]' has been deprecated. Please use 'get [-s] [-w] path' instead.")
            }
            Verb::Ls => ("w", "'ls path [watch]' has been deprecated. Please use 'ls [-w] path' instead."),
            Verb::Stat => {
                ("w", "'stat path [watch]' has been deprecated. Please use 'stat [-w] path' instead.")
            }
            Verb::Delete => (
                "v",
                "'delete path [version]' has been deprecated. Please use 'delete [-v version] path' instead.",
            ),
            _ => return,
        };

        self.deprecated = Some(note);
        let value = if option == "v" { self.words[1].clone() } else { String::new() };
        self.options.entry(option).or_insert(value);
    }

    /// Returns whether the command creates an ephemeral node, so that the session must outlive the program.
    pub fn makes_ephemeral(&self) -> bool {
        self.form.verb == Verb::Create && self.has("e")
    }

    /// Returns whether the command works without the shell's session.
    pub fn is_local(&self) -> bool {
        matches!(self.form.verb, Verb::Copy | Verb::Diff | Verb::Digest | Verb::Export | Verb::Import)
    }

    /// Returns whether an option was given.
    pub fn has(&self, option: &str) -> bool {
        self.options.contains_key(option)
    }

    /// Returns an argument that is not an option, counted from 0; empty if it is missing.
    pub fn word(&self, at: usize) -> &str {
        self.words.get(at).map_or("", String::as_str)
    }

    pub fn surplus(&self) -> &[String] {
        &self.words[self.words.len().min(*self.form.words.end())..]
    }

    /// Returns the words that a command would ignore while it changes nodes or the membership.
    pub fn surplus_of_change(&self) -> &[String] {
        // The second word of `delete` counts only as the version, in the syntax of earlier versions.
        let is_version = self.word(1).parse::<i32>().is_ok() && self.value("v") == Some(self.word(1));
        match self.form.verb {
            Verb::Delete if !is_version => &self.words[1..],
            verb if self.form.changes_node() || verb == Verb::Reconfig => self.surplus(),
            _ => &[],
        }
    }

    /// Returns the text of the given ACL; `None` without one.
    pub fn acl(&self) -> Option<&str> {
        let at = match self.form.verb {
            Verb::Create => 2,
            Verb::SetAcl => 1,
            _ => return None,
        };
        self.words.get(at).map(String::as_str)
    }

    pub fn value(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str)
    }

    /// Returns the value of an option as a number, or zkCli's error message if it is not one.
    pub fn number<T: FromStr>(&self, option: &str) -> Result<Option<T>, String> {
        let Some(text) = self.value(option) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| match self.form.verb {
            Verb::Create => format!("-{option} argument must be a long value"),
            Verb::DeleteAll => format!("-{option} argument must be an int value"),
            _ => format!("-{option} argument must be a number, and is {text}"),
        })
    }

    /// Returns the mode of `addWatch`, by default recursive; `None` for an unknown mode.
    pub fn watch_mode(&self) -> Option<zookeeper_client::AddWatchMode> {
        use zookeeper_client::AddWatchMode;
        match self.value("m").map(str::to_uppercase).as_deref() {
            None | Some("PERSISTENT_RECURSIVE") => Some(AddWatchMode::PersistentRecursive),
            Some("PERSISTENT") => Some(AddWatchMode::Persistent),
            Some(_) => None,
        }
    }

    /// Returns ZooKeeper's error message for an invalid path; `None` if the path is valid, or if the command has none.
    pub fn path_error(&self) -> Option<String> {
        if !self.form.takes_path() || self.words.is_empty() {
            return None;
        }

        // The server appends a number to the path of a sequential node, so that path may end in a slash.
        if self.form.verb == Verb::Create && self.has("s") {
            return flaw(&format!("{}1", self.word(0)));
        }
        flaw(self.word(0))
    }
}

/// Validates a path as ZooKeeper does, and returns its error message. Positions count UTF-16 units.
fn flaw(path: &str) -> Option<String> {
    match path {
        "" => return Some("Path length must be > 0".to_owned()),
        "/" => return None,
        _ if !path.starts_with('/') => return Some("Path must start with / character".to_owned()),
        _ if path.ends_with('/') => return Some("Path must not end with / character".to_owned()),
        _ => {}
    }

    let mut at = 0;
    for name in path.split('/').skip(1) {
        // The position of the name after its slash.
        at += 1;
        let length = name.encode_utf16().count();
        let invalid = name.chars().position(is_forbidden);
        let reason = match name {
            "" => Some(format!("empty node name specified @{at}")),
            "." | ".." => Some(format!("relative paths not allowed @{}", at + length - 1)),
            _ => invalid.map(|before| {
                let units: usize = name.chars().take(before).map(char::len_utf16).sum();
                let what =
                    if name.contains('\0') { "null character not allowed" } else { "invalid character" };
                format!("{what} @{}", at + units)
            }),
        };

        if let Some(reason) = reason {
            return Some(format!("Invalid path string \"{path}\" caused by {reason}"));
        }
        at += length;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Result<ParsedCommand, ParseError> {
        ParsedCommand::parse(&split(line), Input::Script)
    }

    fn error(line: &str) -> String {
        command(line).expect_err("it is no command").to_string()
    }

    #[test]
    fn quotes_group_whole_words_and_keep_empty_ones() {
        assert_eq!(split("create /big \"with spaces\" ''"), ["create", "/big", "with spaces", ""]);
        assert_eq!(split("  ls\t/  "), ["ls", "/"]);
        assert_eq!(split("set /a '{\"b\": 1}'"), ["set", "/a", "{\"b\": 1}"]);
        assert_eq!(split("set /a {\"b\":1}"), ["set", "/a", "{\"b\":1}"]);
        assert_eq!(split("'a''b'c"), ["a", "b", "c"]);
        assert_eq!(split("set /a \"it's"), ["set", "/a", "it's"]);
        assert_eq!(split("get \"/apps/my node"), ["get", "/apps/my node"]);
        assert!(split("   ").is_empty());
    }

    #[test]
    fn options_may_be_anywhere_and_combined() {
        let expected = command("set -v 2 -s /t/a data4").expect("it is a command");
        for line in [
            "set /t/a data4 -s -v 2",
            "set -sv2 /t/a data4",
            "set -v=2 -s /t/a data4",
            "set -sv 2 /t/a data4",
        ] {
            assert_eq!(command(line).as_ref(), Ok(&expected), "{line}");
        }
        assert_eq!(expected.number::<i32>("v"), Ok(Some(2)));
        let negative = command("create -t -5 /a x").expect("it is a command");
        assert_eq!(negative.number::<i64>("t"), Ok(Some(-5)));
        let dashed = command("create -s -- /a -e").expect("it is a command");
        assert_eq!((dashed.word(0), dashed.word(1), dashed.has("e")), ("/a", "-e", false));
    }

    #[test]
    fn invalid_command_gets_the_zkcli_message() {
        assert_eq!(error("whatever"), "Command not found: Command not found whatever");
        assert_eq!(error("help"), "Command not found: Command not found help");
        let unknown = "org.apache.commons.cli.UnrecognizedOptionException: Unrecognized option: ";
        assert_eq!(error("ls -x /"), format!("{unknown}-x"));
        assert_eq!(error("ls -wx /"), format!("{unknown}-wx"));
        assert_eq!(error("delete"), "delete [-v version] path");
        let missing = "org.apache.commons.cli.MissingArgumentException: Missing argument for option: v";
        assert_eq!(error("delete /a -v"), missing);
        assert_eq!(error("set -v -s /a x"), missing);
        assert_eq!(
            error("get"),
            "get [-s] [-w] [-b] [-x] path\n -b   Output data in base64 format\n \
             -s   Print znode stats additionally\n -w   Watch for changes on the znode\n \
             -x   Output data in hexdump format"
        );
        assert_eq!(
            error("addWatch -m BOGUS /a"),
            "addWatch [-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - default is \
             PERSISTENT_RECURSIVE"
        );
    }

    #[test]
    fn quota_has_one_limit() {
        assert!(
            error("setquota /a").contains("Missing required option: [-n num soft quota, "),
            "{}",
            error("setquota /a")
        );
        assert!(error("setquota -n 1 -b 2 /a").ends_with(
            "The option 'b' was specified but an option from this group has already been selected: 'n'"
        ));
        assert!(command("delquota /a").is_ok());
        assert!(command("delquota -n -N /a").is_err());
    }

    #[test]
    fn deprecated_forms_are_accepted_with_a_warning() {
        let old = command("ls /a watch").expect("it is a command");
        assert!(old.has("w") && old.deprecated.is_some_and(|note| note.starts_with("'ls path [watch]'")));
        let old = command("delete /a 7").expect("it is a command");
        assert_eq!(old.number::<i32>("v"), Ok(Some(7)));
        assert_eq!(command("ls -w /a").expect("it is a command").deprecated, None);
    }

    #[test]
    fn invalid_path_is_rejected_before_sending() {
        let flaw = |line: &str| command(line).expect("it is a command").path_error();
        assert_eq!(flaw("create t bad").as_deref(), Some("Path must start with / character"));
        assert_eq!(flaw("create /t/ x").as_deref(), Some("Path must not end with / character"));
        let invalid =
            |reason: &str, path: &str| Some(format!("Invalid path string \"{path}\" caused by {reason}"));
        assert_eq!(flaw("create /t//a x"), invalid("empty node name specified @3", "/t//a"));
        assert_eq!(flaw("get /t/../a"), invalid("relative paths not allowed @4", "/t/../a"));
        assert_eq!(flaw("get /./a"), invalid("relative paths not allowed @1", "/./a"));
        assert_eq!(flaw("get /é\u{1}"), invalid("invalid character @2", "/é\u{1}"));
        assert_eq!(flaw("get /😀"), invalid("invalid character @1", "/😀"));
        assert_eq!(flaw("get ''").as_deref(), Some("Path length must be > 0"));
        assert_eq!(flaw("create -s /t/ x"), None);
        assert_eq!(flaw("addauth digest a:b"), None);
        assert_eq!(flaw("getEphemerals"), None);
    }
}
