//! The stored membership: dynamic configuration files, and the static file that names them.
//!
//! Invariants:
//! * every file is replaced atomically and durably, and the static file names a dynamic file that is durable;
//! * if the static file's directory is not writable, the files are in `dataDir` under fixed names, and the static file
//!   is not changed;
//! * a rewritten static file means the same to ZooKeeper, which reads Latin-1. If no text does, the file is not changed
//!   either;
//! * the newest intact membership applies, whatever its file, and older ones are removed once it is durable.
//!
//! See also: parsing a membership (`base`), whether a start uses the stored one (`replica`).

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, exists, parent, read_file, remove_file, replace_file, sync_dir, with_suffix};
use crate::error::Error;
use crate::layout::Layout;
use crate::state::record::MembershipSeal;
use quorate_base::settings::{ZooCfg, canonical_key, escape};
use quorate_base::{EnsembleConfig, ServerId, Zxid, properties, text};

/// Base name of the dynamic files in `dataDir`.
const NAME: &str = "quorate";
/// The part of a dynamic file's name before the version or "next".
const DYNAMIC: &str = ".dynamic.";
/// Suffix of the file that holds a proposed membership.
const NEXT: &str = "next";
/// Suffix of a dynamic file that is no longer read, and kept only for the administrator.
const UNUSED: &str = ".unused";
/// Keys that must not be in a static file with `dynamicConfigFile`. The dynamic file has the same keys, but for the
/// version, which its name has.
const DYNAMIC_KEYS: [&str; 5] = ["server.", "group.", "weight.", "version", "dynamicConfigFile"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredMembership {
    /// Text of the current membership, with its version line, and its file; `None` if none is stored.
    pub current: Option<(String, PathBuf)>,
    /// Text of a membership proposed after it; `None` if there is none.
    pub proposed: Option<String>,
    /// The version of a later membership whose files are missing or damaged; `None` if there is none.
    pub lost: Option<Zxid>,
    /// What the next start must find in `dataDir`.
    pub(crate) seal: Option<MembershipSeal>,
}

/// A membership's lines and its version.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ConfigText {
    /// `key=value`, sorted.
    lines: Vec<String>,
    /// Version of the membership; 0 if the text has none.
    version: u64,
}

impl ConfigText {
    fn parse(text: &str) -> ConfigText {
        let mut lines = Vec::new();
        let mut version = 0;
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            match line.strip_prefix("version=") {
                Some(hex) => version = u64::from_str_radix(hex.trim(), 16).unwrap_or(0),
                None => lines.push(line.to_owned()),
            }
        }
        lines.sort();
        ConfigText { lines, version }
    }

    /// Returns the membership with escapes for host names beyond ASCII, as ZooKeeper needs them in a file.
    fn with_escapes(&self) -> ConfigText {
        let escaped = ZooCfg::parse(&self.without_version()).map(|file| file.with_escapes().to_string());
        let lines = escaped.map_or_else(|_| self.lines.clone(), |text| ConfigText::parse(&text).lines);
        ConfigText { lines, version: self.version }
    }

    fn seal(&self) -> MembershipSeal {
        MembershipSeal {
            version: self.version,
            checksum: Some(crc32fast::hash(self.without_version().as_bytes())),
        }
    }

    /// Whether this is a membership with at least one member.
    fn is_valid(&self) -> bool {
        EnsembleConfig::parse(&self.without_version()).is_ok_and(|ensemble| !ensemble.members.is_empty())
    }

    fn without_version(&self) -> String {
        self.lines.join("\n")
    }

    fn with_version(&self) -> String {
        let mut lines = self.lines.clone();
        lines.push(format!("version={:x}", self.version));
        lines.join("\n")
    }
}

#[derive(Debug)]
struct DynamicFile {
    path: PathBuf,
    /// The path without `.dynamic.` and the version.
    base: PathBuf,
    /// `None` for one that holds a proposed membership.
    version: Option<u64>,
}

