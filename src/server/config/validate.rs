//! Validates a configuration, and reports all problems at once.
//!
//! Invariants:
//! * a problem and a warning name the location, the key, its value and the expected value;
//! * strict mode refuses every value that ZooKeeper replaces or interprets differently.
//!
//! See also: the table of keys (`base::settings`), reading files (`server`).

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::raw::{ConfigError, RawConfig, Setting, one_line};
use super::settings::{
    AuditFileSettings, Config, ConnectionSettings, FourLetterWords, IdentityFiles, LogFormat, LogSettings,
    ServerMode, SessionSettings, WriteSettings,
};
use super::{access, ports};
use crate::startup::memory_limit::MemoryLimits;
use quorate_base::Millis;
use quorate_base::settings::rules::{self, Violation};
use quorate_base::settings::{self, Domain, JavaParser, Key, KeySupport, Values, keys};

/// The longest duration that fits ZooKeeper's `int`, in ms.
const JAVA_INT_MAX: u64 = i32::MAX.unsigned_abs() as u64;
/// The largest duration that a setting may have, in ms: one day.
pub(super) const DAY: u32 = 86_400_000;
/// The highest server id that ZooKeeper allows together with TTL nodes, which mark their owner field with the byte 255.
const SERVER_ID_MAX_WITH_TTL: i64 = 254;
/// The four-letter words.
const WORDS: &[&str] = &[
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "memb", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// The inputs besides the static file and the command line: other files, and the host name.
#[derive(Clone, Debug, Default)]
pub struct HostInputs {
    /// Name and text of the file that `dynamicConfigFile` names; `None` if it names none.
    pub dynamic: Option<(String, String)>,
    /// Name and text of `myid` in `dataDir`; `None` if there is none.
    pub my_id: Option<(String, String)>,
    /// This machine's host name, for `quorate.myid.offset`.
    pub host_name: Option<String>,
}

/// Validates settings and builds a configuration from them.
pub fn check(raw: &RawConfig, found: &HostInputs) -> Result<(Config, Vec<String>), Vec<ConfigError>> {
    // The keys come first: those that are unknown, have no effect, or are refused.
    let (problems, warnings) = (raw.problems.clone(), raw.warnings.clone());
    let values = raw.settings().map(|setting| (&*setting.key, &*setting.value)).collect();
    let mut checker = ConfigValidator { raw, values, problems, warnings };
    raw.doubts.iter().cloned().for_each(|(problem, outcome)| checker.doubt(problem, outcome));
    checker.check_kinds();

    let tick = Millis(checker.bounded(keys::TICK_TIME));
    let (session_timeout_min, session_timeout_max) = checker.session_timeouts();

    // The membership and this server's id come first: its `server.N` line may supply the client ports.
    let mut members = checker.members(found);
    let id = checker.my_id(found);
    let pods = checker.pods(members.as_mut(), id);
    let own = members.as_ref().zip(id).and_then(|(members, id)| members.members.get(&id)).cloned();
    if let Some(own) = &own {
        checker.values.set_own_line(own);
    }
    let client = checker.client_port(own.as_ref());
    let (guest, source) = (checker.guest(), checker.source());
    let mode = match (&guest, &source) {
        (Some(_), _) => Some(checker.guest_mode(members, tick)),
        (None, Some(_)) => checker.standby_mode(members, id, tick),
        (None, None) => checker.mode(members, id, tick),
    };

    // After a problem, validation continues with placeholders, so that one run reports every problem.
    let mode = mode.unwrap_or(ServerMode::Standalone);

    let data_dir = checker.directory(keys::DATA_DIR).unwrap_or_default();
    let identity = checker.identity();
    let frame_bytes_max = checker.number(keys::JUTE_MAXBUFFER, 1..=i32::MAX.unsigned_abs());
    let mut config = Config {
        file: PathBuf::from(raw.file()),
        data_log_dir: raw.value(keys::DATA_LOG_DIR).map_or_else(|| data_dir.clone(), PathBuf::from),
        audit_file: checker.audit_file(&data_dir),
        data_dir,
        tick,
        session_timeout_min,
        session_timeout_max,
        client,
        connections: checker.connections(frame_bytes_max),
        storage: checker.storage(identity.as_ref(), frame_bytes_max),
        access: checker.access(),
        security: checker.security(own.as_ref()),
        changes: checker.changes(&mode),
        serving: checker.serving(),
        words: checker.words(),
        admin: checker.admin(&mode),
        metrics: checker.metrics(),
        identity,
        log: checker.log(),
        reload_on_change: checker.is_on(keys::RELOAD_ON_CHANGE),
        startup_wait: checker.millis(keys::STARTUP_WAIT_IN_MS),
        memory_limits: MemoryLimits::default(),
        refuses_growth: checker.is_on(keys::REFUSE_GROWTH),
        pods,
        guest,
        source_clients: checker.source_clients(source.as_ref()),
        allows_weaker_auth: checker.is_on(keys::FOLLOW_ALLOW_WEAKER_AUTH),
        source,
        mode,
    };

    // Conflicts between ports show only in the complete configuration.
    ports::unify_metrics(&mut config);
    checker.ports(&config);
    checker.tenants(&config);
    checker.closed_root(&config);

    let warnings = checker.warnings.iter().map(|warning| one_line(warning)).collect();
    if checker.problems.is_empty() { Ok((config, warnings)) } else { Err(checker.problems) }
}

/// The settings under validation, and the problems and warnings so far.
pub(super) struct ConfigValidator<'a> {
    /// The settings as written.
    pub(super) raw: &'a RawConfig,
    /// The same, for the rules that the operator shares.
    pub(super) values: Values<'a>,
    /// Errors: with any of them the configuration is refused.
    pub(super) problems: Vec<ConfigError>,
    pub(super) warnings: Vec<String>,
}

