//! A cause with its remedy, which is shown as one text or as the two parts of a condition.

use std::fmt;

use quorate_api::condition::{Condition, ConditionCode};

/// What is wrong, and what ends it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    cause: String,
    /// The punctuation between the two in one text.
    separator: &'static str,
    remedy: String,
}

impl Explanation {
    pub fn new(cause: impl Into<String>, separator: &'static str, remedy: impl Into<String>) -> Explanation {
        Explanation { cause: cause.into(), separator, remedy: remedy.into() }
    }

    pub fn without_remedy(cause: impl Into<String>) -> Explanation {
        Explanation::new(cause, "", "")
    }

    /// Adds a sentence to the remedy.
    pub(super) fn and(self, sentence: &str) -> Explanation {
        Explanation { remedy: format!("{}. {sentence}", self.remedy), ..self }
    }

    pub(super) fn to_condition(&self, code: ConditionCode) -> Condition {
        // In the text, a remedy may begin a sentence.
        let mut remedy = self.remedy.clone();
        remedy.get_mut(..1).into_iter().for_each(str::make_ascii_lowercase);
        Condition::new(code, &self.cause, remedy)
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}{}", self.cause, self.separator, self.remedy)
    }
}