/// Stores the current and the proposed membership. Returns the seal of the current one, if it is in `dataDir`.
pub(crate) fn store(
    disk: &dyn Disk,
    layout: &Layout,
    current: &str,
    proposed: Option<&str>,
) -> Result<Option<MembershipSeal>, Error> {
    let files = &layout.ensemble;
    if let Some(file) = &files.static_file {
        let parse = |text| ConfigText::parse(text).with_escapes();
        let (current, proposed) = (parse(current), proposed.map(parse));
        match store_near_static_file(disk, file, files.me, &current, proposed.as_ref()) {
            Err(Error::Io { path, source, .. }) if source.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(path = %path.display(), error = %source, "membership is stored in dataDir, where ZooKeeper does not find it");
            }
            Err(Error::Io { path, source, .. }) if cannot_change(&source) => {
                tracing::debug!(path = %path.display(), error = %source, "membership is stored in dataDir: the static file cannot be rewritten");
            }
            // A file left in dataDir would override later edits of the static file.
            done => return done.and_then(|()| keep_only(disk, layout, &[])).map(|()| None),
        }
    }
    store_in_data(disk, layout, current, proposed).map(Some)
}

/// Stores the memberships in `dataDir`, under [`NAME`].
pub(crate) fn store_in_data(
    disk: &dyn Disk,
    layout: &Layout,
    current: &str,
    proposed: Option<&str>,
) -> Result<MembershipSeal, Error> {
    let (current, proposed) = (ConfigText::parse(current), proposed.map(ConfigText::parse));

    let base = layout.data_dir.join(NAME);
    let path = versioned(&base, current.version);

    // The new files are durable before the old ones go, so that a crash leaves at least one membership.
    write(disk, &path, current.without_version())?;
    store_next(disk, &base, proposed.as_ref())?;
    keep_only(disk, layout, &[path, next(&base)])?;
    Ok(current.seal())
}

/// Lists the files in `dataDir` that hold a stored membership.
pub(crate) fn paths_in_data(disk: &dyn Disk, layout: &Layout) -> Result<Vec<PathBuf>, Error> {
    Ok(data_files(disk, layout)?.into_iter().map(|file| file.path).collect())
}

/// Finds the newest intact membership, in `dataDir` or in the file named by `dynamicConfigFile`. `recorded` is the one
/// that was stored in `dataDir` last.
pub(crate) fn load(
    disk: &dyn Disk,
    layout: &Layout,
    recorded: Option<MembershipSeal>,
) -> Result<StoredMembership, Error> {
    let files = &layout.ensemble;
    let own_file = layout.data_dir.join(NAME);
    let named = files.dynamic_file.clone().map(|path| {
        let base = files.static_file.clone().unwrap_or_else(|| path.clone());
        DynamicFile { base, version: Some(version_of(&path)), path }
    });

    // Of equal versions the file with the current name wins, then the other files in `dataDir`.
    let mut candidates: Vec<_> = named.into_iter().chain(data_files(disk, layout)?).collect();
    candidates.sort_by_key(|file| (file.version, file.base == own_file));

    // The newest intact file wins. Only the one that the configuration names must be readable.
    let (mut found, mut base, mut version) = (StoredMembership::default(), None, 0);
    for file in candidates.iter().rev().filter(|file| file.version.is_some()) {
        let is_named = Some(&file.path) == files.dynamic_file.as_ref();
        let text = match read_current(disk, file, files.dynamic_file.as_deref()) {
            Err(error) if error.is_damage() && !is_named => None,
            text => Some(text?),
        };

        // The administrator may edit the file that the configuration names.
        let sealed = recorded
            .filter(|seal| !is_named && Some(seal.version) == file.version && seal.checksum.is_some());
        let Some(text) = text.filter(|text| text.is_valid() && sealed.is_none_or(|seal| seal == text.seal()))
        else {
            if !is_named {
                tracing::warn!(file = %file.path.display(), "ignoring a damaged membership file");
            }
            continue;
        };

        (base, version) = (Some(&file.base), text.version);
        found.current = Some((text.with_version(), file.path.clone()));
        found.seal = (!is_named).then(|| text.seal());
        break;
    }

    // The name of a file or the record may show a later version than the one that was found. It stays in the seal, so
    // that the next start reports the loss again.
    let newest = candidates.last().and_then(|file| file.version).max(recorded.map(|seal| seal.version));
    if let Some(lost) = newest.filter(|newest| *newest > version) {
        found.lost = Some(Zxid(lost.cast_signed()));
        let unknown = MembershipSeal { version: lost, checksum: None };
        found.seal = Some(recorded.filter(|seal| seal.version == lost).unwrap_or(unknown));
    }

    // A proposed membership counts only if it is newer than the current one. An older file is left over from a reconfig
    // that has been committed.
    for base in files.static_file.iter().chain(base) {
        if let Some(text) = read_proposed(disk, &next(base))?.filter(|text| text.version > version) {
            version = text.version;
            found.proposed = Some(text.with_version());
        }
    }
    Ok(found)
}

