//! Chooses the version and the image of an ensemble.
//!
//! Invariants:
//! * a digest stays with the repository, tag and version that the operator had it with;
//! * the pin has its digest in a separate field, as stored statuses have it, and as the operator of 0.6.0 reads it.
//!
//! See also: refused versions (`plan::restarts::version`), upgrades in turn (`plan::restarts::upgrade_slot`).

use super::Defaults;
use crate::crd::{CoordinationEnsemble, EnsembleSpec, ImageSpec, PinnedStatus};
use crate::desired_state::UpgradePolicy;

/// Returns the present pin, or that of `spec.version` if that is another version. The operator's version gets the operator's
/// digest, unless the spec names another image. It loses the digest when the operator does, under the same tag.
pub(super) fn pin(resource: &CoordinationEnsemble, defaults: &Defaults) -> PinnedStatus {
    let (spec, own) = (&resource.spec, defaults.pin());
    let present_pin = known_pin(resource, defaults);
    let pin = match &spec.version {
        Some(version) => pin_of_version(version, present_pin, defaults),
        // Such an ensemble gets a new digest when it is its turn, which removes its pin.
        None if defaults.upgrades == UpgradePolicy::InTurn => return present_pin.unwrap_or(own),
        None => present_pin.unwrap_or_else(|| own.clone()),
    };
    let is_own_image = has_digest_for(&own, &spec.image) || pin.image == own.image;
    if pin.version == own.version && is_own_image { own } else { pin }
}

/// Returns the image of the spec. Parts that the spec omits come from the pin.
pub(super) fn reference(spec: &EnsembleSpec, pin: &PinnedStatus) -> String {
    if has_digest_for(pin, &spec.image) {
        return pin.reference();
    }

    let (repository, tag) = split(&pin.image).expect("an image is pinned with its tag");
    let repository = spec.image.repository.as_deref().unwrap_or(repository);
    let tag = spec.image.tag.as_deref().or(spec.version.as_deref()).unwrap_or(tag);
    match &spec.image.digest {
        Some(digest) => format!("{repository}@{digest}"),
        None => format!("{repository}:{tag}"),
    }
}

/// Splits the operator's image into repository, tag and digest; `None` if it has neither, or a malformed digest. An image with
/// only a digest gets `version` as its tag, which container runtimes ignore beside a digest.
pub(super) fn parse<'a>(image: &'a str, version: &'a str) -> Option<(&'a str, &'a str, Option<&'a str>)> {
    let Some((name, digest)) = image.split_once('@') else {
        return split(image).map(|(repository, tag)| (repository, tag, None));
    };
    let (repository, tag) = split(name).unwrap_or((name, version));
    let hex = digest.strip_prefix("sha256:")?;
    let is_digest = hex.len() == 64 && hex.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    (is_digest && !repository.is_empty() && !tag.is_empty()).then_some((repository, tag, Some(digest)))
}

/// Returns whether `pin` has a digest, and the spec names no other image.
fn has_digest_for(pin: &PinnedStatus, named: &ImageSpec) -> bool {
    let is_named = |(repository, tag): (&str, &str)| {
        named.repository.as_ref().is_none_or(|named| named == repository)
            && named.tag.as_ref().is_none_or(|named| named == tag)
    };
    !pin.digest.is_empty() && named.digest.is_none() && split(&pin.image).is_some_and(is_named)
}

/// Returns the pin for `spec.version`. While the version stays, so do its repository and digest.
fn pin_of_version(version: &str, present_pin: Option<PinnedStatus>, defaults: &Defaults) -> PinnedStatus {
    let in_repository = |repository: &str| PinnedStatus::new(version, &format!("{repository}:{version}"));
    match present_pin.filter(|pin| pin.version == version) {
        Some(pin) if !pin.digest.is_empty() => pin,
        Some(pin) => in_repository(split(&pin.image).expect("an image is pinned with its tag").0),
        None => in_repository(&defaults.repository),
    }
}

/// Returns the version and image that the status pins. A stored status may have no pin, but only the version and the image
/// in use.
fn known_pin(resource: &CoordinationEnsemble, defaults: &Defaults) -> Option<PinnedStatus> {
    let effective = &resource.status.as_ref()?.effective;
    if split(&effective.pinned.image).is_some() {
        return Some(effective.pinned.clone());
    }
    if effective.version.is_empty() {
        return None;
    }

    // Parts of the image that the spec names are not pinned, so that the defaults apply once they are removed.
    let (used, named) = (split(&effective.image), &resource.spec.image);
    let repository = used.map(|(repository, _)| repository).filter(|_| named.repository.is_none());
    let tag = used.map(|(_, tag)| tag).filter(|_| named.tag.is_none());
    let image = format!("{}:{}", repository.unwrap_or(&defaults.repository), tag.unwrap_or(&defaults.tag));
    Some(PinnedStatus::new(&effective.version, &image))
}

