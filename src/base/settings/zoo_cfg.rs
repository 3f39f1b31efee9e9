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

/// Returns a text as the value of a setting.
pub fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('\n', r"\n").replace('\r', r"\r")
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