/// Reads a proposed membership. A damaged one is ignored: its txn is in the log.
fn read_proposed(disk: &dyn Disk, path: &Path) -> Result<Option<ConfigText>, Error> {
    let text = match read_text(disk, path) {
        Ok(None) => return Ok(None),
        Err(error) if error.is_damage() => None,
        text => text?.map(|text| ConfigText::parse(&text)).filter(ConfigText::is_valid),
    };
    if text.is_none() {
        tracing::warn!(file = %path.display(), "ignoring a damaged file of a proposed membership");
    }
    Ok(text)
}

/// Removes the proposed membership, since its txn is not part of the new history.
pub(crate) fn remove_proposed(disk: &dyn Disk, layout: &Layout) -> Result<(), Error> {
    let in_data = data_files(disk, layout)?.into_iter().filter(|file| file.version.is_none());
    let near_static = layout.ensemble.static_file.iter().map(|file| next(file));
    for path in in_data.map(|file| file.path).chain(near_static) {
        // On a read-only file system even the removal of a missing file fails.
        if exists(disk, &path)? {
            remove_file(disk, &path)?;
        }
    }
    Ok(())
}

/// Renames the stored memberships in `dataDir`: servers ignore them from then on, but the administrator can still read
/// them. Returns the new names, the newest membership last.
pub(crate) fn mark_unused(disk: &dyn Disk, layout: &Layout) -> Result<Vec<PathBuf>, Error> {
    let mut files = data_files(disk, layout)?;
    files.sort_by_key(|file| file.version);
    let mut renamed = Vec::new();
    for file in files {
        let target = with_suffix(&file.path, UNUSED);
        disk.rename(&file.path, &target).map_err(Error::io("rename", &file.path))?;
        renamed.push(target);
    }
    sync_dir(disk, &layout.data_dir)?;
    Ok(renamed)
}

/// Removes all stored memberships from `dataDir` except `kept`.
fn keep_only(disk: &dyn Disk, layout: &Layout, kept: &[PathBuf]) -> Result<(), Error> {
    for file in data_files(disk, layout)?.iter().filter(|file| !kept.contains(&file.path)) {
        remove_file(disk, &file.path)?;
    }
    Ok(())
}

/// The dynamic files that a server stored in `dataDir`: under [`NAME`], or under the name of any static file. Stored data
/// up to 0.6.0 has such files, and the oldest has no others. Excludes the file that the configuration names, and the
/// files of a static file in `dataDir` that itself names a dynamic one.
fn data_files(disk: &dyn Disk, layout: &Layout) -> Result<Vec<DynamicFile>, Error> {
    let dir = &layout.data_dir;
    let is_configured = |path: &Path| {
        let named = layout.ensemble.dynamic_file.as_deref();
        named.is_some_and(|named| std::path::absolute(path).is_ok_and(|path| path == named))
    };

    let mut files = Vec::new();
    for entry in disk.list(dir).map_err(Error::io("list", dir))? {
        let Some((name, end)) = entry.name.rsplit_once(DYNAMIC) else { continue };

        // A version counts only as a server writes it: in lower case, without leading zeros.
        let version = u64::from_str_radix(end, 16).ok().filter(|version| format!("{version:x}") == end);
        let (path, base) = (dir.join(&entry.name), dir.join(name));
        let is_dynamic = (version.is_some() || end == NEXT) && !is_configured(&path);
        let is_stored =
            || name == NAME || has_key(disk, &path, "server.") && !has_key(disk, &base, "dynamicConfigFile");
        if is_dynamic && is_stored() {
            files.push(DynamicFile { path, base, version });
        }
    }
    Ok(files)
}

