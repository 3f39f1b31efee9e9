//! Compares `settings::refusals`, which the operator calls, with the checks of a start.
//!
//! If these tests fail after you have added a rule, move it to `base::settings`: to the row of its key, or to `rules`.

use std::collections::BTreeSet;
use std::path::Path;

use super::super::{Config, RawConfig, Setting, check};
use super::found;
use crate::startup::credentials::Credentials;
use quorate_base::rng::Rng;
use quorate_base::settings::{self, MOUNTED_USERS, ZooCfg, canonical_key, ignored, keys, refusals};

const CRD: &str = include_str!("../../../../crds/coordinationensembles.yaml");
const RENDERED: [&str; 3] = [
    include_str!("../../../../tests/golden/render/defaults.yaml"),
    include_str!("../../../../tests/golden/render/everything.yaml"),
    include_str!("../../../../tests/golden/render/tenants.yaml"),
];
/// The values that are tried for every key of `spec.config.additional`.
const VALUES: [&str; 16] = [
    "",
    "true",
    "FALSE",
    "yes",
    "off",
    "odd(",
    "0",
    "-2",
    "0.5",
    "0x10",
    "010",
    "65536",
    "1000001",
    "86400001",
    "2147483648",
    "99999999999999999999",
];

type Choices<'a> = [(&'a str, &'a [&'a str])];

/// A file of the operator, divided where it writes `spec.config.additional`.
struct Rendered {
    settings: String,
    members: String,
    /// Stands for the mounted Secrets.
    secrets: tempfile::TempDir,
}

impl Rendered {
    fn all() -> [Rendered; 3] {
        RENDERED.map(|yaml| {
            let (_, rest) = yaml.split_once(".cfg: |\n").expect("there is a ConfigMap");
            let lines = rest.lines().map_while(|line| line.strip_prefix("    "));
            let text: String = lines.map(|line| format!("{line}\n")).collect();
            let (settings, members) =
                text.split_at(text.find("# The members").expect("they follow the settings"));

            let secrets = tempfile::tempdir().expect("a directory");
            std::fs::write(secrets.path().join("super"), "secret").expect("a file");
            Rendered { settings: settings.to_owned(), members: members.to_owned(), secrets }
        })
    }

    /// Asserts that both checks agree about the file with these further lines. Returns whether they accept it.
    fn compare(&self, lines: &[(impl AsRef<str>, &str)]) -> bool {
        let more: String = lines.iter().map(|(key, value)| format!("{}={value}\n", key.as_ref())).collect();
        let mut file = ZooCfg::parse(&self.settings).expect("the operator's lines are valid");
        lines.iter().for_each(|(key, value)| _ = file.add(key, value));
        let predicted = refusals(&file);

        let Ok(raw) = RawConfig::parse("zoo.cfg", &format!("{file}{}", self.members)) else {
            assert_ne!(predicted, [], "the server cannot parse\n{more}");
            return false;
        };
        let config = match check(&raw, &found(Some(self.first_id()))) {
            Ok((config, _)) => config,
            Err(problems) => {
                // Each problem must have its refusal, since a shared rule could hide one that is not.
                for problem in problems {
                    let text = problem.to_string();
                    let key = canonical_key(&problem.key);
                    let is_found = predicted.iter().any(|it| it.keys[0] == key && text.contains(&it.problem));
                    assert!(is_found, "only the server refuses {text}\nwith\n{more}{predicted:#?}");
                }
                return false;
            }
        };

        match self.load_users(config, raw) {
            Some(loaded) => {
                assert_eq!(predicted.is_empty(), loaded.is_ok(), "{more}{predicted:#?}\n{loaded:?}")
            }
            None => {
                assert!(predicted.iter().all(|it| it.keys[0] == keys::FIPS_MODE.name), "{more}{predicted:#?}")
            }
        }
        predicted.is_empty()
    }

