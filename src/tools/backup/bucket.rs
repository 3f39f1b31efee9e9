//! Files below a path in a bucket of S3, Google Cloud Storage or Azure Blob.
//!
//! Invariants:
//! * an object appears only once it is complete, and is read back before `write` succeeds;
//! * `write` deletes the object only if the store has returned other bytes, never if the read fails;
//! * at most one part of a file is in memory.
//!
//! See also: `~/.aws` (`aws_settings`), connections and timeouts (`store_client`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::TryStreamExt as _;
use hyper::{StatusCode, Uri};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path as Key;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt as _, PutPayloadMut, RetryConfig};

use super::aws_settings;
use super::store_client::StoreConnector;

/// Size of the parts in which a file is sent, unless that would make more than `PARTS_MAX`.
const PART_BYTES: u64 = 8 << 20;
const PARTS_MAX: u64 = 10_000;
/// Size of the allocations of a part. Small ones fit into the memory that the tree has freed.
const BLOCK_BYTES: usize = 32 << 10;
const CHECKSUM_VARIABLE: &str = "AWS_CHECKSUM_ALGORITHM";
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(500),
        max_backoff: Duration::from_secs(4),
        base: 3.0,
    },
    max_retries: 3,
    // This includes the time of a download before it breaks off.
    retry_timeout: Duration::from_secs(24 * 3_600),
};
/// Paths at which the three clouds give an instance its credentials. They are asked if there are no others.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/", "/latest/meta-data/", "/computeMetadata/", "/metadata/identity/"];

/// The environment variables that have a value.
pub(super) type Variables = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cloud {
    Aws,
    Google,
    Azure,
}

/// A path in a bucket.
pub struct Bucket {
    /// Without a slash at its end.
    pub url: String,
    store: Box<dyn ObjectStore>,
    folder: Key,
    variables: Variables,
}

/// Returns whether a path is the URL of something in a bucket.
pub fn is_url(path: &Path) -> bool {
    path.to_str().and_then(split_url).is_some()
}

/// Splits a URL into cloud, bucket and path; `None` for other text.
fn split_url(url: &str) -> Option<(Cloud, &str, &str)> {
    let (cloud, rest) = match url.split_once("://")? {
        ("s3", rest) => (Cloud::Aws, rest),
        ("gs", rest) => (Cloud::Google, rest),
        ("az", rest) => (Cloud::Azure, rest),
        _ => return None,
    };
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    Some((cloud, bucket, path.trim_matches('/')))
}