/// Whether this is a properties file that contains a key with this prefix. Anything else, such as a directory, is not.
fn has_key(disk: &dyn Disk, path: &Path, start: &str) -> bool {
    let text = text::decode(&disk.read(path).unwrap_or_default());
    properties::parse(&text).is_ok_and(|all| all.iter().any(|property| property.key.starts_with(start)))
}

/// Stores the texts as Apache ZooKeeper does: in the static file's directory, with `dynamicConfigFile` in the static
/// file.
fn store_near_static_file(
    disk: &dyn Disk,
    file: &Path,
    id: ServerId,
    current: &ConfigText,
    proposed: Option<&ConfigText>,
) -> Result<(), Error> {
    let dynamic = versioned(file, current.version);
    let previous = disk.read(file).map_err(Error::io("read", file))?;
    let new =
        rewritten(&previous, &dynamic, &replaced_keys(id, current)).map_err(Error::io("rewrite", file))?;

    // The dynamic file is durable before the static file names it. The first time, the original is kept as `.bak`.
    write(disk, &dynamic, current.without_version())?;
    if new.as_bytes() != previous {
        let backup = with_suffix(file, ".bak");
        if !exists(disk, &backup)? {
            write(disk, &backup, &previous)?;
        }
        write(disk, file, new)?;
    }
    store_next(disk, file, proposed)
}

fn store_next(disk: &dyn Disk, base: &Path, proposed: Option<&ConfigText>) -> Result<(), Error> {
    let path = next(base);
    match proposed {
        Some(text) => write(disk, &path, text.with_version()),
        None => remove_file(disk, &path),
    }
}

/// Returns the [`edited`] static file, with the values that Quorate reads in a form that ZooKeeper reads alike. Fails if
/// the file has become unreadable since the start, or if it has a character without such a form.
fn rewritten(previous: &[u8], dynamic: &Path, replaced: &[&str]) -> io::Result<String> {
    let text = edited(&properties::decode(previous)?, dynamic, replaced);
    match ZooCfg::parse(&text).map(|file| file.with_escapes()) {
        Ok(file) if file.is_portable() && dynamic.to_str().is_some() => Ok(file.to_string()),
        Ok(_) | Err(_) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "ZooKeeper would read it differently"))
        }
    }
}

/// The keys of the static file whose values are in the server's own `server.N` line. Other keys stay: nothing else has
/// their values.
fn replaced_keys(id: ServerId, current: &ConfigText) -> Vec<&'static str> {
    let ensemble = EnsembleConfig::parse(&current.without_version()).unwrap_or_default();
    let Some(member) = ensemble.members.get(&id) else { return Vec::new() };
    let mut keys = vec!["peerType"];
    if member.client.is_some() {
        keys.extend(["clientPort", "clientPortAddress"]);
    }
    if member.secure_client.is_some() {
        keys.extend(["secureClientPort", "secureClientPortAddress"]);
    }
    keys
}

/// The static file's text with `dynamicConfigFile`, and without the keys that the dynamic file holds; `replaced` are
/// those that it holds under another name.
fn edited(old: &str, dynamic: &Path, replaced: &[&str]) -> String {
    let lines: Vec<&str> = properties::lines(old).collect();

    // Whole lines are removed, so that the comments and the order of the rest survive.
    let mut kept = vec![true; lines.len()];
    for property in properties::parse(old).unwrap_or_default() {
        let key = canonical_key(&property.key);
        let is_dynamic =
            |dynamic: &&str| key == *dynamic || dynamic.ends_with('.') && key.starts_with(dynamic);
        let is_removed = DYNAMIC_KEYS.iter().any(is_dynamic) || replaced.contains(&key);

        let mut at = property.line as usize - 1;
        while is_removed && at < lines.len() {
            kept[at] = false;

            // A line that ends in an odd number of backslashes continues on the next one, which must go, too.
            let slashes = lines[at].bytes().rev().take_while(|byte| *byte == b'\\').count();
            at = if slashes % 2 == 1 { at + 1 } else { lines.len() };
        }
    }

    let mut new: String =
        lines.iter().zip(kept).filter(|(_, kept)| *kept).map(|(line, _)| format!("{line}\n")).collect();
    new.push_str(&format!("dynamicConfigFile={}\n", escape(&dynamic.to_string_lossy())));
    new
}

