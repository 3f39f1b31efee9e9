//! A parser for JAAS files, in which Java programs configure users, passwords and key tabs.
//!
//! Invariants:
//! * an error contains the line number, but no text of the file, which may be part of a password.
//!
//! See also: the meaning of options (`sasl`).

use std::collections::BTreeMap;

use crate::settings::Secret;
use quorate_base::text::{self, NotText};

/// ZooKeeper's login module for users with passwords.
pub const DIGEST_MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
/// Login modules whose options are users with passwords. ZooKeeper accepts any module that Java can load. Kafka's is in
/// the files of ensembles that were installed with Kafka.
const PASSWORD_MODULES: [&str; 2] =
    [DIGEST_MODULE, "org.apache.kafka.common.security.plain.PlainLoginModule"];
/// Java's module for Kerberos.
pub const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// A login module of a section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginModule {
    pub class: String,
    /// The options, all of which may be passwords.
    pub options: BTreeMap<String, Secret>,
}

/// Why a file cannot be used.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum JaasError {
    #[error("line {line}: expected {expected}")]
    Syntax {
        /// The line, from 1.
        line: usize,
        expected: &'static str,
    },
    #[error(transparent)]
    NotText(#[from] NotText),
    #[error("it has no section {0}")]
    NoSection(String),
    #[error("line {line}: cannot read {path}: {reason}")]
    File { line: usize, path: String, reason: String },
}

/// A word or sign, with its line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    Sign(char),
}

/// Returns the login modules of a section. If the file has several sections of this name, the last one takes effect.
pub fn section(text: &str, name: &str) -> Result<Vec<LoginModule>, JaasError> {
    // The grammar: `NAME { CLASS FLAG KEY=VALUE … ; … };`, any number of times.
    let mut tokens = tokens(text)?.into_iter().peekable();
    let mut last_line = 1;
    let mut next = |expected: &'static str| match tokens.next() {
        Some((line, token)) => {
            last_line = line;
            Ok((line, token))
        }
        None => Err(JaasError::Syntax { line: last_line, expected }),
    };

    let mut found = None;
    while let Ok((line, token)) = next("a section") {
        let Token::Word(section) = token else {
            return Err(JaasError::Syntax { line, expected: "the name of a section" });
        };
        expect(next("{")?, '{', "{ after the name of a section")?;

        // Other sections are parsed, too: that finds their ends, and errors anywhere in the file.
        let mut modules = Vec::new();
        loop {
            let (line, token) = next("} at the end of a section")?;
            let class = match token {
                Token::Word(class) => class,
                Token::Sign('}') => break,
                Token::Sign(_) => return Err(JaasError::Syntax { line, expected: "a login module" }),
            };
            let (line, flag) = next("a flag such as required")?;
            if !matches!(flag, Token::Word(_)) {
                return Err(JaasError::Syntax { line, expected: "a flag such as required" });
            }

            let mut options = BTreeMap::new();
            while let (line, Token::Word(key)) = next("; at the end of a login module")? {
                expect(next("=")?, '=', "= after the name of an option")?;
                let (_, Token::Word(value)) = next("a value")? else {
                    return Err(JaasError::Syntax { line, expected: "a value after =" });
                };
                options.insert(key, resolve(value, line)?);
            }
            modules.push(LoginModule { class, options });
        }

        expect(next("; after }")?, ';', "; after }")?;
        if section == name {
            found = Some(modules);
        }
    }

    found.ok_or_else(|| JaasError::NoSection(name.to_owned()))
}

/// Returns the value of an option. `${file:PATH}` stands for the text of that file, such as a key of a mounted Secret.
fn resolve(value: String, line: usize) -> Result<Secret, JaasError> {
    let Some(path) = value.strip_prefix("${file:").and_then(|rest| rest.strip_suffix('}')) else {
        return expand(&value, line).map(Secret::new);
    };
    match std::fs::File::open(path).and_then(text::read).and_then(text::decode_strict) {
        Ok(text) => Ok(Secret::new(text.trim_end_matches(['\r', '\n']))),
        Err(error) => Err(JaasError::File { line, path: path.to_owned(), reason: error.to_string() }),
    }
}

