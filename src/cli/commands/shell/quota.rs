//! Quotas: `setquota`, `delquota`, `listquota`.
//!
//! Invariants:
//! * quotas are written in zkCli's format, to the nodes that servers read;
//! * on any path from the root, at most one node has a quota.
//!
//! See also: enforcing quotas (`tree::quota`).

use serde_json::{Value, json};
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error};

use super::execute::CommandRunner;
use super::output::{CommandError, CommandOutput};
use super::zkcli_format::{self, error_on};
use quorate_core::tree::UsageDelta;
use quorate_core::tree::quota::{LIMITS, STATS, StatsTrack, TOP};

/// The options of `setquota` and `delquota`, with the names of their limits.
const LIMIT_OPTIONS: [(&str, &str); 4] =
    [("n", "count"), ("b", "bytes"), ("N", "countHardLimit"), ("B", "byteHardLimit")];

impl CommandRunner<'_> {
    pub(super) async fn set_quota(&self) -> Result<CommandOutput, CommandError> {
        let path = self.path();
        if path.starts_with(TOP) {
            return Ok(CommandOutput::err(format!("cannot set a quota under the path: {TOP}")));
        }
        if path == "/" {
            // No node can hold limits for the root.
            return Err("Path must not end with / character".into());
        }

        let wanted = match self.wanted() {
            Ok(wanted) => wanted,
            // zkCli reports an invalid value, and exits with success.
            Err(why) => return Ok(CommandOutput::err(why)),
        };

        let stat = self.client.check_stat(path).await.map_err(error_on(self.path()))?;
        if stat.is_none() {
            return Err(format!("{path} does not exist.").into());
        }
        self.refuse_other_quotas().await?;

        let (limits, stats) = (format!("{TOP}{path}/{LIMITS}"), format!("{TOP}{path}/{STATS}"));
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());

        // A new limit is merged into an existing quota. A first quota also needs the node for its usage.
        let set = match self.read_track(&limits).await? {
            Some(before) => {
                let set = merge(before, wanted);
                let done = self.client.set_data(&limits, set.to_string().as_bytes(), None).await;
                done.map_err(error_on(&limits))?;
                set
            }
            None => {
                make_parents(&self.client, path, &options).await?;
                let none_used = StatsTrack::of_usage(UsageDelta { count: 0, bytes: 0 });
                for (node, track) in [(&limits, &wanted), (&stats, &none_used)] {
                    let text = track.to_string();
                    self.client.create(node, text.as_bytes(), &options).await.map_err(error_on(node))?;
                }
                wanted
            }
        };

        // The server maintains the usage, so read it back to warn of a limit that is already exceeded.
        let used = self.client.get_data(&stats).await.map_err(error_on(&stats))?;
        let used = StatsTrack::parse_leniently(&used.0);
        Ok(warn(CommandOutput::none(), &set, &used).field("quota", json(&set)))
    }

    pub(super) async fn del_quota(&self) -> Result<CommandOutput, CommandError> {
        let path = self.path();
        let parent = format!("{TOP}{path}");
        let limits = format!("{parent}/{LIMITS}");
        let Some(mut quota) = self.read_track(&limits).await? else {
            return Ok(CommandOutput::out(format!("Quota does not exist for {path}")));
        };

        // With an option, only that limit is lifted. Without one, the whole quota is deleted.
        if let Some((_, name)) = LIMIT_OPTIONS.iter().find(|(option, _)| self.command.has(option)) {
            quota.numbers.insert((*name).to_owned(), -1);
            let done = self.client.set_data(&limits, quota.to_string().as_bytes(), None).await;
            done.map_err(error_on(&limits))?;
            return Ok(CommandOutput::none().field("quota", json(&quota)));
        }
        for node in [limits, format!("{parent}/{STATS}")] {
            self.client.delete(&node, None).await.map_err(error_on(&node))?;
        }
        trim(&self.client, &parent).await?;
        Ok(CommandOutput::none().field("quota", Value::Null))
    }

    pub(super) async fn list_quota(&self) -> Result<CommandOutput, CommandError> {
        let path = self.path();
        let (limits, stats) = (format!("{TOP}{path}/{LIMITS}"), format!("{TOP}{path}/{STATS}"));
        let mut answer = CommandOutput::err(format!("absolute path is {limits}"));
        for (node, what, name) in [(&limits, "quota", "quota"), (&stats, "stat", "used")] {
            let Some(track) = self.read_track(node).await? else {
                let text = format!("quota for {path} does not exist.");
                return Ok(answer.and_err(text).field("quota", Value::Null));
            };
            answer = answer.and_out(format!("Output {what} for {path} {track}")).field(name, json(&track));
        }
        Ok(answer)
    }

    /// Reads limits or usage; `None` if the node does not exist.
    async fn read_track(&self, node: &str) -> Result<Option<StatsTrack>, CommandError> {
        match self.client.get_data(node).await {
            Ok((data, _)) => Ok(Some(StatsTrack::parse_leniently(&data))),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(zkcli_format::error(&error, node)),
        }
    }

    /// Returns the limit given by the command, and -1 for the others.
    fn wanted(&self) -> Result<StatsTrack, &'static str> {
        const NOT_A_NUMBER: &str = "NumberFormatException happens when parsing the option value";
        let limit = |(option, name): (&str, &str)| {
            let is_count = name.starts_with("count");
            match self.command.number::<i64>(option).map_err(|_| NOT_A_NUMBER)? {
                Some(..=0) if is_count => Err("the num quota must be greater than zero"),
                Some(2_147_483_648..) if is_count => Err(NOT_A_NUMBER),
                Some(..=-1) => Err("the bytes quota must be greater than or equal to zero"),
                limit => Ok((name.to_owned(), limit.unwrap_or(-1))),
            }
        };
        Ok(StatsTrack { numbers: LIMIT_OPTIONS.into_iter().map(limit).collect::<Result<_, _>>()? })
    }

    /// Refuses a quota if an ancestor or a descendant has one.
    async fn refuse_other_quotas(&self) -> Result<(), CommandError> {
        let path = self.path();
        // Descendants first, and then ancestors.
        let mut open = match self.limits_of(path).await? {
            Some((_, below)) => below,
            None => Vec::new(),
        };
        while let Some(node) = open.pop() {
            if let Some((has_limits, below)) = self.limits_of(&node).await? {
                if has_limits {
                    return Err(format!("{path} has a child {node} which has a quota").into());
                }
                open.extend(below);
            }
        }

        for (at, _) in path.match_indices('/').skip(1) {
            if let Some((true, _)) = self.limits_of(&path[..at]).await? {
                return Err(format!("{path} has a parent {} which has a quota", &path[..at]).into());
            }
        }

        Ok(())
    }

    /// Returns whether a path has a quota, and the paths below it that may have one; `None` if there is neither.
    async fn limits_of(&self, path: &str) -> Result<Option<(bool, Vec<String>)>, CommandError> {
        let node = format!("{TOP}{path}");
        let mut children = match self.client.list_children(&node).await {
            Ok(children) => children,
            Err(Error::NoNode) => return Ok(None),
            Err(error) => return Err(zkcli_format::error(&error, &node)),
        };
        let has_limits = children.iter().any(|child| child == LIMITS);
        children.retain(|child| child != LIMITS && child != STATS);
        Ok(Some((has_limits, children.iter().map(|child| format!("{path}/{child}")).collect())))
    }
}

