//! `quorate tenant`, and the other tools behind fences, on a secured ensemble.
//!
//! The context `prod` has the admin token and the user alice, who owns the root but is no tenant. `solr` is that of the
//! tenant: the user bob, below a chroot.

use crate::secured_commands::{Site, add_context, spawn};
use crate::testkit::needs::lacks_tools;
use crate::testkit::process::Server;

const SETTING: &str = "quorate.tenants=true\n";

pub const SETUP: &[(&str, &str)] = &[
    (
        "quorate tenant add solr --writer sasl:bob --dry-run",
        "tenant solr would be added at /solr, unless that path exists\ntenants: none…",
    ),
    (
        "quorate tenant add solr --path /apps/solr --writer sasl:bob --nodes 20 --bytes 1Ki",
        "tenant solr added at /apps/solr\ntenants: 1, isolated…",
    ),
    ("quorate create /a secret --context solr; quorate get /a --context solr", "secret"),
];

const USAGE: &[(&str, &str)] = &[
    // One refusal on each member.
    ("for at in $(<servers); do quorate get /apps/solr/a --server $at || echo no; done", "no\nno\nno"),
    ("! quorate set /a $(printf %2000d 1 | tr ' ' x) --context solr 2>&1", "…Quota…"),
    (
        "quorate tenant list | tr -s ' '",
        "NAME…\nsolr /apps/solr enforce 2 of 20 6 B of 1.0 KiB 3 1 sasl:bob -\n…",
    ),
    ("call tenants {} quorate console", "HTTP/1.1 200…\"refusals\":3…"),
    ("quorate status", "…\ntenants: 1, isolated…"),
    // Each member refuses a write itself, instead of the leader by a txn.
    ("for at in $(<servers); do quorate set /apps/solr/a x --server $at || echo no; done", "no\nno\nno"),
    (
        "for at in $(tr , ' ' <admin); do quorate tenant list --context none --admin $at --auth-file root --json; done |
         grep -c '\"refusals\":2'",
        "3",
    ),
    // Admin ports are enough, but one of them does not speak for the others.
    ("quorate tenant list --context none --admin $(<admin) --auth-file root", "…tenants: 1, isolated…"),
    (
        "quorate tenant list --context none --admin $(cut -d, -f1 admin) --auth-file root 2>&1",
        "…member 2: --admin does not name it…isolation unknown\nunknown: member 2…",
    ),
];

const WARNINGS: &[(&str, &str)] = &[
    ("quorate tenant set solr --bytes 900000Gi", "…, isolated\n…warning: the quotas add up to…"),
    (
        "quorate setAcl / world:anyone:cdrwa; quorate status",
        "…, isolated\n…/ is open…`quorate setAcl / world:anyone:r`…quotas…",
    ),
    ("quorate setAcl / world:anyone:r --auth-file root; quorate tenant set solr --bytes 1Ki", "…"),
    ("! quorate tenant list | grep -e 'is open' -e quotas", ""),
    ("quorate setAcl / sasl:alice:cdrwa --auth-file root", "…"),
];

const MISTAKES: &[(&str, &str)] = &[
    (
        "! quorate tenant add a --writer digest:a:hunter2 2>&1",
        "quorate: a digest identity has a plain password…",
    ),
    ("! quorate tenant add a --writer bob 2>&1", "…sasl…"),
    ("! quorate tenant add a 2>&1", "…needs an identity…"),
    ("! quorate tenant add a --writer sasl:a --bytes 1m 2>&1", "…256Mi…"),
    ("! quorate tenant add apps --writer sasl:a --dry-run 2>&1", "…overlaps /apps/solr of tenant solr"),
    ("! quorate tenant add solr --writer sasl:a 2>&1", "…tenant solr exists…"),
    ("! quorate tenant set slor --nodes 5 2>&1", "…there is no tenant slor…"),
    ("! quorate tenant set solr --revoke sasl:bbo 2>&1", "…it has [sasl:bob]"),
    (
        "! quorate tenant list --context solr 2>&1",
        "…requires the admin token or the password of super…use --auth-file…",
    ),
];

