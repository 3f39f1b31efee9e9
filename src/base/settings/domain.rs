//! The values that a server accepts for one key.

use std::ops::RangeInclusive;

use super::JavaParser;

/// The values with which a server starts. It refuses any other, even without strict mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// What the key's parser reads as true or false.
    Switch,
    /// A decimal number from the first limit to the second.
    Number(i32, i32),
    /// A decimal number up to this limit. As in ZooKeeper, a negative one counts as 0.
    Count(u32),
    /// Any real number. The server clamps it to the range from 0 to 1.
    Share,
}

impl Domain {
    /// Returns the range of an integer, or `None` for other values.
    pub fn range(self) -> Option<RangeInclusive<i128>> {
        match self {
            Domain::Number(min, max) => Some(min.into()..=max.into()),
            Domain::Count(max) => Some(i64::MIN.into()..=max.into()),
            Domain::Switch | Domain::Share => None,
        }
    }

    /// Returns the valid values as a message names them, without their unit.
    pub fn expected(self) -> String {
        match self {
            Domain::Switch => "true or false".to_owned(),
            Domain::Number(min, max) => format!("a number from {min} to {max}"),
            Domain::Count(max) => format!("a number up to {max}"),
            Domain::Share => "a number from 0 to 1".to_owned(),
        }
    }

    pub(super) fn contains(self, parser: JavaParser, text: &str) -> bool {
        match self {
            Domain::Switch => parser.flag(text).is_some(),
            Domain::Number(..) | Domain::Count(_) => self.integer(parser, text).is_some(),
            Domain::Share => JavaParser::real(text).is_some(),
        }
    }

    /// Parses an integer; `None` if it is out of range.
    pub(super) fn integer(self, parser: JavaParser, text: &str) -> Option<i128> {
        let range = self.range()?;
        parser.decimal(text).filter(|number| range.contains(number))
    }
}