    /// Reads the SASL users as a start does. Returns `None` if they are in a file of the user.
    fn load_users(&self, mut config: Config, mut raw: RawConfig) -> Option<Result<(), String>> {
        if raw.value(keys::JAAS_FILE).is_some_and(|file| file != MOUNTED_USERS) {
            return None;
        }
        let (security, dir) = (&mut config.security, self.secrets.path());
        if let Some(sasl) = &mut security.sasl {
            sasl.file = dir.to_owned();
            sasl.tenant_users = sasl.tenant_users.as_deref().map(|_| dir).map(Path::to_owned);
            raw.add(Setting::without_line("test", keys::JAAS_FILE.name, &dir.display().to_string()));
        }
        security.member_sasl.iter_mut().for_each(|sasl| sasl.file = dir.to_owned());

        // No setting that a user can reach changes how these are read.
        (security.clients.tls, security.members.tls, security.admin.tls, security.source) =
            (None, None, None, None);
        Some(Credentials::load(&config, &raw).map(drop).map_err(|failure| failure.to_string()))
    }

    fn first_id(&self) -> &str {
        let line = self.members.lines().find_map(|line| line.strip_prefix("server.")?.split_once('='));
        line.expect("there is a member").0
    }

    /// Compares every combination of these values, and of missing lines. Returns the outcomes.
    fn compare_all(&self, choices: &Choices<'_>) -> BTreeSet<bool> {
        let mut files: Vec<Vec<(&str, &str)>> = vec![Vec::new()];
        for (key, values) in choices {
            let with_key = |file: &Vec<_>| {
                Vec::from_iter(values.iter().map(|value| [&file[..], &[(*key, *value)]].concat()))
            };
            let longer: Vec<_> = files.iter().flat_map(with_key).collect();
            files.extend(longer);
        }
        files.iter().map(|lines| self.compare(lines)).collect()
    }
}

/// Returns the names that the CRD allows in `spec.config.additional`.
fn additional_keys() -> Vec<String> {
    let rules = CRD.lines().filter(|line| line.contains("self.additional.all("));
    let managed: Vec<&str> = rules.flat_map(|rule| rule.split("''").skip(1).step_by(2)).collect();
    assert!(managed.contains(&"dataDir") && managed.contains(&"quorate."), "{managed:?}");
    let is_managed =
        |name: &str| managed.iter().any(|it| name == *it || it.ends_with('.') && name.starts_with(it));

    let known = settings::all().flat_map(|key| key.names()).chain(ignored::all().map(|(name, _)| name));
    let names = known.chain(["unknown"]).filter(|name| !is_managed(name));
    names.map(|name| if name.ends_with('.') { format!("{name}x") } else { name.to_owned() }).collect()
}

#[test]
fn refusals_match_the_server_for_each_additional_key() {
    for (at, rendered) in Rendered::all().iter().enumerate() {
        assert!(rendered.compare(&[("unknown", "1")]) && !rendered.compare(&[("unknown", "\\u12")]));
        for key in additional_keys() {
            // The files share the values, to save time. Each gets the one that no parser accepts.
            let share = VALUES.iter().skip(at).step_by(RENDERED.len());
            for value in share.filter(|value| **value != "odd(").chain(&["odd("]) {
                rendered.compare(&[(&key, value)]);
            }
            rendered.compare(&[(format!("zookeeper.{key}"), ["true", "false", "odd("][at])]);
        }
    }
}

#[test]
fn refusals_match_the_server_for_random_sets_of_additional_keys() {
    let (keys, mut rng) = (additional_keys(), Rng::new(1));
    let mut below = |limit: usize| usize::try_from(rng.below(limit as u64)).expect("it is below the limit");
    for rendered in Rendered::all() {
        for _ in 0..100 {
            let mut lines = Vec::new();
            for key in &keys {
                // Switches are frequent, since most rules about two keys depend on one.
                let value =
                    if below(2) == 0 { ["true", "false"][below(2)] } else { VALUES[below(VALUES.len())] };
                match below(8) {
                    0 => lines.push((format!("zookeeper.{key}"), value)),
                    1..4 => lines.push((key.clone(), value)),
                    _ => {}
                }
            }
            rendered.compare(&lines);
        }
    }
}

