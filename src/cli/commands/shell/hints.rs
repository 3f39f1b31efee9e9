//! Advice for interactive users, in addition to zkCli's texts: probable mistakes in a command, and reasons for its
//! failure.
//!
//! Invariants:
//! * scripts get only zkCli's texts and exit codes.
//!
//! See also: printing (`screen`), asking servers (`status`).

use super::command::{ParseError, ParsedCommand};
use super::command_table::{COMMANDS, Verb};
use super::output::{CommandError, CommandOutput, FailureCode};
use crate::commands::status::diagnose;
use quorate_client::connect_string::ConnectString;
use quorate_client::transport::Transport;
use quorate_core::proto::ErrorCode;
use quorate_core::tree::acl::digest_id;
use quorate_tools::subtree::has_plain_password;

/// Returns a probable mistake in a command that can be executed; `None` for most.
pub fn likely_mistake(command: &ParsedCommand) -> Option<String> {
    surplus(command, command.surplus()).or_else(|| command.acl().and_then(plain_password))
}

/// Returns advice about surplus arguments.
pub fn surplus(command: &ParsedCommand, surplus: &[String]) -> Option<String> {
    if surplus.is_empty() {
        return None;
    }
    let name = command.form.name;
    let advice = match command.form.verb {
        Verb::Set | Verb::Create => quote_data(command),
        _ => format!("usage: {}", command.form.short_usage()),
    };
    Some(format!("surplus arguments for {name}: {}\n{advice}", surplus.join(" ")))
}

/// Returns the command with quotes around data that was split at its spaces.
fn quote_data(command: &ParsedCommand) -> String {
    let data = command.words[1..].join(" ");
    let quote = if data.contains('\'') { '"' } else { '\'' };
    format!("data with spaces needs quotes: {} {} {quote}{data}{quote}", command.form.name, command.word(0))
}

/// Returns advice about digest entries of an ACL with a plain password instead of its hash: no client can match them.
pub fn plain_password(acl: &str) -> Option<String> {
    let corrected = |entry: &str| {
        let (id, permissions) = entry.strip_prefix("digest:")?.rsplit_once(':')?;
        has_plain_password(id).then(|| format!("digest:{}:{permissions}", digest_id(id)))
    };
    let corrected: Vec<String> = acl.split(',').filter_map(corrected).collect();
    (!corrected.is_empty()).then(|| {
        format!(
            "plain password in a digest ACL: the entry matches nobody, since it needs the hash\nuse {}",
            corrected.join(",")
        )
    })
}

/// Returns whether a line contains a password, and so must not be stored in the history.
pub fn is_secret(words: &[String]) -> bool {
    let takes_password =
        |name: &String| ["addauth", "digest"].iter().any(|one| name.eq_ignore_ascii_case(one));
    words.first().is_some_and(takes_password) || words.iter().any(|word| plain_password(word).is_some())
}

/// Returns advice about a command that could not be parsed.
pub fn after_parsing(name: &str, error: &ParseError) -> String {
    if !error.is_unknown() {
        return format!("`help {name}` describes it");
    }
    let alike = COMMANDS.iter().find(|form| form.name.eq_ignore_ascii_case(name));
    match (name, alike) {
        (_, Some(form)) => format!("did you mean `{}`?", form.name),
        ("rmr", None) => "`deleteall PATH` removes a node and everything below it".to_owned(),
        ("ls2", None) => "`ls -s PATH` lists children with the stat".to_owned(),
        (_, None) => "`help` lists the commands".to_owned(),
    }
}

