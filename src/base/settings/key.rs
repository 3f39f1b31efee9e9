//! A row of the table of settings.

use std::fmt;
use std::str::FromStr;

use super::{Domain, JavaParser};

/// The definition of a setting that takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// The name in configuration files.
    pub name: &'static str,
    /// A second name, from ZooKeeper's administrator's guide. If both are set, `name` takes precedence.
    pub guide_name: Option<&'static str>,
    /// The description in the manual, in Markdown. Empty for the keys that ZooKeeper's guide describes.
    pub meaning: &'static str,
    pub parser: JavaParser,
    /// The accepted values, if the spec of an ensemble can give the key a refused one. Otherwise its reader has them.
    pub domain: Option<Domain>,
    /// The unit that messages name. Quorate's own keys have it in their names.
    pub unit: Option<&'static str>,
    /// The least positive number that can be meant in the key's unit; 0 if any can. A server accepts less, as ZooKeeper
    /// does, but warns.
    pub plausible_min: u32,
    /// The value of a key that is not set, as a file would have it. Empty if there is none, or the reader computes it.
    pub default: &'static str,
    /// The text that the manual shows instead of `default`.
    pub default_note: Option<&'static str>,
    pub reload: Reload,
    /// The values that loosen security, in lower case; `*` is any value.
    pub loosening: &'static [&'static str],
    /// The variables of Docker's library and of Bitnami. Of several that are set, the last in the alphabet wins.
    pub variables: &'static [Variable],
    /// Whether the ZooKeeper chart accepts the first of `variables` in `extraEnvVars`.
    pub is_in_chart: bool,
    /// Whether Confluent's image has a variable: `ZOOKEEPER_` and the name in capitals, with underscores here and there.
    pub is_in_confluent: bool,
    /// Whether ZooKeeper reads the Java property without the prefix `zookeeper.`.
    pub is_unprefixed: bool,
}

/// When a changed setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    Restart,
    /// After SIGHUP, for new connections on open ports.
    NewConnections,
    /// After SIGHUP, or a request to the admin port.
    Live,
    /// Like `Live`, and the operator restarts no pod for it. These keys are left out of a hash in the pod template, so
    /// moving a released key here restarts the ensembles that set it.
    LiveInPods,
}

/// A container's variable that sets a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    /// Has the value of the key.
    Value(&'static str),
    /// Is true if it is `yes`, `true` or `1`.
    Switch(&'static str),
    /// Has a level of Log4j.
    LogLevel(&'static str),
    /// Has the value of the key, but counts only while the variable `switch` is on.
    Gated { name: &'static str, switch: &'static str },
}

impl Key {
    /// Returns the names of this key, in rising precedence.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.guide_name.into_iter().chain([self.name])
    }

    /// Returns whether a key in a configuration is this one.
    pub fn matches(&self, name: &str) -> bool {
        super::matches(self.name, name) || self.guide_name == Some(name)
    }

    /// Returns the default. Panics if the row has none of this type.
    pub fn default_value<T: FromStr>(&self) -> T {
        self.default.parse().unwrap_or_else(|_| panic!("the row of {self} lacks the default of its reader"))
    }

    /// Adds the unit to the description of an expected value.
    pub fn with_unit(&self, expected: &str) -> String {
        self.unit.map_or_else(|| expected.to_owned(), |unit| format!("{expected}, in {unit}"))
    }

    /// Returns whether a number may be meant in the key's unit. Zero and less have meanings of their own.
    pub fn is_plausible(&self, number: i128) -> bool {
        !(1..self.plausible_min.into()).contains(&number)
    }

    /// Returns what is expected instead of a value that seems to be meant in a larger unit; `None` for any other value.
    pub fn implausibility(&self, value: &str) -> Option<String> {
        let (number, unit) = (self.parser.number(value)?, self.unit?);
        let expected = || format!("expected at least {}, since the unit is {unit}", self.plausible_min);
        (!self.is_plausible(number)).then(expected)
    }

    /// Returns whether the admin port can change the setting.
    pub fn is_live(&self) -> bool {
        matches!(self.reload, Reload::Live | Reload::LiveInPods)
    }

    pub(super) const fn new(name: &'static str, meaning: &'static str) -> Key {
        Key {
            name,
            guide_name: None,
            meaning: meaning.trim_ascii(),
            parser: JavaParser::Strict,
            domain: None,
            unit: None,
            plausible_min: 0,
            default: "",
            default_note: None,
            reload: Reload::Restart,
            loosening: &[],
            variables: &[],
            is_in_chart: false,
            is_in_confluent: false,
            is_unprefixed: false,
        }
    }

    pub(super) const fn guide_name(self, name: &'static str) -> Key {
        Key { guide_name: Some(name), ..self }
    }

    pub(super) const fn parser(self, parser: JavaParser) -> Key {
        Key { parser, ..self }
    }

    pub(super) const fn accepts(self, domain: Domain) -> Key {
        Key { domain: Some(domain), ..self }
    }

    pub(super) const fn unit(self, unit: &'static str) -> Key {
        Key { unit: Some(unit), ..self }
    }

    pub(super) const fn plausible_from(self, plausible_min: u32) -> Key {
        Key { plausible_min, ..self }
    }

    pub(super) const fn default(self, default: &'static str) -> Key {
        Key { default, ..self }
    }

    pub(super) const fn default_note(self, note: &'static str) -> Key {
        Key { default_note: Some(note), ..self }
    }

    pub(super) const fn reload(self, reload: Reload) -> Key {
        Key { reload, ..self }
    }

    pub(super) const fn loosens(self, loosening: &'static [&'static str]) -> Key {
        Key { loosening, ..self }
    }

    pub(super) const fn variables(self, variables: &'static [Variable]) -> Key {
        Key { variables, ..self }
    }

    pub(super) const fn in_chart(self) -> Key {
        Key { is_in_chart: true, ..self }
    }

    pub(super) const fn in_confluent(self) -> Key {
        Key { is_in_confluent: true, ..self }
    }

    pub(super) const fn unprefixed(self) -> Key {
        Key { is_unprefixed: true, ..self }
    }
}

impl AsRef<str> for Key {
    fn as_ref(&self) -> &str {
        self.name
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Variable {
    pub fn name(self) -> &'static str {
        match self {
            Variable::Value(name)
            | Variable::Switch(name)
            | Variable::LogLevel(name)
            | Variable::Gated { name, .. } => name,
        }
    }
}