/// Splits an image into repository and tag; `None` for an image without a tag, or with a digest.
fn split(image: &str) -> Option<(&str, &str)> {
    image.rsplit_once(':').filter(|(repository, tag)| !tag.contains('/') && !repository.contains('@'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::unpin_version;
    use crate::validate::validate;

    /// Replaces `@a` and `@b` by whole digests.
    fn expand(text: &str) -> String {
        ["a", "b"].iter().fold(text.to_owned(), |text, digit| {
            text.replace(&format!("@{digit}"), &format!("@sha256:{}", digit.repeat(64)))
        })
    }

    fn operator(version: &str, image: &str) -> Defaults {
        let image = expand(image);
        let defaults = Defaults::of_image(&image).expect("the image is valid");
        Defaults { version: version.to_owned(), ..defaults }
    }

    /// Applies a spec, stores the pin as a reconcile does, and checks the members' image.
    #[track_caller]
    fn check(resource: &mut CoordinationEnsemble, operator: &Defaults, spec: &str, image: &str) {
        resource.spec = serde_yaml::from_str(spec).expect("the sample is well formed");
        let desired = validate(resource, operator).expect("the spec is valid");
        assert_eq!(desired.image, expand(image), "{spec}");
        assert!(split(&desired.pinned.image).is_some(), "the pin has no tag: {:?}", desired.pinned);
        resource.status.get_or_insert_default().effective.pinned = desired.pinned;
    }

    fn new_ensemble() -> CoordinationEnsemble {
        CoordinationEnsemble::new("main", EnsembleSpec::default())
    }

    #[test]
    fn operator_image_needs_a_tag_or_a_digest() {
        let of = |image: &str| Defaults::of_image(&expand(image)).map(|defaults| defaults.pin().reference());
        for image in ["q:1", "host:5000/q:1", "q:1@a", "host:5000/q:1@a"] {
            assert_eq!(of(image), Some(expand(image)));
        }
        for repository in ["q", "host:5000/q"] {
            let image = format!("{repository}:{}@a", env!("CARGO_PKG_VERSION"));
            assert_eq!(of(&format!("{repository}@a")), Some(expand(&image)));
        }
        for image in ["q", "host:5000/q", "q:1@", "q:1@sha256:01", "q:@a", "@a", "q@a@b"] {
            assert_eq!(of(image), None, "{image}");
        }
    }

    #[test]
    fn only_the_operators_version_and_image_get_its_digest() {
        let operator = operator("0.6.0", "host:5000/q:v6@a");
        let own_digest = format!("image: {{digest: 'sha256:{}'}}", "b".repeat(64));
        for (spec, image) in [
            ("{}", "host:5000/q:v6@a"),
            ("version: 0.6.0", "host:5000/q:v6@a"),
            ("image: {repository: 'host:5000/q', tag: v6}", "host:5000/q:v6@a"),
            ("version: 0.6.1", "host:5000/q:0.6.1"),
            ("{version: 0.5.0, image: {tag: v6}}", "host:5000/q:v6"),
            ("image: {tag: other}", "host:5000/q:other"),
            ("image: {repository: mirror}", "mirror:v6"),
            ("{version: 0.6.0, image: {repository: mirror}}", "mirror:0.6.0"),
            (&own_digest, "host:5000/q@b"),
        ] {
            check(&mut new_ensemble(), &operator, spec, image);
            let mut running = new_ensemble();
            check(&mut running, &operator, "{}", "host:5000/q:v6@a");
            check(&mut running, &operator, spec, image);
        }
    }

    #[test]
    fn members_keep_their_digest_when_the_operator_is_upgraded() {
        for next in [operator("0.7.0", "q:0.7.0@b"), operator("0.7.0", "q:0.7.0")] {
            for spec in ["{}", "version: 0.6.0"] {
                let mut resource = new_ensemble();
                check(&mut resource, &operator("0.6.0", "q:v6@a"), spec, "q:v6@a");
                check(&mut resource, &next, spec, "q:v6@a");
                check(&mut resource, &next, "{version: 0.6.0, image: {tag: typo}}", "q:typo");
                check(&mut resource, &next, spec, "q:v6@a");
                check(&mut resource, &next, "version: 0.5.0", "q:0.5.0");
            }
        }
    }

    #[test]
    fn members_follow_a_new_or_removed_digest_of_their_version() {
        let (mut resource, mut mirrored) = (new_ensemble(), new_ensemble());
        for image in ["q:0.6.0", "q:0.6.0@a", "q:0.6.0", "moved/q:rebuilt@b"] {
            check(&mut resource, &operator("0.6.0", image), "{}", image);
            check(&mut mirrored, &operator("0.6.0", image), "image: {repository: mirror}", "mirror:0.6.0");
        }

        let in_turn = Defaults { upgrades: UpgradePolicy::InTurn, ..operator("0.6.0", "q:0.6.0@a") };
        check(&mut resource, &in_turn, "{}", "moved/q:rebuilt@b");
        unpin_version(&mut resource);
        check(&mut resource, &in_turn, "{}", "q:0.6.0@a");
    }
}
