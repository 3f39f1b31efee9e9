//! Completion of a typed line: commands, their options, paths of existing nodes, local files.
//!
//! Invariants:
//! * a completed word is parsed as one word, even with spaces in it;
//! * a slow server produces no completions.
//!
//! See also: the line editor (`terminal`).

use std::time::Duration;

use rustyline::completion::{FilenameCompleter, Pair};
use tokio::time::timeout;
use zookeeper_client::Client;

use super::command_table::{COMMANDS, CommandSpec, Verb};

/// Timeout for listing the children of a node.
const WAIT: Duration = Duration::from_secs(2);

/// The word at the cursor.
#[derive(Debug, PartialEq, Eq)]
struct CompletionInput<'a> {
    /// Words before it.
    before: Vec<&'a str>,
    /// Offset of the word in the line, including its quote.
    start: usize,
    /// The open quote, if any.
    quote: Option<char>,
    /// Its text so far, without the quote.
    word: &'a str,
}

/// The kind of a word.
#[derive(Debug, PartialEq, Eq)]
enum WordKind {
    /// One of these.
    OneOf(Vec<&'static str>),
    /// A path.
    Path,
    /// A local file, after a prefix of this length.
    File(usize),
    /// Free text without completions.
    FreeText,
}

/// Returns the start of the last word of a line, and its completions. `client` lists the nodes that complete a path.
pub async fn complete(line: &str, client: Option<Client>) -> (usize, Vec<Pair>) {
    let typed = CompletionInput::of(line);
    let found = match typed.place() {
        WordKind::OneOf(words) => {
            let words = words.into_iter().filter(|one| one.starts_with(typed.word));
            words.map(|one| Pair { display: one.to_owned(), replacement: format!("{one} ") }).collect()
        }
        WordKind::Path if let Some(client) = client => {
            let slash = typed.word.rfind('/').unwrap_or(0);
            let parent = if slash == 0 { "/" } else { &typed.word[..slash] };
            let listed = timeout(WAIT, client.list_children(parent)).await;
            typed.children(listed.map_or(Vec::new(), Result::unwrap_or_default))
        }
        WordKind::File(prefix) => {
            let name = &line[typed.start + prefix..];
            let (start, found) = FilenameCompleter::new().complete_path(name, name.len()).unwrap_or_default();
            return (typed.start + prefix + start, found);
        }
        WordKind::Path | WordKind::FreeText => Vec::new(),
    };
    (typed.start, found)
}

impl<'a> CompletionInput<'a> {
    /// Finds the last word of a line, as `split` would.
    fn of(line: &'a str) -> CompletionInput<'a> {
        let mut before = Vec::new();
        let mut start = line.len() - line.trim_start().len();
        loop {
            let rest = &line[start..];
            let first = rest.chars().next();
            let quote = first.filter(|c| matches!(c, '\'' | '"'));
            let (word, end) = match quote {
                Some(quote) => match rest[1..].find(quote) {
                    Some(length) => (&rest[1..=length], length + 2),
                    None => return CompletionInput { before, start, quote: Some(quote), word: &rest[1..] },
                },
                None => match rest.find(char::is_whitespace) {
                    Some(length) => (&rest[..length], length),
                    None => return CompletionInput { before, start, quote: None, word: rest },
                },
            };

            before.push(word);
            start += end + (rest[end..].len() - rest[end..].trim_start().len());
        }
    }

    fn place(&self) -> WordKind {
        let Some(name) = self.before.first() else {
            return WordKind::OneOf(COMMANDS.iter().map(|form| form.name).collect());
        };
        let Some(form) = COMMANDS.iter().find(|form| form.name == *name) else { return WordKind::FreeText };

        // After an option that takes a value, the word is that value.
        let last = self.before.last().and_then(|word| word.strip_prefix('-'));
        let taking = last.and_then(|option| form.option(option)).filter(|option| option.takes_value());
        match (form.verb, taking) {
            (Verb::AddWatch, Some(_)) => return WordKind::OneOf(vec!["PERSISTENT", "PERSISTENT_RECURSIVE"]),
            (_, Some(option)) if matches!(option.dashed, "--file" | "--log-dir" | "--remote-auth") => {
                return WordKind::File(0);
            }
            (_, Some(_)) => return WordKind::FreeText,
            (Verb::PrintWatches, None) => return WordKind::OneOf(vec!["on", "off"]),
            (Verb::Help, None) => return WordKind::OneOf(COMMANDS.iter().map(|form| form.name).collect()),
            (_, None) => {}
        }

        if self.word.starts_with('-') && self.quote.is_none() {
            return WordKind::OneOf(form.options.iter().map(|option| option.dashed).collect());
        }

        // Any other word is an argument. Those of the transfer commands may be nodes or local files.
        match (form.verb, self.position(form)) {
            (Verb::Copy | Verb::Diff | Verb::Export | Verb::Import, _)
                if self.quote.is_none() && self.word.starts_with("file:") =>
            {
                WordKind::File("file:".len())
            }
            (Verb::Export, 1) | (Verb::Import, 0) => WordKind::File(0),
            (Verb::Copy | Verb::Diff | Verb::Export | Verb::Import, _)
                if self.word.is_empty() || self.word.starts_with('/') =>
            {
                WordKind::Path
            }
            (_, 0) if form.takes_path() => WordKind::Path,
            _ => WordKind::FreeText,
        }
    }

    /// Returns the number of arguments before this word, without options and their values.
    fn position(&self, form: &CommandSpec) -> usize {
        let mut is_value = false;
        let arguments = self.before[1..].iter().filter(|word| {
            let option = word.strip_prefix('-').and_then(|option| form.option(option));
            let is_passed = std::mem::take(&mut is_value) || word.starts_with('-');
            is_value = option.is_some_and(|option| option.takes_value());
            !is_passed
        });
        arguments.count()
    }

    /// Returns completions from the children whose names begin with the typed part.
    fn children(&self, mut names: Vec<String>) -> Vec<Pair> {
        let slash = self.word.rfind('/').unwrap_or(0);
        let parent = self.word.get(..slash).unwrap_or_default();
        let begun = self.word.get(slash + 1..).unwrap_or_default();
        names.retain(|name| name.starts_with(begun));
        names.sort();
        let candidate = |name: String| {
            let path = format!("{parent}/{name}");
            let needs_quote = path.contains(char::is_whitespace);
            let quote =
                self.quote.or_else(|| needs_quote.then(|| if path.contains('"') { '\'' } else { '"' }));
            let replacement = match quote {
                // The quote stays open, so that a deeper path can follow.
                Some(quote) => format!("{quote}{path}"),
                None => path,
            };
            Pair { display: name, replacement }
        };
        names.into_iter().map(candidate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(line: &str, names: &[&str]) -> Vec<String> {
        let names = names.iter().map(ToString::to_string).collect();
        CompletionInput::of(line).children(names).into_iter().map(|one| one.replacement).collect()
    }

    #[test]
    fn last_word_is_found_with_the_line_tokenizer() {
        let typed = |line| {
            let typed = CompletionInput::of(line);
            (typed.before, typed.start, typed.word)
        };
        assert_eq!(typed(""), (vec![], 0, ""));
        assert_eq!(typed("  g"), (vec![], 2, "g"));
        assert_eq!(typed("get -s /a/b"), (vec!["get", "-s"], 7, "/a/b"));
        assert_eq!(typed("get "), (vec!["get"], 4, ""));
        assert_eq!(typed("get '/a b' \"/c d"), (vec!["get", "/a b"], 11, "/c d"));
    }

    #[test]
    fn word_completes_as_command_option_or_path() {
        let place = |line| CompletionInput::of(line).place();
        let WordKind::OneOf(names) = place("ge") else { panic!("a command comes first") };
        assert!(names.contains(&"getAcl"));
        assert_eq!(place("stat -"), WordKind::OneOf(vec!["-w", "-o"]));
        assert_eq!(place("addWatch -m "), WordKind::OneOf(vec!["PERSISTENT", "PERSISTENT_RECURSIVE"]));
        assert_eq!(place("printwatches "), WordKind::OneOf(vec!["on", "off"]));
        for path in ["get ", "get -s /a", "set -v 3 /", "setquota -n 5 /", "create \"/a", "getEphemerals /"] {
            assert_eq!(place(path), WordKind::Path, "{path}");
        }
        for path in ["du --depth 2 /", "cp /a /", "diff file:a ", "import a /", "export /"] {
            assert_eq!(place(path), WordKind::Path, "{path}");
        }
        for (file, prefix) in [("export /a ", 0), ("import ", 0), ("set /a --file ", 0), ("diff file:a", 5)] {
            assert_eq!(place(file), WordKind::File(prefix), "{file}");
        }
        for free in ["cp /a zk://", "set /a ", "set -v ", "addauth ", "nonsense /", "reconfig "] {
            assert_eq!(place(free), WordKind::FreeText, "{free}");
        }
    }

    #[test]
    fn path_completes_with_matching_children() {
        assert_eq!(texts("get /", &["b", "a"]), ["/a", "/b"]);
        assert_eq!(texts("get ", &["a"]), ["/a"]);
        assert_eq!(texts("get /a/x", &["xy", "y", "xz"]), ["/a/xy", "/a/xz"]);
        assert_eq!(texts("get /", &["zookeeper", "größe"]), ["/größe", "/zookeeper"]);
    }

    #[test]
    fn path_with_spaces_is_quoted() {
        assert_eq!(texts("get /", &["a b"]), ["\"/a b"]);
        assert_eq!(texts("get /", &["a\" b"]), ["'/a\" b"]);
        assert_eq!(texts("get '/a b/", &["c"]), ["'/a b/c"]);
    }
}