/// Replaces placeholders as Java does. There are no Java properties, so one that names a property is an error, as an
/// unset property is there. Otherwise its text would be the password.
fn expand(value: &str, line: usize) -> Result<String, JaasError> {
    let (mut expanded, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${") {
        // `${{…}}` is text, and so is a placeholder without an end.
        let end = if after.starts_with('{') { "}}" } else { "}" };
        let Some((name, behind)) = after.split_once(end) else { break };
        match name {
            "/" => expanded.extend([before, "/"]),
            _ if end == "}}" => expanded += &rest[..rest.len() - behind.len()],
            _ => {
                return Err(JaasError::Syntax {
                    line,
                    expected: "a value or ${file:PATH}, but no Java property",
                });
            }
        }
        rest = behind;
    }
    Ok(expanded + rest)
}

/// Reads a JAAS file. [`section`] refuses bytes that are no text, unless they are in a comment.
pub fn read(file: &std::path::Path) -> std::io::Result<String> {
    Ok(text::decode(&text::read(std::fs::File::open(file)?)?))
}

/// Returns the user and password in the section of a client.
pub fn login(modules: &[LoginModule]) -> Option<(String, Secret)> {
    modules.iter().filter(|module| module.has_passwords()).find_map(|module| {
        let (user, password) = (module.options.get("username")?, module.options.get("password")?);
        Some((user.reveal().to_owned(), password.clone()))
    })
}

impl LoginModule {
    /// Returns whether the options of this module are users with passwords.
    pub fn has_passwords(&self) -> bool {
        PASSWORD_MODULES.contains(&self.class.as_str())
    }
}

fn expect((line, token): (usize, Token), sign: char, expected: &'static str) -> Result<(), JaasError> {
    if token == Token::Sign(sign) { Ok(()) } else { Err(JaasError::Syntax { line, expected }) }
}

fn tokens(text: &str) -> Result<Vec<(usize, Token)>, JaasError> {
    let mut tokens = Vec::new();
    let (mut rest, mut line) = (text, 1);
    while let Some(c) = rest.chars().next() {
        let end_of_line = || rest.find(['\n', '\r']).unwrap_or(rest.len());

        // Each arm returns the number of bytes that it has consumed. Blanks and comments give no token.
        let count = tokens.len();
        let length = match c {
            c if c.is_whitespace() => c.len_utf8(),
            '#' => end_of_line(),
            '/' if rest.starts_with("//") => end_of_line(),
            '/' if rest.starts_with("/*") => {
                rest[2..]
                    .find("*/")
                    .ok_or(JaasError::Syntax { line, expected: "*/ at the end of a comment" })?
                    + 4
            }
            '{' | '}' | ';' | '=' => {
                tokens.push((line, Token::Sign(c)));
                1
            }
            '"' | '\'' => {
                let (word, length) =
                    quoted(rest, c).ok_or(JaasError::Syntax { line, expected: "a closing quote" })?;
                tokens.push((line, Token::Word(word)));
                length
            }
            _ => {
                // A word ends at a blank, a sign or a quote, or where a comment begins.
                let ends = |&(at, c): &(usize, char)| {
                    let is_comment = rest[at..].starts_with("//") || rest[at..].starts_with("/*");
                    c.is_whitespace() || "{};=\"'".contains(c) || is_comment
                };
                let length = rest.char_indices().find(ends).map_or(rest.len(), |(at, _)| at);
                tokens.push((line, Token::Word(rest[..length].to_owned())));
                length
            }
        };

        if tokens.len() > count && !text::is_text(&rest[..length]) {
            return Err(NotText(line).into());
        }
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }

    Ok(tokens)
}

/// Returns a quoted word and its length with both quotes, or `None` at the end of the text. As in Java, the end of the
/// line closes it, too.
fn quoted(text: &str, quote: char) -> Option<(String, usize)> {
    let mut word = String::new();
    let mut chars = text.char_indices().skip(1).peekable();

    loop {
        match chars.next()? {
            (at, c) if c == quote => return Some((word, at + 1)),
            (at, '\n' | '\r') => return Some((word, at)),
            (_, '\\') => word.push(match chars.next()?.1 {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'v' => '\x0b',
                // An octal number up to 255.
                first @ '0'..='7' => {
                    let mut code = first as u8 - b'0';
                    for _ in 0..if first <= '3' { 2 } else { 1 } {
                        let Some((_, digit)) = chars.next_if(|(_, c)| c.is_digit(8)) else { break };
                        code = code * 8 + (digit as u8 - b'0');
                    }
                    char::from(code)
                }
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            }),
            (_, c) => word.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        // The users of the ensemble.
        Server {
            org.apache.zookeeper.server.auth.DigestLoginModule required
                user_super="admin \"secret\""
                user_bob=bobsecret;
        };
        /* Another
           program's. */
        Client { a.B optional; c.D required x='1'; };
    "#;

    #[test]
    fn section_has_modules_with_options() {
        let modules = section(FILE, "Server").expect("it is there");
        assert_eq!(modules.len(), 1);
        assert_eq!(modules[0].class, DIGEST_MODULE);
        let users: Vec<_> = modules[0].options.iter().map(|(key, value)| (&**key, value.reveal())).collect();
        assert_eq!(users, [("user_bob", "bobsecret"), ("user_super", "admin \"secret\"")]);
        assert_eq!(section(FILE, "Client").expect("it is there").len(), 2);
        assert_eq!(section(FILE, "Other"), Err(JaasError::NoSection("Other".to_owned())));
    }

    /// The results are those of OpenJDK 17.
    #[test]
    fn values_are_read_as_java_reads_them() {
        for (written, value) in [
            (r#""a\101\477\b\q\\""#, Some("aA'7\x08q\\")),
            ("secret// comment\r", Some("secret")),
            ("\"no end\n", Some("no end")),
            ("secret/*/ comment */", Some("secret")),
            (r#""a${/}b${{c}}${d""#, Some("a/b${{c}}${d")),
            (r#""${BOB_PASSWORD}""#, None),
        ] {
            let modules = section(&format!("A {{ a.B required x={written} ; }};"), "A").ok();
            assert_eq!(modules.as_ref().map(|modules| modules[0].options["x"].reveal()), value, "{written}");
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_harmless_only_in_comments() {
        let parse = |value: &[u8]| {
            let comments = b"# \xe9\nA { /* \0\n\xe9 */ a.B required // \xe9\n x=";
            section(&text::decode(&[comments, value, b"; };"].concat()), "A")
        };
        assert_eq!(parse("é".as_bytes()).unwrap()[0].options["x"].reveal(), "é");
        for value in [&b"\"caf\xe9\""[..], b"caf\xe9", b"'a\0'"] {
            assert_eq!(parse(value), Err(NotText(4).into()));
        }
    }

    #[test]
    fn syntax_error_names_the_line() {
        for (text, line) in [
            ("Server", 1),
            ("Server {\n a.B;\n};", 2),
            ("Server {\n a.B required\n x;\n};", 3),
            ("Server {\n a.B required x=\"1", 2),
            ("Server {\n a.B required;\n}", 3),
            ("/* Server", 1),
            ("{", 1),
        ] {
            let refused = section(text, "Server").expect_err(text);
            assert!(matches!(refused, JaasError::Syntax { line: at, .. } if at == line), "{text}: {refused}");
        }
    }

    #[test]
    fn option_may_be_read_from_a_file() {
        let path = std::env::temp_dir().join(format!("quorate-jaas-{}", std::process::id()));
        let text = format!("A {{ a.B required password=\"${{file:{}}}\"; }};", path.display());
        std::fs::write(&path, "se\"cret\n").unwrap();
        assert_eq!(section(&text, "A").unwrap()[0].options["password"].reveal(), "se\"cret");

        std::fs::remove_file(&path).unwrap();
        assert!(matches!(section(&text, "A"), Err(JaasError::File { line: 1, .. })));
    }
}