const OTHER_TOOLS: &[(&str, &str)] = &[
    // The tenant's own.
    ("quorate lock --context solr /locks/a -- echo held", "held"),
    ("export QUORATE_CONTEXT=solr; quorate queue push /q job >&2; quorate queue take /q", "job"),
    (
        "export QUORATE_CONTEXT=solr; quorate export /a a.json; quorate import a.json /b; quorate get /b",
        "…secret",
    ),
    ("export QUORATE_CONTEXT=solr; quorate deleteall /b; quorate du /", "…/a…"),
    // Those of an outsider say what they cannot read.
    ("quorate du /apps 2>&1 >/dev/null || true", "…/apps/solr…"),
    ("! quorate export /apps apps.json 2>&1", "…/apps/solr…"),
    ("! quorate snapshot save copy.gz $(<client-port) 2>&1", "…no permission to read /apps/solr…super…"),
    (
        "quorate export / all.json --auth-file root 2>&1; grep -c secret all.json",
        "…the copy has no fences…\n1",
    ),
];

pub const CHANGES: &[(&str, &str)] = &[
    ("quorate tenant set solr --reader sasl:alice --bytes none --json", "{…\"bytes\":null…}"),
    ("quorate get /apps/solr/a; ! quorate set /apps/solr/a mine", "secret"),
    ("quorate tenant set solr --revoke sasl:alice; ! quorate get /apps/solr/a", "tenant solr changed…"),
    ("! quorate tenant set solr --mode report 2>&1", "…nothing was changed…opens /apps/solr…--yes"),
    (
        "quorate tenant set solr --mode report -y; quorate get /apps/solr/a",
        "…not isolated: the mode report…secret",
    ),
    ("quorate status --json", "…\"isolated\":false…"),
    (
        "for at in $(<servers); do quorate set /apps/solr/a secret --server $at; quorate get /apps/solr/a --server $at; done
         quorate tenant list | tr -s ' '",
        "…tenant solr would refuse:\nIDENTITY…\n…sasl:alice… 4 3 0 20…Z 127.0.0.1",
    ),
    ("quorate tenant remove solr --yes; quorate get /apps/solr/a", "…opens /apps/solr…tenants: none…\nsecret"),
    ("! quorate tenant add solr --path /apps/solr --writer sasl:bob 2>&1", "…--adopt…"),
    ("quorate tenant add solr --path /apps/solr --writer sasl:bob --adopt; ! quorate get /apps/solr/a", "…"),
    (
        "quorate tenant remove solr --yes; ! quorate get /apps/solr/a && ! quorate get /a --context solr",
        "tenant solr closed…/apps/solr…--open-data\ntenants: 1, isolated…",
    ),
    ("! quorate tenant add b --path /apps/solr --writer sasl:alice --adopt 2>&1", "…add solr --path /apps/solr`…"),
    (
        "quorate tenant add solr --path /apps/solr --writer sasl:bob; quorate get /a --context solr",
        "tenant solr added again…secret",
    ),
    ("quorate tenant remove solr --open-data --yes; quorate get /apps/solr/a", "…opens…tenants: none…\nsecret"),
    ("quorate tenant add solr --path /apps/solr --writer sasl:bob --adopt", "…"),
    ("! quorate tenant remove solr --delete-data 2>&1", "…nothing was changed…deletes /apps/solr…"),
    ("quorate tenant remove solr --delete-data --dry-run; quorate get /a --context solr", "…would be…secret"),
    // The entry becomes one of the operator.
    (
        r#"quorate set /zookeeper/tenants/solr '{"path":"/apps/solr","owner":"search/solr"}' --auth-file root"#,
        "",
    ),
    ("! quorate tenant set solr --nodes 5 2>&1", "…the CoordinationTenant search/solr…"),
    ("! quorate tenant remove solr --yes 2>&1", "…the CoordinationTenant search/solr…"),
    ("quorate tenant remove solr --delete-data --yes --force; quorate ls /apps", "…tenants: none…\n[]"),
    ("quorate tenant add slor --writer sasl:bob --adopt 2>&1", "warning: /slor had no data…(1 node, 0 B)…"),
    ("quorate tenant remove slor --yes; ! quorate create /slor/a", "tenant slor closed, and stays listed…"),
    ("quorate tenant remove slor --delete-data --yes", "…tenants: none…"),
];