fn versioned(base: &Path, version: u64) -> PathBuf {
    with_suffix(base, &format!("{DYNAMIC}{version:x}"))
}

fn next(base: &Path) -> PathBuf {
    with_suffix(base, &format!("{DYNAMIC}{NEXT}"))
}

/// The hexadecimal version after the last `.dynamic.` of a file name; 0 if there is none.
fn version_of(path: &Path) -> u64 {
    let hex = path.to_str().and_then(|path| path.rsplit_once(DYNAMIC)).map(|(_, hex)| hex);
    hex.and_then(|hex| u64::from_str_radix(hex, 16).ok()).unwrap_or(0)
}

/// Reads the current membership, whose version is the suffix of the file's name. A person may have written the file that
/// the configuration has `named`.
fn read_current(disk: &dyn Disk, file: &DynamicFile, named: Option<&Path>) -> Result<ConfigText, Error> {
    let path = &file.path;
    let text = if named == Some(path) {
        disk.read(path).and_then(properties::decode).map_err(Error::io("read", path))?
    } else {
        read_text(disk, path)?.ok_or_else(|| Error::io("read", path)(io::ErrorKind::NotFound.into()))?
    };
    if text.lines().any(|line| line.trim_start().starts_with("version=")) {
        let expected = "no \"version=\" line: the version is the suffix of the file's name";
        return Err(Error::invalid_content(path, text.as_bytes(), expected));
    }
    Ok(ConfigText { version: file.version.unwrap_or(0), ..ConfigText::parse(&text) })
}

/// Reads a file that only servers write.
fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<String>, Error> {
    let Some(bytes) = read_file(disk, path)? else { return Ok(None) };
    let text = String::from_utf8(bytes).map(Some);
    text.map_err(|err| Error::invalid_content(path, err.as_bytes(), "text in UTF-8"))
}

/// Replaces a file unless it has this content already.
fn write(disk: &dyn Disk, path: &Path, content: impl AsRef<[u8]>) -> Result<(), Error> {
    if disk.read(path).is_ok_and(|previous| previous == content.as_ref()) {
        // The process that wrote it may have died before the name was durable.
        return sync_dir(disk, parent(path));
    }
    replace_file(disk, path, content.as_ref()).map_err(Error::io("replace", path))
}