impl Bucket {
    /// Returns the path at this URL, with the settings of this process. Does not connect yet.
    pub fn open(url: &str) -> anyhow::Result<Bucket> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_str()?.trim().to_owned())))
            .filter(|(_, value)| !value.is_empty());
        Bucket::with(url, variables.collect()).with_context(|| format!("cannot use {url}"))
    }

    fn with(url: &str, mut variables: Variables) -> anyhow::Result<Bucket> {
        let (cloud, bucket, folder) = split_url(url).context("it is not a URL")?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
        ensure!(!bucket.is_empty() && bucket.bytes().all(is_allowed), "it names no valid bucket");

        // `build` changes the variables. `write` needs the original ones if it has to build a second client.
        let original = variables.clone();
        let store = build(cloud, bucket, &mut variables)?;
        let (url, folder) = (url.trim_end_matches('/').to_owned(), Key::parse(folder)?);
        Ok(Bucket { url, store, folder, variables: original })
    }

    fn key(&self, name: &str) -> anyhow::Result<Key> {
        Ok(Key::parse(format!("{}/{name}", self.folder))?)
    }

    /// Returns name and size of each file.
    pub async fn list(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let listed = self.store.list_with_delimiter(Some(&self.folder)).await.map_err(describe);
        let objects = listed.with_context(|| format!("cannot list {}", self.url))?.objects;
        Ok(objects.iter().filter_map(|one| Some((one.location.filename()?.to_owned(), one.size))).collect())
    }

    /// Returns whether the store confirms that there is no object at this path, and none anywhere below it.
    pub async fn is_empty(&self) -> bool {
        let has_none_below = matches!(self.store.list(Some(&self.folder)).try_next().await, Ok(None));

        // A restore takes a URL for that of an object only if its last part has a dot.
        let may_be_object = self.folder.filename().is_some_and(|name| name.contains('.'));
        has_none_below
            && (!may_be_object
                || matches!(self.store.head(&self.folder).await, Err(object_store::Error::NotFound { .. })))
    }

    /// Passes the content of a file to `take`, chunk by chunk. A download that breaks off is resumed.
    pub async fn read(
        &self,
        name: &str,
        mut take: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let read = async {
            let mut chunks = self.store.get(&self.key(name)?).await.map_err(describe)?.into_stream();
            while let Some(chunk) = chunks.try_next().await.map_err(describe)? {
                take(&chunk)?;
            }
            anyhow::Ok(())
        };
        read.await.with_context(|| format!("cannot read {}/{name}", self.url))
    }

    /// Stores a copy of a local file, and reads it back.
    pub async fn write(&self, file: &Path, name: &str) -> anyhow::Result<()> {
        let mut sent = self.upload(file, name).await;

        // A bucket with Object Lock demands a checksum. It is not sent at once, since some other stores refuse its header.
        // Any failure but a 5xx may be that demand: a store that closes the connection during the upload can lose its reply.
        if let Err(first) = &sent
            && !first.downcast_ref().is_some_and(StoreError::is_server_error)
            && matches!(split_url(&self.url), Some((Cloud::Aws, ..)))
            && !self.variables.contains_key(CHECKSUM_VARIABLE)
        {
            let mut variables = self.variables.clone();
            variables.insert(CHECKSUM_VARIABLE.to_owned(), "sha256".to_owned());
            sent = Bucket::with(&self.url, variables)?.upload(file, name).await.map_err(|second| {
                let is_same = second.to_string() == first.to_string();
                if is_same { second } else { anyhow!("{first}; with a checksum: {second}") }
            });
        }
        sent.with_context(|| format!("cannot write {}/{name}", self.url))?;

        if !self.is_equal(file, name).await.context("the backup is stored, but not verified")? {
            self.delete(name).await.context("the store altered the backup")?;
            bail!("{}/{name} differs from the upload, so it was deleted", self.url);
        }
        Ok(())
    }

    async fn upload(&self, file: &Path, name: &str) -> anyhow::Result<()> {
        let (key, source) = (self.key(name)?, File::open(file)?);
        let bytes = source.metadata()?.len();
        let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX));
        let next_part = || {
            let (mut rest, mut part) =
                ((&source).take(part_bytes), PutPayloadMut::new().with_block_size(BLOCK_BYTES));
            let mut block = vec![0; BLOCK_BYTES];
            while let count @ 1.. = rest.read(&mut block)? {
                part.extend_from_slice(&block[..count]);
            }
            anyhow::Ok(part.freeze())
        };

        if bytes <= part_bytes {
            return self.store.put(&key, next_part()?).await.map(drop).map_err(describe);
        }

        let mut upload = self.store.put_multipart(&key).await.map_err(describe)?;
        let send = async {
            for _ in 0..bytes.div_ceil(part_bytes) {
                upload.put_part(next_part()?).await.map_err(describe)?;
            }
            upload.complete().await.map(drop).map_err(describe)
        };
        let sent = send.await;
        if sent.is_err() {
            // The parts would be stored, and charged for. The first error is the one to report.
            drop(upload.abort().await);
        }
        sent
    }

    /// Returns whether a stored file has the content of a local one.
    async fn is_equal(&self, file: &Path, name: &str) -> anyhow::Result<bool> {
        let local = File::open(file)?;
        let (mut is_equal, mut bytes, mut expected) = (true, 0, Vec::new());
        let compare = |chunk: &[u8]| {
            expected.clear();
            (&local).take(chunk.len() as u64).read_to_end(&mut expected)?;
            is_equal &= expected == chunk;
            bytes += chunk.len() as u64;
            Ok(())
        };
        self.read(name, compare).await?;
        Ok(is_equal && bytes == local.metadata()?.len())
    }

    /// Deletes a file, if it is there.
    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.store.delete(&self.key(name)?).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(describe(error).context(format!("cannot delete {}/{name}", self.url))),
        }
    }
}

/// Returns the client of a bucket.
fn build(cloud: Cloud, bucket: &str, variables: &mut Variables) -> anyhow::Result<Box<dyn ObjectStore>> {
    let mut connector = StoreConnector { authorities: None };
    Ok(match cloud {
        Cloud::Aws => {
            aws_settings::complete(variables, bucket)?;
            connector.authorities = variables.get("AWS_CA_BUNDLE").map(PathBuf::from);

            let builder = configure(AmazonS3Builder::new(), AmazonS3Builder::with_config, "AWS_", variables)?;
            // Not every store can delete in bulk.
            let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
            Box::new(builder.with_retry(RETRY).with_http_connector(connector).build().map_err(describe)?)
        }
        Cloud::Google => {
            let set = GoogleCloudStorageBuilder::with_config;
            let builder = configure(GoogleCloudStorageBuilder::new(), set, "GOOGLE_", variables)?;
            // The same holds for stores with Google's interface.
            let builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
            Box::new(builder.with_retry(RETRY).with_http_connector(connector).build().map_err(describe)?)
        }
        Cloud::Azure => {
            // The names that Azure's command line and its App Service use.
            for (alias, name) in [
                ("AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"),
                ("AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"),
                ("IDENTITY_ENDPOINT", "AZURE_MSI_ENDPOINT"),
            ] {
                if let Some(value) = variables.remove(alias) {
                    variables.entry(name.to_owned()).or_insert(value);
                }
            }

            let set = MicrosoftAzureBuilder::with_config;
            let builder = configure(MicrosoftAzureBuilder::new(), set, "AZURE_", variables)?;
            let builder = builder.with_container_name(bucket);
            Box::new(builder.with_retry(RETRY).with_http_connector(connector).build().map_err(describe)?)
        }
    })
}