#[test]
fn refusals_match_the_server_for_keys_with_common_rules() {
    let (on, switch): (&[&str], &[&str]) = (&["true"], &["true", "false"]);
    let jaas = (keys::JAAS_FILE.name, &["", MOUNTED_USERS, "/own/jaas.conf"][..]);
    let timeouts = &["1", "60", "4000", "60000", "2147483647"][..];
    let schemes = ("enforce.auth.schemes", &["", "ip,", "digest", "x509, digest", "sasl", "odd"][..]);
    let groups: [&Choices<'_>; 8] = [
        &[("minSessionTimeout", timeouts), ("maxSessionTimeout", timeouts)],
        &[("enforce.auth.enabled", on), schemes, ("DigestAuthenticationProvider.enabled", &["false"]), jaas],
        &[("enforce.auth.enabled", &["true", "yes"]), schemes, ("sessionRequireClientSASLAuth", on)],
        &[
            ("enforce.auth.enabled", on),
            schemes,
            ("zookeeper.enforce.auth.enabled", switch),
            ("zookeeper.enforce.auth.schemes", &["ip", "odd"]),
        ],
        &[
            ("quorum.auth.enableSasl", on),
            ("quorum.auth.serverRequireSasl", on),
            ("quorum.auth.learnerRequireSasl", on),
            ("fips-mode", on),
            jaas,
        ],
        &[("security.auth_to_local", &["DEFAULT", "RULE:x"]), ("allowSaslFailedClients", &["odd"]), jaas],
        &[
            ("DigestAuthenticationProvider.digestAlg", &["sha-256", "SHA-7"]),
            ("client.portUnification", on),
            ("client.certReload", &["odd"]),
        ],
        &[("connectionDropIncrease", &["2", "odd"]), ("connection_throttle_drop_increase", &["0.1f", "NaN"])],
    ];
    for rendered in Rendered::all() {
        for group in groups {
            assert_eq!(rendered.compare_all(group), [false, true].into(), "{group:?}");
        }
    }
}

#[test]
fn limits_of_the_schema_are_accepted() {
    const MAX: &str = "2147483647";
    let limits: &Choices<'_> = &[
        ("tickTime", &["100", "60000"]),
        ("initLimit", &["1", "1000"]),
        ("syncLimit", &["1", "1000"]),
        ("maxClientCnxns", &["0", MAX]),
        ("maxCnxns", &["0", MAX]),
        ("snapCount", &["2", MAX]),
        ("autopurge.snapRetainCount", &["3", "1000"]),
        ("autopurge.purgeInterval", &["0", "0008", "9999"]),
        ("4lw.commands.whitelist", &["", "*", "abcd,srvr"]),
        ("quorate.historyTime", &["0m", "9999d"]),
        ("quorate.historySizeInMb", &["0", MAX]),
        ("quorate.clickhouse", &["true"]),
        ("quorate.temporaryLog", &["true"]),
        ("metricsProvider.httpPort", &["1", "65535"]),
        ("admin.serverPort", &["1", "65535"]),
    ];
    for rendered in Rendered::all() {
        for limit in limits {
            assert_eq!(rendered.compare_all(&[*limit]), [true].into(), "{limit:?}");
        }
    }
}

#[test]
fn refusals_match_the_server_for_the_source_of_a_standby() {
    let servers = [
        "a",
        "a:2888,[::1]:2888",
        "a:2181",
        "a:2182",
        "a:",
        "a:0",
        "a:65536",
        "a:b",
        "::1",
        ":1",
        "[a",
        "[[a]",
    ];
    let clients = ["", "a:2181", "a:2182", "a:2888", "[a:2181"];
    let choices: &Choices<'_> = &[("quorate.follow", &servers), ("quorate.follow.clients", &clients)];
    assert_eq!(Rendered::all()[0].compare_all(choices), [false, true].into());
}

#[test]
fn refusal_names_every_key_that_is_involved() {
    let file = "minSessionTimeout=4000\nmaxSessionTimeout=60\nzookeeper.connectionDropIncrease=x\n";
    let found = refusals(&ZooCfg::parse(file).expect("it is a properties file"));
    let keys: Vec<&[String]> = found.iter().map(|refusal| &refusal.keys[..]).collect();
    assert_eq!(
        keys,
        [&["connection_throttle_drop_increase"][..], &["minSessionTimeout", "maxSessionTimeout"]]
    );
    assert_eq!(found[0].problem, "connectionDropIncrease=x: expected a number from 0 to 1");
}