/// Returns advice after a command; `None` for most. It may query servers, which takes some seconds.
pub fn hint_for_error(
    command: &ParsedCommand,
    outcome: &Result<CommandOutput, CommandError>,
    (servers, transport): (&ConnectString, &Transport),
) -> Option<String> {
    let verb = command.form.verb;
    let failure = match outcome {
        Ok(_) if verb == Verb::Digest => {
            return Some(format!("ACL entry: digest:{}:cdrwa", digest_id(command.word(0))));
        }
        Ok(_) => return None,
        Err(failure) => failure,
    };

    let text = match failure.code {
        Some(FailureCode::ConnectionLoss) if verb == Verb::Reconfig => {
            "a reconfig that removes the leader closes all connections: `config` shows whether it took effect"
        }
        Some(FailureCode::ConnectionLoss) => return Some(diagnose::why_unreachable(servers, transport)),
        Some(FailureCode::Server(ErrorCode::ThrottledOp)) => {
            return Some(diagnose::why_throttled(servers, transport));
        }
        Some(FailureCode::Server(ErrorCode::NoAuth)) if verb == Verb::Reconfig => {
            "reconfig needs the user `super`, or write permission for /zookeeper/config: addauth digest super:PASSWORD\n\
             servers read the password from quorate.superPasswordFile, or its hash from \
             DigestAuthenticationProvider.superDigest"
        }
        Some(FailureCode::Server(ErrorCode::NoAuth)) => {
            "`addauth digest USER:PASSWORD` adds credentials to the session"
        }
        Some(FailureCode::Server(ErrorCode::ReconfigDisabled)) => {
            "set reconfigEnabled=true in the configuration of every server"
        }
        Some(FailureCode::Server(ErrorCode::InvalidAcl)) => {
            "entries are world:anyone:PERMS, digest:USER:HASH:PERMS, ip:ADDRESS:PERMS or, after addauth, auth::PERMS"
        }
        Some(FailureCode::Server(ErrorCode::NoNode)) => return missing_parent(command, &servers.chroot),
        // Data with a space was probably split, so that its second word was parsed as the ACL.
        Some(FailureCode::AclSyntax) if verb == Verb::Create && command.acl().is_some() => {
            return Some(quote_data(command));
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Returns advice about a missing node other than the given one.
fn missing_parent(command: &ParsedCommand, chroot: &str) -> Option<String> {
    let path = command.word(0);
    let parent = match path.rfind('/') {
        Some(slash) if command.form.verb == Verb::Create => &path[..slash],
        _ if path == "/" => "",
        _ => return None,
    };
    match (parent, chroot) {
        ("", "") => None,
        ("", chroot) => Some(format!("the chroot {chroot} does not exist")),
        (parent, _) => Some(format!("the parent {parent} does not exist")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::shell::acl_text::parse_acl;
    use crate::commands::shell::command::{Input, split};

    fn command(line: &str) -> ParsedCommand {
        ParsedCommand::parse(&split(line), Input::Terminal).expect("it is a command")
    }

    #[test]
    fn unquoted_data_with_spaces_gets_a_hint() {
        let flaw = |line| likely_mistake(&command(line)).unwrap_or_default();
        assert_eq!(
            flaw("set /app {\"a\": 1}"),
            "surplus arguments for set: 1}\ndata with spaces needs quotes: set /app '{\"a\": 1}'"
        );
        assert_eq!(
            flaw("create /app it's all mine now"),
            "surplus arguments for create: mine now\ndata with spaces needs quotes: create /app \"it's all mine now\""
        );
        assert_eq!(flaw("getAcl -s /my app"), "surplus arguments for getAcl: app\nusage: getAcl [-s] path");
        for fine in ["set /app '{\"a\": 1}'", "ls /app watch", "create /app data world:anyone:r", "history"] {
            assert_eq!(flaw(fine), "", "{fine}");
        }
    }

    #[test]
    fn password_in_place_of_a_digest_gets_a_hint_with_the_digest() {
        let hash = "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=";
        assert_eq!(digest_id("bob:secret"), hash);
        let hint = |line: &str| likely_mistake(&command(line)).unwrap_or_default();
        let why = "plain password in a digest ACL: the entry matches nobody, since it needs the hash\nuse ";
        assert_eq!(hint("setAcl /a world:anyone:r,digest:bob:secret:rw"), format!("{why}digest:{hash}:rw"));
        assert_eq!(hint("create /a x digest:bob:secret:r"), format!("{why}digest:{hash}:r"));
        assert_eq!(hint(&format!("setAcl /a digest:{hash}:cdrwa")), "");
        assert_eq!(hint("setAcl /a auth::r,ip:127.0.0.1:r"), "");
    }

    #[test]
    fn lines_with_a_password_are_detected() {
        for line in [
            "addauth digest bob:secret",
            "  'addauth' digest bob:secret",
            "addAuth digest bob:secret",
            "digest bob:secret",
            "setAcl /a digest:bob:secret:r",
        ] {
            assert!(is_secret(&split(line)), "{line}");
        }
        for line in
            ["", "get /addauth", "create /a addauth", "setAcl /a digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:r"]
        {
            assert!(!is_secret(&split(line)), "{line}");
        }
    }

    #[test]
    fn unknown_command_suggests_the_closest_name() {
        let hint = |name: &str| after_parsing(name, &ParseError::Unknown(name.to_owned()));
        assert_eq!(hint("getacl"), "did you mean `getAcl`?");
        assert!(hint("rmr").contains("deleteall") && hint("ls2").contains("ls -s"));
        assert_eq!(hint("whatever"), "`help` lists the commands");
    }

    #[test]
    fn errors_get_a_hint() {
        let servers = ConnectString::parse("a:1/app").expect("it is a connect string");
        let hint = |line, code| {
            let failure = CommandError { message: String::new(), code: Some(code) };
            hint_for_error(&command(line), &Err(failure), (&servers, &Transport::default()))
                .unwrap_or_default()
        };
        assert!(
            hint("reconfig -remove 1", FailureCode::Server(ErrorCode::NoAuth))
                .contains("addauth digest super:PASSWORD")
        );
        assert!(
            hint("get /a", FailureCode::Server(ErrorCode::NoAuth)).contains("addauth digest USER:PASSWORD")
        );
        assert!(hint("reconfig -remove 1", FailureCode::ConnectionLoss).contains("`config` shows"));
        assert!(
            hint("reconfig -remove 1", FailureCode::Server(ErrorCode::ReconfigDisabled))
                .contains("reconfigEnabled=true")
        );
        assert_eq!(
            hint("create /a/b x", FailureCode::Server(ErrorCode::NoNode)),
            "the parent /a does not exist"
        );
        for below in ["ls /", "create /a x"] {
            assert_eq!(hint(below, FailureCode::Server(ErrorCode::NoNode)), "the chroot /app does not exist");
        }
        assert_eq!(hint("get /a", FailureCode::Server(ErrorCode::NoNode)), "");
        let done = Ok(CommandOutput::none());
        let made = hint_for_error(&command("digest bob:secret"), &done, (&servers, &Transport::default()));
        assert_eq!(made.as_deref(), Some("ACL entry: digest:bob:fyVmFCwVbTJYrznoSu1koqYEYF0=:cdrwa"));
        let failure = parse_acl("b}").unwrap_err();
        let split =
            hint_for_error(&command("create /a {a: b}"), &Err(failure), (&servers, &Transport::default()));
        assert_eq!(split.as_deref(), Some("data with spaces needs quotes: create /a '{a: b}'"));
    }
}