/// Passes the variables with this prefix to a builder, as its `from_env` would.
fn configure<B, K: FromStr>(
    mut builder: B,
    set: fn(B, K, String) -> B,
    prefix: &str,
    variables: &Variables,
) -> anyhow::Result<B> {
    // The default of 5 s would end before the resolver asks its second name server.
    let defaults = [(&"connect_timeout".to_owned(), &"30s".to_owned())];
    for (name, value) in
        defaults.into_iter().chain(variables.iter().filter(|(name, _)| name.starts_with(prefix)))
    {
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };

        // `object_store` panics on an endpoint or a region that makes no valid URL.
        let is_endpoint =
            name.contains("_ENDPOINT") && !name.contains("_USE_") || name.ends_with("_BASE_URL");
        let is_http = |url: Uri| matches!(url.scheme_str(), Some("http" | "https"));
        ensure!(!is_endpoint || value.parse().is_ok_and(is_http), "{name}: {value} is not a URL");
        let is_word = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        ensure!(is_word || !name.ends_with("_REGION"), "{name}: {value} is not a region");
        builder = set(builder, key, value.clone());
    }
    Ok(builder)
}

/// A failed request to a store.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct StoreError {
    /// `None` unless a server has refused the request.
    status: Option<StatusCode>,
    message: String,
}

impl StoreError {
    fn is_server_error(&self) -> bool {
        self.status.is_some_and(|status| status.is_server_error())
    }
}

/// Returns an error of `object_store` as one line, which names the server that has failed. The original has several lines of
/// XML, and repeats them for each of its causes.
fn describe(error: object_store::Error) -> anyhow::Error {
    parse_error(&error.to_string()).into()
}

/// Parses the text of an error, since `object_store` does not export the type that has the status.
fn parse_error(text: &str) -> StoreError {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let request = text.rsplit_once("Error performing ").and_then(|(_, request)| request.split_once(" - "));
    let Some((request, cause)) = request else { return StoreError { status: None, message: text } };
    let url =
        request.split(' ').find_map(|word| word.parse::<Uri>().ok().filter(|url| url.scheme().is_some()));
    let server = url.as_ref().and_then(Uri::authority).map_or("the server", |server| server.as_str());

    let element = |name: &str| Some(cause.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let reply =
        cause.strip_prefix("Server returned non-2xx status code: ").map(|reply| reply.split('<').next());
    let mut cause = match (reply.flatten(), element("Code")) {
        (Some(status), Some(code)) => {
            format!("{server} replied {status}{code}: {}", element("Message").unwrap_or(""))
        }
        (Some(reply), None) => format!("{server} replied {reply}"),
        (None, _) => cause.replace("HTTP error", server),
    };
    if url.is_some_and(|url| METADATA_PATHS.iter().any(|path| url.path().starts_with(path))) {
        cause = format!("no credentials are set, and the instance has none: {cause}");
    }

    let status = reply.flatten().and_then(|reply| reply.get(..3)?.parse().ok());
    StoreError { status, message: cause.trim_end_matches([':', ' ']).chars().take(400).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::MockHttp;

    #[tokio::test]
    async fn upload_is_repeated_with_a_checksum_unless_the_status_is_5xx() {
        let home = tempfile::tempdir().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        for (status, is_repeated) in [(400, true), (503, false)] {
            let store = MockHttp::start(status, "a gateway replied 502").await;
            let endpoint = format!("http://{}", store.address);
            let variables = [
                ("HOME", home.path().to_str().unwrap()),
                ("AWS_ACCESS_KEY_ID", "dummy"),
                ("AWS_SECRET_ACCESS_KEY", "dummy"),
                ("AWS_ENDPOINT_URL", &endpoint),
                // This replaces any proxy of the environment.
                ("AWS_PROXY_URL", &endpoint),
            ];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));

            Bucket::with("s3://b/a", variables.into()).unwrap().write(file.path(), "c").await.unwrap_err();
            let request = store.last_request.borrow();
            assert_eq!(request.contains("x-amz-checksum-sha256"), is_repeated, "{}", *request);
        }
    }

    #[test]
    fn url_names_cloud_bucket_and_path() {
        assert_eq!(split_url("s3://b/a/c/"), Some((Cloud::Aws, "b", "a/c")));
        assert_eq!(split_url("gs://b"), Some((Cloud::Google, "b", "")));
        assert_eq!(split_url("az://b/a"), Some((Cloud::Azure, "b", "a")));
        assert_eq!(split_url("s3:/b"), None);
    }

    #[test]
    fn error_of_a_store_is_one_line_without_markup() {
        let text = "Generic S3 error: Error performing GET http://store:1/b?list-type=2 in 3ms - Server returned non-2xx \
                    status code: 404 Not Found: <?xml?>\n<Error><Code>NoSuchBucket</Code><Message>it is\ngone</Message></Error>";
        assert_eq!(parse_error(text).message, "store:1 replied 404 Not Found: NoSuchBucket: it is gone");
    }
}