impl ConfigValidator<'_> {
    /// Reports a value that a normal start replaces or ignores: as a warning, or as a problem in strict mode. `outcome`
    /// is the value or state that applies after the warning.
    pub(super) fn warn_unless_strict(&mut self, setting: &Setting, expected: &str, outcome: &str) {
        self.doubt(setting.problem(expected), outcome);
    }

    /// Like `warn_unless_strict`, for a problem that may concern several settings, or a missing one.
    pub(super) fn doubt(&mut self, problem: ConfigError, outcome: &str) {
        if self.raw.refuses_doubt(&problem.key) {
            self.problems.push(problem);
        } else {
            self.warnings.push(format!("{problem}; {outcome}"));
        }
    }

    /// Warns about the consequence of a valid value.
    pub(super) fn warn(&mut self, setting: &Setting, consequence: &str) {
        let (place, key, value) = (setting.location(), &setting.key, setting.shown());
        self.warnings.push(format!("{place}: {key}={value}: {consequence}"));
    }

    /// Warns about a setting without effect.
    fn warn_ignored(&mut self, setting: &Setting, reason: &str) {
        let (place, key, value) = (setting.location(), &setting.key, setting.shown());
        self.warnings.push(format!("{place}: {key}={value} has no effect: {reason}"));
    }

    /// Warns about settings without effect or in a wrong unit, and refuses unsupported settings that would be unsafe to ignore.
    fn check_kinds(&mut self) {
        for setting in self.raw.settings() {
            match settings::support(&setting.key) {
                None => {}
                // A warning even in strict mode, since ZooKeeper uses such a value as it is.
                Some(KeySupport::Used) => {
                    if let Some(expected) = settings::implausibility(&setting.key, &setting.value) {
                        self.warn(setting, &expected);
                    }
                }
                Some(KeySupport::NoEffect { reason }) => self.warn_ignored(setting, reason),
                Some(KeySupport::Unsupported) => {
                    if let Some(reason) = access::why_unsupported(setting) {
                        self.warn_ignored(setting, reason);
                    }
                }
                Some(KeySupport::Refused { .. }) if setting.value.is_empty() => {}
                Some(KeySupport::Refused { expected }) => self.problems.push(setting.problem(expected)),
            }
        }
    }

    /// Reports the broken ones of the rules that the operator shares.
    pub(super) fn refuse(&mut self, violations: impl IntoIterator<Item = Violation>) {
        for Violation { key, expected, .. } in violations {
            match self.raw.setting(key) {
                Some(setting) => self.problems.push(setting.problem(&expected)),
                None => self.missing(key, &expected),
            }
        }
    }

    /// Returns an integer within the range that the key's row has.
    pub(super) fn bounded<T: TryFrom<i128>>(&mut self, key: &Key) -> T {
        let domain = key.domain.expect("the row has a domain");
        let number = self.integer(key, &domain.range().expect("it is one of integers"), &domain.expected());
        T::try_from(number).unwrap_or_else(|_| panic!("the range of {key} exceeds the type of its reader"))
    }

    /// Returns an integer within a range, as ZooKeeper reads this key.
    pub(super) fn number<T>(&mut self, key: &Key, range: RangeInclusive<T>) -> T
    where
        T: Copy + Display + FromStr + Into<i128> + TryFrom<i128>,
    {
        self.number_or(key, key.default_value(), range)
    }

    /// Like `number`, for a key without a fixed default.
    pub(super) fn number_or<T>(&mut self, key: &Key, default: T, range: RangeInclusive<T>) -> T
    where
        T: Copy + Display + Into<i128> + TryFrom<i128>,
    {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        let range = (*range.start()).into()..=(*range.end()).into();
        T::try_from(self.integer_or(key, default.into(), &range, &expected)).unwrap_or(default)
    }

    /// Returns a count from 0 to `max`. As in ZooKeeper, a negative number counts as 0.
    pub(super) fn count(&mut self, key: &Key, max: u32) -> u32 {
        let range = i128::from(i64::MIN)..=max.into();
        let count = self.integer(key, &range, &format!("a number up to {max}"));
        u32::try_from(count).unwrap_or(0)
    }

    pub(super) fn millis(&mut self, key: &Key) -> Millis {
        Millis(self.number(key, 0..=u64::from(DAY)))
    }

    /// Returns an integer as ZooKeeper reads this key. `expected` names the range.
    pub(super) fn integer(&mut self, key: &Key, range: &RangeInclusive<i128>, expected: &str) -> i128 {
        self.integer_or(key, key.default_value(), range, expected)
    }

    fn integer_or(&mut self, key: &Key, default: i128, range: &RangeInclusive<i128>, expected: &str) -> i128 {
        // The value under a key's name in ZooKeeper's guide is the default for its other name.
        let written = key.names().filter_map(|name| self.raw.setting(name));
        written.fold(default, |default, setting| self.parse_integer(key, setting, default, range, expected))
    }

    fn parse_integer(
        &mut self,
        key: &Key,
        setting: &Setting,
        default: i128,
        range: &RangeInclusive<i128>,
        expected: &str,
    ) -> i128 {
        let with_unit = key.with_unit(expected);

        // A decimal number that overflows Java's type but fits Quorate's is accepted.
        if let Some(number) = key.parser.decimal(&setting.value).filter(|number| range.contains(number)) {
            return number;
        }

        // Anything else is treated as ZooKeeper treats it for this key, with a warning.
        match key.parser.number(&setting.value) {
            _ if key.parser == JavaParser::Strict => {
                self.problems.push(setting.problem(&with_unit));
                default
            }
            Some(number) if range.contains(&number) => {
                let expected = format!("{expected}, in decimal");
                self.warn_unless_strict(setting, &expected, &format!("using {number}"));
                number
            }
            Some(number) if number > *range.end() => {
                let highest = *range.end();
                self.warn_unless_strict(setting, &with_unit, &format!("using the highest, {highest}"));
                highest
            }
            _ => {
                self.warn_unless_strict(setting, &with_unit, &format!("using the default, {default}"));
                default
            }
        }
    }

    /// Returns whether a switch is on.
    pub(super) fn is_on(&mut self, key: &Key) -> bool {
        self.flag(key).unwrap_or(key.default_value())
    }

    /// Returns a boolean as ZooKeeper reads this key, or `None` if it is not set, or refused.
    pub(super) fn flag(&mut self, key: &Key) -> Option<bool> {
        let written = key.names().filter_map(|name| self.raw.setting(name));
        written.fold(None, |earlier, setting| self.parse_flag(key, setting).or(earlier))
    }

    fn parse_flag(&mut self, key: &Key, setting: &Setting) -> Option<bool> {
        let (value, expected) = (key.parser.flag(&setting.value), Domain::Switch.expected());
        match value {
            None => self.problems.push(setting.problem(&expected)),
            Some(false) if !setting.value.eq_ignore_ascii_case("false") => {
                self.warn_unless_strict(setting, &expected, "using false");
            }
            Some(_) => {}
        }
        value
    }

    /// Returns whether the value is the one word that ZooKeeper compares with, such as `yes`; any other value means
    /// the default, with a warning.
    pub(super) fn is_word(&mut self, key: &Key, word: &str) -> bool {
        let default = key.default;
        let Some(setting) = self.raw.setting(key) else { return false };
        let is_word = setting.value == word;
        if !is_word && setting.value != default {
            self.warn_unless_strict(setting, &format!("{default} or {word}"), &format!("using {default}"));
        }
        is_word
    }

    /// Returns the value of a key, or its default if it is not set or empty.
    pub(super) fn text(&self, key: &Key) -> &str {
        self.raw.value(key).unwrap_or(key.default)
    }

    /// Returns the setting of a key, or one with its default if it is not set.
    pub(super) fn setting_or_default(&self, key: &Key) -> Setting {
        self.raw
            .setting(key)
            .cloned()
            .unwrap_or_else(|| Setting::without_line("default", key.name, key.default))
    }

    /// Returns the source of the settings: the static file, or the command line if there is none.
    pub(super) fn file(&self) -> &str {
        if self.raw.file().is_empty() { "command line" } else { self.raw.file() }
    }

    pub(super) fn missing(&mut self, key: impl AsRef<str>, expected: &str) {
        self.problems.push(ConfigError::new(self.file(), key.as_ref(), None, expected));
    }

    fn directory(&mut self, key: &Key) -> Option<PathBuf> {
        let directory = self.raw.value(key).map(PathBuf::from);
        if directory.is_none() {
            self.missing(key, "a directory");
        }
        directory
    }

    fn session_timeouts(&mut self) -> (Millis, Millis) {
        for key in [keys::MIN_SESSION_TIMEOUT, keys::MAX_SESSION_TIMEOUT] {
            self.bounded::<i32>(key);
        }
        self.refuse(rules::session_timeouts(&self.values));
        self.values.session_timeouts()
    }

    fn connections(&mut self, frame_bytes_max: u32) -> ConnectionSettings {
        ConnectionSettings {
            per_address_max: self.count(keys::MAX_CLIENT_CNXNS, u32::MAX),
            total_max: self.count(keys::MAX_CNXNS, u32::MAX),
            backlog: Some(self.bounded::<i32>(keys::CLIENT_PORT_LISTEN_BACKLOG))
                .filter(|backlog| *backlog > 0)
                .unwrap_or(-1),
            frame_bytes_max,
            sessionless_timeout: Millis(self.number(keys::NIO_SESSIONLESS_CNXN_TIMEOUT, 1..=u64::from(DAY))),
            client_requests_max: self.number(keys::CLIENT_OUTSTANDING_LIMIT, 1..=u32::MAX),
            client_bytes_enough: self.number(keys::CLIENT_OUTSTANDING_IN_KB, 1..=1 << 30) * 1024,
            requests: self.request_limits(),
            multi_read: self.multi_read_limits(),
            throttle: self.connection_throttle(),
            audit: self.is_on(keys::AUDIT_ENABLE),
            keep_alive: self.is_on(keys::CLIENT_TCP_KEEP_ALIVE),
            keeps_connections: self.is_on(keys::KEEP_CONNECTIONS),
            leader_serves: !self.is_word(keys::LEADER_SERVES, "no"),
        }
    }

    fn changes(&mut self, mode: &ServerMode) -> WriteSettings {
        let ttl_nodes = self.is_on(keys::EXTENDED_TYPES_ENABLED);
        if let (true, ServerMode::Ensemble(mode), Some(setting)) =
            (ttl_nodes, mode, self.raw.setting(keys::EXTENDED_TYPES_ENABLED))
            && mode.id.0 > SERVER_ID_MAX_WITH_TTL
        {
            let expected =
                format!("a server id up to {SERVER_ID_MAX_WITH_TTL}, but this is server {}", mode.id);
            self.warn_unless_strict(setting, &expected, "Apache ZooKeeper does not start with a higher one");
        }

        let unused_after =
            self.number(keys::CONTAINER_MAX_NEVER_USED_INTERVAL_MS, 0..=i64::MAX.unsigned_abs());
        WriteSettings {
            reconfig_enabled: self.is_on(keys::RECONFIG_ENABLED),
            ttl_nodes,
            clickhouse: self.is_on(keys::CLICKHOUSE),
            enforce_quota: self.is_on(keys::ENFORCE_QUOTA),
            reap_every: Millis(self.number(keys::CONTAINER_CHECK_INTERVAL_MS, 1..=JAVA_INT_MAX)),
            reap_per_minute_max: self.number(keys::CONTAINER_MAX_PER_MINUTE, 1..=u32::MAX),
            reap_unused_after: (unused_after > 0).then_some(Millis(unused_after)),
        }
    }

    fn serving(&mut self) -> SessionSettings {
        let read_only = self.is_on(keys::READONLYMODE_ENABLED);
        let local_sessions = self.is_on(keys::LOCAL_SESSIONS_ENABLED);
        if let (true, false, Some(setting)) =
            (read_only, local_sessions, self.raw.setting(keys::READONLYMODE_ENABLED))
        {
            let text = "in read-only mode clients cannot open sessions unless localSessionsEnabled=true";
            self.warn(setting, text);
        }
        SessionSettings {
            read_only,
            local_sessions,
            upgrade_local_sessions: self.is_on(keys::LOCAL_SESSIONS_UPGRADING_ENABLED),
        }
    }

    fn identity(&mut self) -> Option<IdentityFiles> {
        // An empty value switches the protection off, which is probably a mistake.
        for key in [keys::ENSEMBLE_ID_FILE, keys::RETIRED_FILE] {
            if let Some(setting) = self.raw.setting(key).filter(|setting| setting.value.is_empty()) {
                self.warn_unless_strict(setting, "a file", "the line has no effect");
            }
        }

        // The other keys depend on the ensemble id. Without it they would silently protect nothing.
        let Some(file) = self.raw.value(keys::ENSEMBLE_ID_FILE) else {
            for key in [keys::BOOTSTRAP_TOKEN_FILE, keys::RESTORE, keys::RETIRED_FILE, keys::TEMPORARY_LOG] {
                if let Some(setting) = self.raw.setting(key) {
                    self.problems.push(setting.problem("quorate.ensembleIdFile to be set too"));
                }
            }
            return None;
        };

        let has_temporary_log = self.is_on(keys::TEMPORARY_LOG);
        let file_of = |key| self.raw.value(key).map(PathBuf::from);
        Some(IdentityFiles {
            ensemble_id: PathBuf::from(file),
            bootstrap_token: file_of(keys::BOOTSTRAP_TOKEN_FILE),
            retired: file_of(keys::RETIRED_FILE),
            restore: self.raw.non_empty(keys::RESTORE).map(|backup| backup.value.clone()),
            has_temporary_log,
        })
    }

    fn log(&mut self) -> LogSettings {
        let mut choice = |key, choices: &[&'static str], expected| {
            let setting = self.setting_or_default(key);
            let found = choices.iter().find(|choice| **choice == setting.value).copied();
            if found.is_none() {
                self.problems.push(setting.problem(expected));
            }
            found
        };

        let format = choice(keys::LOG_FORMAT, &["text", "json"], "text or json");
        let levels = ["error", "warn", "info", "debug", "trace"];
        let level = choice(keys::LOG_LEVEL, &levels, "error, warn, info, debug or trace");
        LogSettings {
            format: if format == Some("json") { LogFormat::Json } else { LogFormat::Text },
            level: level.unwrap_or(keys::LOG_LEVEL.default),
        }
    }

    fn audit_file(&mut self, data_dir: &Path) -> Option<AuditFileSettings> {
        let total_bytes_max = self.bounded::<u64>(keys::AUDIT_FILE_LIMIT_IN_KB) * 1024;
        Some(AuditFileSettings { path: data_dir.join(self.raw.value(keys::AUDIT_FILE)?), total_bytes_max })
    }

    fn words(&mut self) -> FourLetterWords {
        let setting = self.raw.setting(keys::FOUR_LETTER_WORDS);
        let written = setting.map_or("", |setting| &setting.value).split(',').map(str::trim);
        let mut words: BTreeSet<String> =
            written.filter(|word| !word.is_empty()).map(str::to_owned).collect();

        if words.contains("*") {
            return FourLetterWords::All;
        }

        let unknown: Vec<&str> =
            words.iter().map(String::as_str).filter(|word| !WORDS.contains(word)).collect();
        if let (false, Some(setting)) = (unknown.is_empty(), setting) {
            let outcome = format!("{} has no effect", unknown.join(", "));
            self.warn_unless_strict(setting, &format!("* or some of {}", WORDS.join(", ")), &outcome);
        }

        // Read-only clients use `isro` to find a server that accepts writes.
        if self.raw.value(keys::READONLYMODE_ENABLED).is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            words.insert("isro".to_owned());
        }
        FourLetterWords::Only(words)
    }
}