/// Shows that the tenant of [`SETUP`] has its data, its usage and its fence.
const IS_FENCED: [(&str, &str); 2] = [
    ("quorate get /a --context solr; ! quorate get /apps/solr/a 2>&1", "secret\nInsufficient permission…"),
    ("quorate tenant list", "…2 of 20  6 B of 1.0 KiB…tenants: 1, isolated…"),
];

fn start() -> Site {
    let site = Site::start(SETTING);
    let servers = Vec::from_iter(site.files.peers.iter().map(|peer| format!("localhost:{}", peer.client)));
    let admin = Vec::from_iter(site.files.admin_ports.iter().map(|port| format!("localhost:{port}")));
    site.home.write("servers", &servers.join(" "));
    site.home.write("admin", &admin.join(","));

    let login = "--tls-ca ca.pem --tls-cert client.pem --sasl-password-file password --sasl-user";
    site.home.write("client-port", &format!("--context none --server {} {login} alice", servers[0]));
    let solr = format!(
        "quorate context add solr --server {}/apps/solr --admin http://{} {login} bob",
        servers.join(","),
        admin[0]
    );
    site.check(&[(&add_context("prod", &site.files), "…"), (&solr, "…")]);
    site.check(&[("quorate context use prod; echo super:$(<super) >root", "…")]);
    site.check(SETUP);
    site
}

fn start_members(site: &mut Site) {
    site.servers = Vec::from_iter((0..3).map(|at| spawn(&site.files, at)));
    site.servers.iter_mut().for_each(Server::wait_until_serving);
}

#[test]
fn tenant_is_added_used_changed_and_removed() {
    if lacks_tools(&["bash", "timeout"]) {
        return;
    }
    start().check(&[USAGE, WARNINGS, MISTAKES, OTHER_TOOLS, CHANGES].concat());
}

#[test]
fn fence_survives_a_restart_and_the_restore_of_both_kinds_of_backup() {
    if lacks_tools(&["bash", "timeout"]) {
        return;
    }
    let mut site = start();
    site.check(&[
        ("quorate snapshot save copy.gz $(<client-port) --auth-file root", "…"),
        ("quorate snapshot save tree.gz", "…"),
    ]);
    site.servers.clear();
    start_members(&mut site);
    site.check(&IS_FENCED);

    for (backup, epoch) in [("tree.gz", 1000), ("copy.gz", 2000)] {
        site.check(&[("quorate tenant remove solr --delete-data --yes", "…tenants: none…")]);
        site.servers.clear();
        for dir in &site.files.dirs {
            let config = dir.path("zoo.cfg");
            let restore =
                format!("quorate snapshot restore {backup} --epoch {epoch} --config {}", config.display());
            site.check(&[(&restore, "…")]);
        }
        start_members(&mut site);
        site.check(&IS_FENCED);
    }
}

#[test]
fn every_command_names_the_holes() {
    if lacks_tools(&["bash", "timeout"]) {
        return;
    }
    let mut site = start();
    let check = |site: &Site, hole: &str, rows: usize| {
        let text = format!("…tenants: 1, not isolated\n…hole: {hole}…");
        let console = format!("…\"line\":\"warning NotIsolated: hole: {hole}…");
        let table: &[(&str, &str)] = &[
            ("quorate status", &text),
            ("quorate tenant list", &text),
            ("quorate tenant set solr --nodes 40", &text),
            ("quorate tenant remove solr --dry-run", &text),
            ("quorate tenant add b --writer sasl:b --dry-run --json", "…\"isolated\":false…"),
            ("call members {} quorate console", &console),
        ];
        // The member that was stopped may have led.
        site.wait_for("quorate status && quorate tenant set solr --nodes 30");
        site.check(&table[..rows]);
    };

    let standby = site.start_standby();
    check(&site, "…holds all data", 2);
    drop(standby);

    site.servers[0].kill();
    site.wait_for("quorate status | grep 'tenants: 1, isolated'");

    let dir = &site.files.dirs[0];
    let config = std::fs::read_to_string(dir.path("zoo.cfg")).unwrap().replace(SETTING, "");
    site.servers[0] = Server::start(dir, &config, &[]);
    check(&site, "member 1 at … does not enforce: it lacks quorate.tenants=true", 6);
}