/// Creates the parents of the nodes that hold a path's quota.
async fn make_parents(client: &Client, path: &str, options: &CreateOptions<'_>) -> Result<(), CommandError> {
    let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
    let nodes = ends.map(|end| format!("{TOP}{}", &path[..end]));
    for node in ["/zookeeper".to_owned(), TOP.to_owned()].into_iter().chain(nodes) {
        match client.create(&node, b"", options).await {
            Ok(_) | Err(Error::NodeExists) => {}
            Err(error) => return Err(zkcli_format::error(&error, &node)),
        }
    }
    Ok(())
}

/// Removes nodes without children, starting with this one and going up.
async fn trim(client: &Client, from: &str) -> Result<(), CommandError> {
    let mut node = from;
    while node.len() > TOP.len() {
        match client.delete(node, None).await {
            Ok(()) => {}
            Err(Error::NotEmpty) => return Ok(()),
            Err(error) => return Err(zkcli_format::error(&error, node)),
        }
        node = &node[..node.rfind('/').unwrap_or(0)];
    }
    Ok(())
}

/// Merges limits with new ones, which take precedence unless they are -1.
fn merge(mut limits: StatsTrack, new: StatsTrack) -> StatsTrack {
    limits.numbers.extend(new.numbers.into_iter().filter(|(_, limit)| *limit > -1));
    limits
}

/// Warns if a limit is below the current usage.
fn warn(mut output: CommandOutput, limits: &StatsTrack, used: &StatsTrack) -> CommandOutput {
    for (what, hard) in [("count", "countHardLimit"), ("bytes", "byteHardLimit")] {
        let used = used.number(what);
        if [what, hard].iter().any(|name| (0..used).contains(&limits.number(name))) {
            let text =
                format!("[Warning]: the {what} quota you create is less than the existing {what}:{used}");
            output = output.and_out(text);
        }
    }
    output
}

/// Returns limits or usage as JSON. Hard limits are null if they were written by a server before 3.7, and for usage.
fn json(track: &StatsTrack) -> Value {
    json!({
        "count": track.number("count"),
        "bytes": track.number("bytes"),
        "countHardLimit": track.numbers.get("countHardLimit"),
        "byteHardLimit": track.numbers.get("byteHardLimit"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_one_limit_keeps_the_others() {
        let track = |text: &str| StatsTrack::parse_leniently(text.as_bytes());
        let after = merge(track("count=3,bytes=-1=;byteHardLimit=9"), track("count=-1,bytes=100"));
        assert_eq!(after, track("count=3,bytes=100=;byteHardLimit=9"));
    }

    #[test]
    fn limit_below_current_usage_warns() {
        let used = StatsTrack::of_usage(UsageDelta { count: 5, bytes: 50 });
        let warned = |limits: &str| {
            warn(CommandOutput::none(), &StatsTrack::parse_leniently(limits.as_bytes()), &used).parts.len()
        };
        assert_eq!(warned("count=5,bytes=50"), 0);
        assert_eq!(warned("count=4,bytes=-1=;byteHardLimit=49"), 2);
    }

    #[test]
    fn quota_is_json_with_null_for_unknown_limits() {
        let track = StatsTrack::parse_leniently(b"count=3,bytes=-1=;byteHardLimit=9");
        let expected = json!({"count": 3, "bytes": -1, "countHardLimit": null, "byteHardLimit": 9});
        assert_eq!(json(&track), expected);
    }
}
