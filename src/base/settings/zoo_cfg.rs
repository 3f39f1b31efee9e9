//! The text of a `zoo.cfg`, for the programs that write or edit one.
//!
//! Invariants:
//! * a line that is not changed keeps its text, and so does every comment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use crate::EnsembleConfig;
use crate::properties::{self, Property, PropertyError};

/// The lines of a configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZooCfg(Vec<Line>);

/// A setting with its continuation lines, a comment, or a blank line.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    text: String,
    /// The canonical key, and the unescaped value.
    setting: Option<(String, String)>,
}

impl ZooCfg {
    pub fn parse(text: &str) -> Result<ZooCfg, PropertyError> {
        let mut settings = properties::parse(text)?.into_iter().peekable();
        let (mut lines, mut is_continued) = (Vec::<Line>::new(), false);
        for (text, number) in properties::lines(text).zip(1..) {
            match lines.last_mut().filter(|_| is_continued) {
                Some(last) => last.text = format!("{}\n{text}", last.text),
                None => {
                    let setting = settings.next_if(|setting| setting.line == number);
                    let setting = setting.map(to_setting);
                    lines.push(Line { text: text.to_owned(), setting });
                }
            }
            is_continued = properties::ends_open(text) && lines.last().is_some_and(|it| it.setting.is_some());
        }
        Ok(ZooCfg(lines))
    }

    /// Appends a setting. `value` is in the syntax of the file, so a path needs [`escape`].
    pub fn add(&mut self, key: impl AsRef<str>, value: impl Display) -> &mut ZooCfg {
        let text = format!("{}={value}", key.as_ref());
        let parsed = properties::parse(&text).ok().and_then(|settings| settings.into_iter().next());
        self.0.push(Line { text, setting: parsed.map(to_setting) });
        self
    }

    /// Appends the lines of a membership, without its version.
    pub fn add_members(&mut self, ensemble: &EnsembleConfig) -> &mut ZooCfg {
        for line in ensemble.lines() {
            let (key, value) = line.split_once('=').expect("every line of a membership is a setting");
            self.add(key, value);
        }
        self
    }

    /// Appends a comment, or a blank line for an empty text.
    pub fn comment(&mut self, text: &str) -> &mut ZooCfg {
        let text = if text.is_empty() { String::new() } else { format!("# {text}") };
        self.0.push(Line { text, setting: None });
        self
    }

    /// Returns the value of a key. Of several lines, the last one counts.
    pub fn value(&self, key: impl AsRef<str>) -> Option<&str> {
        self.values().remove(key.as_ref())
    }

    pub fn values(&self) -> BTreeMap<&str, &str> {
        self.0
            .iter()
            .filter_map(|line| line.setting.as_ref())
            .map(|(key, value)| (&**key, &**value))
            .collect()
    }

    /// Gives a key the line that it has in `source`, or removes the key if `source` lacks it.
    pub fn copy_from(&mut self, source: &ZooCfg, key: &str) {
        let has_key = |line: &Line| line.setting.as_ref().is_some_and(|(own, _)| own == key);
        let place = self.0.iter().position(has_key);
        self.0.retain(|line| !has_key(line));
        if let Some(line) = source.0.iter().rfind(|line| has_key(line)) {
            self.0.insert(place.unwrap_or(self.0.len()), line.clone());
        }
    }

    /// Returns the file with [escapes](escape) for the characters of its settings that ZooKeeper would read differently.
    pub fn with_escapes(&self) -> ZooCfg {
        let mut file = self.clone();
        for line in file.0.iter_mut().filter(|line| !is_plain(&line.text)) {
            // The line is written anew, since only Quorate trims blanks beyond ASCII.
            if let Some(Property { key, value, .. }) = properties::parse(&line.text).unwrap_or_default().pop()
            {
                let key = escape(&key).replace(' ', r"\ ").replace('=', r"\=").replace(':', r"\:");
                line.text = format!("{key}={}", escape(&value));
            }
        }
        file
    }

    /// Returns whether ZooKeeper, which reads Latin-1, finds the same settings in the file.
    pub fn is_portable(&self) -> bool {
        self.0.iter().all(|line| line.setting.is_none() || line.text.is_ascii())
    }

    /// Returns the keys whose values differ, or that only one of the two files has.
    pub fn differences(&self, other: &ZooCfg) -> BTreeSet<String> {
        let (own, other) = (self.values(), other.values());
        let keys = own.keys().chain(other.keys());
        keys.filter(|key| own.get(*key) != other.get(*key)).map(|key| (*key).to_owned()).collect()
    }
}

impl Display for ZooCfg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|line| writeln!(f, "{}", line.text))
    }
}

fn to_setting(Property { key, value, .. }: Property) -> (String, String) {
    (canonical_key(&key).to_owned(), value)
}

/// Returns the usual name of a key, which may have the prefix of a Java property, or the name in ZooKeeper's guide.
pub fn canonical_key(key: &str) -> &str {
    super::plain_name(key.strip_prefix("zookeeper.").filter(|plain| super::is_known(plain)).unwrap_or(key))
}

/// Returns a text as the value of a setting, which ZooKeeper reads alike.
///
/// A character beyond U+FFFF, such as an emoji, stays as it is. ZooKeeper needs two escapes for it, which 0.6.0 would
/// misread after a rollback.
pub fn escape(text: &str) -> String {
    let escaped = |c: char| match c {
        '\\' => r"\\".to_owned(),
        '\n' => r"\n".to_owned(),
        '\r' => r"\r".to_owned(),
        ' '..='~' | '\u{10000}'.. => c.to_string(),
        _ => format!(r"\u{:04x}", u32::from(c)),
    };
    text.chars().map(escaped).collect()
}

fn is_plain(line: &str) -> bool {
    line.is_ascii() && crate::text::is_text(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EDITED: &str = "# mine \\\n  a = 1\nlist=x,\\\n  y\n\na=2\n";

    #[test]
    fn parsed_file_keeps_its_text() {
        let file = ZooCfg::parse(EDITED).unwrap();
        assert_eq!(file.to_string(), EDITED);
        assert_eq!(file.values(), [("a", "2"), ("list", "x,y")].into());
    }

    #[test]
    fn escapes_keep_the_values_and_the_comments() {
        let file =
            ZooCfg::parse("# é\na = 1\n\u{a0}b=\\é\\\\é,\\\n  €\u{a0}\né\\ =\\u00e9\né\\:x 1").unwrap();
        let escaped = file.with_escapes();
        let expected = "# é\na = 1\nb=\\u00e9\\\\\\u00e9,\\u20ac\n\\u00e9=\\u00e9\n\\u00e9\\:x=1\n";
        assert_eq!(escaped.to_string(), expected);
        assert_eq!(ZooCfg::parse(expected).unwrap().values(), file.values());
        assert!(escaped.is_portable() && !file.is_portable());
    }

    #[test]
    fn copied_key_replaces_all_its_lines() {
        let (mut file, mut source) = (ZooCfg::parse(EDITED).unwrap(), ZooCfg::default());
        source.add("a", 3).add("new", escape("c:\\d\ne=f"));
        for key in file.differences(&source) {
            file.copy_from(&source, &key);
        }
        assert_eq!(file.to_string(), "# mine \\\na=3\n\nnew=c:\\\\d\\ne=f\n");
        assert_eq!(file.value("new"), Some("c:\\d\ne=f"));
    }
}