/// Whether the file cannot be changed: its directory is read-only, missing or owned by another user, the file is
/// itself a mount point, or its content cannot be [`rewritten`].
fn cannot_change(err: &io::Error) -> bool {
    use io::ErrorKind::{NotFound, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    matches!(err.kind(), NotFound | PermissionDenied | ReadOnlyFilesystem | ResourceBusy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim_disk::SimDisk;

    const STATIC: &str =
        "# mine\ntickTime=2000\nclientPort=2181\nserver.1=a:1:2\\\n  :observer\npeerType=observer\n";
    const MEMBERS: &str = "server.2=b:1:2:participant\nserver.1=a:1:2:participant;0.0.0.0:2181\nversion=1f";

    fn layout(static_file: Option<&str>, dynamic_file: Option<&str>) -> Layout {
        let mut layout = Layout::in_dir(Path::new("/data"), ServerId(1));
        layout.ensemble.static_file = static_file.map(PathBuf::from);
        layout.ensemble.dynamic_file = dynamic_file.map(PathBuf::from);
        layout
    }

    fn disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.put(Path::new("/conf/zoo.cfg"), STATIC.as_bytes());
        disk.put(Path::new("/data/myid"), b"1");
        disk
    }

    fn text(disk: &SimDisk, path: &str) -> Option<String> {
        read_text(disk, Path::new(path)).unwrap()
    }

    /// The committed and the proposed membership that a start reads.
    fn found(disk: &SimDisk, layout: &Layout) -> (Option<String>, Option<String>) {
        let StoredMembership { current, proposed, .. } = load(disk, layout, None).unwrap();
        (current.map(|(text, _)| text), proposed)
    }

    /// The files of a directory, except `myid`.
    fn names(disk: &SimDisk, dir: &str) -> Vec<String> {
        let names = disk.list(Path::new(dir)).unwrap().into_iter().map(|entry| entry.name);
        names.filter(|name| name != "myid").collect()
    }

    fn member(host: &str) -> String {
        format!("server.1={host}:1:2")
    }

    #[test]
    fn dynamic_config_files_match_zookeeper() {
        let disk = disk();
        let layout = layout(Some("/conf/zoo.cfg"), None);
        assert_eq!(found(&disk, &layout), (None, None));
        store(&disk, &layout, MEMBERS, Some("server.1=a:1:2:observer\nversion=20")).unwrap();
        disk.crash();
        let lines = "server.1=a:1:2:participant;0.0.0.0:2181\nserver.2=b:1:2:participant";
        assert_eq!(text(&disk, "/conf/zoo.cfg.dynamic.1f").as_deref(), Some(lines));
        let next = "server.1=a:1:2:observer\nversion=20";
        assert_eq!(text(&disk, "/conf/zoo.cfg.dynamic.next").as_deref(), Some(next));
        let edited = "# mine\ntickTime=2000\ndynamicConfigFile=/conf/zoo.cfg.dynamic.1f\n";
        assert_eq!(text(&disk, "/conf/zoo.cfg").as_deref(), Some(edited));
        assert_eq!(text(&disk, "/conf/zoo.cfg.bak").as_deref(), Some(STATIC));

        let named = self::layout(Some("/conf/zoo.cfg"), Some("/conf/zoo.cfg.dynamic.1f"));
        assert_eq!(found(&disk, &named), (Some(format!("{lines}\nversion=1f")), Some(next.to_owned())));

        store(&disk, &named, next, None).unwrap();
        assert_eq!(text(&disk, "/conf/zoo.cfg.dynamic.next"), None);
        assert_eq!(text(&disk, "/conf/zoo.cfg.bak").as_deref(), Some(STATIC));
        let edited = "# mine\ntickTime=2000\ndynamicConfigFile=/conf/zoo.cfg.dynamic.20\n";
        assert_eq!(text(&disk, "/conf/zoo.cfg").as_deref(), Some(edited));
    }

    #[test]
    fn static_file_is_edited_by_java_logical_lines() {
        let disk = disk();
        disk.put(Path::new("/conf/zoo.cfg"), b"# \xe9\rserver.1=a:1:2\rtickTime=2000\r");
        store(&disk, &layout(Some("/conf/zoo.cfg"), None), "server.1=a:1:2\nversion=1", None).unwrap();
        let edited = "# \u{fffd}\ntickTime=2000\n\ndynamicConfigFile=/conf/zoo.cfg.dynamic.1\n";
        assert_eq!(text(&disk, "/conf/zoo.cfg").as_deref(), Some(edited));
    }

    #[test]
    fn rewritten_files_have_escapes_that_zookeeper_reads_alike() {
        let config = "\u{feff}# é\r\ndataDir=/données\r\n";
        for bytes in [config.as_bytes().to_vec(), config.encode_utf16().flat_map(u16::to_le_bytes).collect()]
        {
            let disk = disk();
            disk.put(Path::new("/é/zoo.cfg"), &bytes);
            store(&disk, &layout(Some("/é/zoo.cfg"), None), "server.1=hôte:1:2\nversion=1", None).unwrap();
            let edited = "# é\ndataDir=/donn\\u00e9es\ndynamicConfigFile=/\\u00e9/zoo.cfg.dynamic.1\n";
            assert_eq!(text(&disk, "/é/zoo.cfg").as_deref(), Some(edited));
            assert_eq!(text(&disk, "/é/zoo.cfg.dynamic.1").as_deref(), Some(r"server.1=h\u00f4te:1:2"));
            assert_eq!(disk.read(Path::new("/é/zoo.cfg.bak")).unwrap(), bytes);
        }
    }

    #[test]
    fn static_file_without_a_common_reading_is_not_rewritten() {
        for bytes in [&b"dataDir=/donn\xe9es\n"[..], "dataDir=/😀\n".as_bytes()] {
            let disk = disk();
            disk.put(Path::new("/conf/zoo.cfg"), bytes);
            store(&disk, &layout(Some("/conf/zoo.cfg"), None), MEMBERS, None).unwrap();
            assert_eq!(disk.read(Path::new("/conf/zoo.cfg")).unwrap(), bytes);
            assert_eq!([names(&disk, "/conf"), names(&disk, "/data")], [["zoo.cfg"], ["quorate.dynamic.1f"]]);
        }
    }

    #[test]
    fn named_dynamic_file_may_have_a_byte_order_mark_and_any_comment() {
        let disk = disk();
        disk.put(Path::new("/conf/d"), b"\xef\xbb\xbfserver.1=a:1:2\r\n# B\xfcro\r\n");
        let (current, _) = found(&disk, &layout(Some("/conf/zoo.cfg"), Some("/conf/d")));
        assert_eq!(EnsembleConfig::parse(&current.unwrap()), EnsembleConfig::parse(&member("a")));
    }

    #[test]
    fn key_is_removed_only_if_its_value_is_in_the_dynamic_file() {
        const CLIENT: &str = "clientPort=1\nclientPortAddress=c\n";
        const SECURE: &str = "secureClientPort=2\nsecureClientPortAddress=s\n";
        const ROLE: &str = "peerType=observer\n";
        let all = format!("{CLIENT}{SECURE}{ROLE}version=1\nweight.1=1\ngroupless=3\n");
        for (line, stay) in [
            ("server.1=a:1:2", format!("{CLIENT}{SECURE}")),
            ("server.1=a:1:2;c:1", SECURE.to_owned()),
            ("server.1=a:1:2;;s:2", CLIENT.to_owned()),
            ("server.1=a:1:2;c:1;s:2", String::new()),
            ("server.2=b:1:2;1;2", format!("{CLIENT}{SECURE}{ROLE}")),
        ] {
            let disk = disk();
            disk.put(Path::new("/conf/zoo.cfg"), all.as_bytes());
            store(&disk, &layout(Some("/conf/zoo.cfg"), None), &format!("{line}\nversion=1"), None).unwrap();
            let edited = format!("{stay}groupless=3\ndynamicConfigFile=/conf/zoo.cfg.dynamic.1\n");
            assert_eq!(text(&disk, "/conf/zoo.cfg"), Some(edited), "{line}");
        }
    }

    #[test]
    fn membership_is_found_under_any_name_with_a_read_only_config() {
        let disk = disk();
        disk.set_read_only(Path::new("/conf"));
        let [a, b, none] = [Some("/conf/a.cfg"), Some("/conf/b.cfg"), None].map(|file| layout(file, None));
        store(&disk, &a, MEMBERS, Some("server.1=a:1:2\nversion=20")).unwrap();
        assert_eq!(text(&disk, "/conf/zoo.cfg").as_deref(), Some(STATIC));
        for layout in [&a, &b, &none] {
            let (current, proposed) = found(&disk, layout);
            assert!(current.unwrap().ends_with("version=1f"));
            assert_eq!(proposed.as_deref(), Some("server.1=a:1:2\nversion=20"));
        }
        store(&disk, &b, "server.1=a:1:2\nversion=20", None).unwrap();
        let after_all = (Some("server.1=a:1:2\nversion=20".to_owned()), None);
        assert_eq!(found(&disk, &a), after_all, "the settings are as before");
        assert_eq!(names(&disk, "/data"), ["quorate.dynamic.20"], "what is older is gone");
    }

    #[test]
    fn legacy_membership_file_is_used_until_a_newer_one_is_durable() {
        let disk = disk();
        disk.set_read_only(Path::new("/conf"));
        for (name, text) in [
            ("zoo-1.cfg.dynamic.100000000", member("a")),
            ("zoo-2.cfg.dynamic.200000007", member("b")),
            ("zoo-2.cfg.dynamic.next", member("c") + "\nversion=200000009"),
            ("zoo-1.cfg.dynamic.next", member("d") + "\nversion=20000000a"),
        ] {
            disk.put(&Path::new("/data").join(name), text.as_bytes());
        }
        let layout = layout(Some("/conf/zoo-3.cfg"), None);
        let in_force = member("b") + "\nversion=200000007";
        let proposed = member("c") + "\nversion=200000009";
        assert_eq!(found(&disk, &layout), (Some(in_force), Some(proposed.clone())));
        store(&disk, &layout, &proposed, None).unwrap();
        assert_eq!(names(&disk, "/data"), ["quorate.dynamic.200000009"]);
        assert_eq!(found(&disk, &self::layout(None, None)), (Some(proposed), None));
    }

    #[test]
    fn membership_named_after_a_static_file_moves_to_the_fixed_name() {
        let disk = disk();
        disk.put(Path::new("/data/zoo-1.cfg.dynamic.7"), member("a").as_bytes());
        let layout = layout(Some("/conf/zoo-2.cfg"), None);
        store_in_data(&disk, &layout, &found(&disk, &layout).0.unwrap(), None).unwrap();
        assert_eq!(names(&disk, "/data"), ["quorate.dynamic.7"]);
        assert_eq!(found(&disk, &layout), (Some(member("a") + "\nversion=7"), None));
    }

    #[test]
    fn config_files_in_data_dir_and_foreign_files_are_untouched() {
        let disk = disk();
        disk.set_read_only(Path::new("/conf"));
        let others = [
            ("zoo.cfg", "dynamicConfigFile=/data/zoo.cfg.dynamic.5".to_owned()),
            ("zoo.cfg.dynamic.5", member("a")),
            ("zoo.cfg.dynamic.9", member("b")),
            ("mine.dynamic.a", member("c")),
            ("zoo.cfg.dynamic", member("d")),
            ("x.dynamic.cafe", "no=membership".to_owned()),
        ];
        for (name, text) in &others {
            disk.put(&Path::new("/data").join(name), text.as_bytes());
        }
        let layout = layout(Some("/conf/zoo.cfg"), Some("/data/mine.dynamic.a"));
        let current = member("c") + "\nversion=a";
        assert_eq!(found(&disk, &layout), (Some(current), None), "the configuration names it");
        store(&disk, &layout, &(member("e") + "\nversion=b"), None).unwrap();
        let kept = mark_unused(&disk, &layout).unwrap();
        assert_eq!(kept, [PathBuf::from("/data/quorate.dynamic.b.unused")]);
        for (name, text) in &others {
            assert_eq!(self::text(&disk, &format!("/data/{name}")).as_ref(), Some(text), "{name}");
        }
    }

    #[test]
    fn writable_config_becomes_the_only_membership_store() {
        let disk = disk();
        let elsewhere = layout(Some("/gone/zoo.cfg"), None);
        store(&disk, &elsewhere, MEMBERS, None).unwrap();
        let layout = layout(Some("/conf/zoo.cfg"), None);
        assert!(found(&disk, &layout).0.unwrap().ends_with("version=1f"));
        let newer = member("b") + "\nversion=20";
        store(&disk, &layout, &newer, None).unwrap();
        assert_eq!(names(&disk, "/data"), [""; 0]);
        let named = self::layout(Some("/conf/zoo.cfg"), Some("/conf/zoo.cfg.dynamic.20"));
        assert_eq!(found(&disk, &named), (Some(newer), None));

        // The static file cannot be changed any more, and names an older dynamic file.
        disk.set_read_only(Path::new("/conf"));
        let newest = member("c") + "\nversion=21";
        store(&disk, &named, &newest, None).unwrap();
        assert_eq!(found(&disk, &named), (Some(newest), None));
    }

    #[test]
    fn retired_membership_is_kept_but_ignored() {
        let disk = disk();
        let layout = layout(None, None);
        store(&disk, &layout, MEMBERS, None).unwrap();
        let kept = mark_unused(&disk, &layout).unwrap();
        disk.crash();
        assert!(kept.contains(&PathBuf::from("/data/quorate.dynamic.1f.unused")), "{kept:?}");
        assert_eq!(found(&disk, &layout), (None, None));
        assert_eq!(mark_unused(&disk, &layout).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn version_inside_a_dynamic_file_is_refused() {
        let disk = disk();
        disk.put(Path::new("/conf/d"), b"server.1=a:1:2\nversion=5");
        let error = load(&disk, &layout(Some("/conf/zoo.cfg"), Some("/conf/d")), None).unwrap_err();
        assert!(error.to_string().contains("expected no \"version=\" line"), "{error}");
    }
}
