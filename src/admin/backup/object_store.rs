//! Files in a bucket of an S3-compatible store.
//!
//! Invariants:
//! * an object appears only once it is complete, and is read back before `write` succeeds;
//! * a request is repeated if the store or the connection fails, but not if the store refuses it.
//!
//! See also: credentials and endpoint (`aws_settings`).

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hyper::body::Bytes;
use hyper::header::{ETAG, HOST};
use hyper::{Method, Request, StatusCode, Uri};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::time::{sleep, timeout};

use super::aws_settings::AwsSettings;
use crate::http::{self, Reply};
use crate::transport::Transport;

/// Size of the parts in which a file is sent. A file may have 10,000 of them.
const PART_BYTES: u64 = 64 << 20;
/// Timeout for a response, or for the next piece of one.
const WAIT: Duration = Duration::from_secs(60);
/// Validity of a signature.
const SIGNED_FOR: Duration = Duration::from_secs(3_600);
/// Pauses before a request is repeated.
const PAUSES: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2)];
/// Maximum size of a list or error.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// A path in a bucket.
#[derive(Debug)]
pub struct ObjectStore {
    bucket: Bucket,
    credentials: Credentials,
    transport: Transport,
}

/// An object in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub bytes: u64,
}

/// Why a request failed.
enum RequestError {
    /// The store or the connection failed, which may pass.
    Failed(anyhow::Error),
    Refused(anyhow::Error),
}

/// Splits `s3://BUCKET/PATH` into bucket and path, without a slash at its end; `None` for other text.
pub fn split_url(url: &str) -> Option<(&str, &str)> {
    let (bucket, path) = url.strip_prefix("s3://")?.split_once('/').unwrap_or((&url[5..], ""));
    Some((bucket, path.trim_matches('/')))
}

impl ObjectStore {
    /// Returns the bucket of this name, with the settings of the AWS command line. Does not connect yet.
    pub fn open(bucket: &str) -> anyhow::Result<ObjectStore> {
        ensure!(!bucket.is_empty(), "the name of the bucket is missing: s3://BUCKET/PATH");
        let AwsSettings { credentials, region, endpoint, authorities } = AwsSettings::read()?;
        // Certificates of AWS cover only one label before its domain, and other stores may have no name for each bucket.
        let style =
            if endpoint.is_some() || bucket.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let transport = match authorities {
            _ if endpoint.starts_with("http://") => Transport::default(),
            Some(file) => Transport::of_pem(&file, None)?,
            None => Transport::of_system()?,
        };
        let url = endpoint.parse().with_context(|| format!("{endpoint} is not a URL"))?;
        let bucket = Bucket::new(url, style, bucket.to_owned(), region)
            .map_err(|error| anyhow::anyhow!("no bucket {bucket} at {endpoint}: {error:?}"))?;
        Ok(ObjectStore { bucket, credentials, transport })
    }

    /// Returns the objects whose keys begin with this text.
    pub async fn list(&self, prefix: &str) -> anyhow::Result<Vec<Object>> {
        let (mut objects, mut next) = (Vec::new(), None);
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix);
            if let Some(token) = next {
                action.with_continuation_token(token);
            }
            let text = self.text(&action).await.context("cannot list the bucket")?;
            let page = ListObjectsV2::parse_response(&text).context("the store sent an invalid list")?;
            objects.extend(
                page.contents.into_iter().map(|one| Object { key: one.key, bytes: one.size.unwrap_or(0) }),
            );
            next = page.next_continuation_token;
            if next.is_none() {
                return Ok(objects);
            }
        }
    }

    /// Passes the content of an object to `take`, piece by piece.
    pub async fn read(&self, key: &str, take: impl FnMut(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let action = self.bucket.get_object(Some(&self.credentials), key);
        let context = format!("cannot read {key}");
        let reply = self.request(&action, Bytes::new()).await.with_context(|| context.clone())?;
        reply.stream(WAIT, &context, take).await
    }

    /// Creates an object with the content of a file.
    pub async fn write(&self, file: &Path, key: &str) -> anyhow::Result<()> {
        let credentials = Some(&self.credentials);
        let text = self.text(&self.bucket.create_multipart_upload(credentials, key)).await;
        let text = text.with_context(|| format!("cannot write {key}"))?;
        let upload =
            CreateMultipartUpload::parse_response(&text).context("the store sent an invalid reply")?;
        let sent = self.write_parts(file, key, upload.upload_id()).await;
        if sent.is_err() {
            // The parts would be stored, and charged for, until then. The first error is the one to report.
            let abort = self.bucket.abort_multipart_upload(credentials, key, upload.upload_id());
            drop(self.request(&abort, Bytes::new()).await);
        }
        sent.with_context(|| format!("cannot write {key}"))?;
        let checked = self.compare(key, file).await;
        if checked.is_err() {
            // The first error is the one to report.
            drop(self.delete(key).await);
        }
        checked.with_context(|| format!("cannot check {key}"))
    }

    /// Checks that an object has the content of a file.
    async fn compare(&self, key: &str, file: &Path) -> anyhow::Result<()> {
        let mut expected = File::open(file)?;
        let mut rest = expected.metadata()?.len();
        let compared = self.read(key, |piece| {
            let mut same = vec![0; piece.len()];
            rest = rest.checked_sub(piece.len() as u64).context("the store added data")?;
            expected.read_exact(&mut same)?;
            ensure!(same == piece, "the store changed the data");
            Ok(())
        });
        compared.await?;
        ensure!(rest == 0, "the store lost the last {rest} bytes");
        Ok(())
    }

    async fn write_parts(&self, file: &Path, key: &str, upload: &str) -> anyhow::Result<()> {
        let credentials = Some(&self.credentials);
        let source = File::open(file)?;
        let mut tags = Vec::new();
        for number in 1.. {
            let mut part = Vec::new();
            (&source).take(PART_BYTES).read_to_end(&mut part)?;
            if part.is_empty() && number > 1 {
                break;
            }
            let action = self.bucket.upload_part(credentials, key, number, upload);
            let reply = self.request(&action, part.into()).await?;
            let tag = reply.head.headers.get(ETAG).and_then(|tag| tag.to_str().ok());
            tags.push(tag.context("the store sent no ETag")?.to_owned());
        }
        let tags = || tags.iter().map(String::as_str);
        let action = self.bucket.complete_multipart_upload(credentials, key, upload, tags());
        let reply = self.request(&action, action.clone().body().into()).await?;
        // A store may report success before it knows the outcome, and then send an error.
        let text = text_of(reply).await?;
        ensure!(!text.contains("<Error>"), "{}", refusal(&text));
        Ok(())
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let action = self.bucket.delete_object(Some(&self.credentials), key);
        self.request(&action, Bytes::new()).await.map(drop).with_context(|| format!("cannot delete {key}"))
    }

    async fn text<'a>(&self, action: &impl S3Action<'a>) -> anyhow::Result<String> {
        text_of(self.request(action, Bytes::new()).await?).await
    }

    /// Sends a request until it succeeds or is refused, at most four times.
    async fn request<'a, A: S3Action<'a>>(&self, action: &A, body: Bytes) -> anyhow::Result<Reply> {
        let method = Method::from_bytes(A::METHOD.to_str().as_bytes())?;
        let mut pauses = PAUSES.into_iter();
        loop {
            let uri = action.sign(SIGNED_FOR).as_str().parse()?;
            match self.exchange(&method, uri, body.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(RequestError::Refused(error)) => return Err(error),
                Err(RequestError::Failed(error)) => sleep(pauses.next().ok_or(error)?).await,
            }
        }
    }

    async fn exchange(&self, method: &Method, uri: Uri, body: Bytes) -> Result<Reply, RequestError> {
        let reply = timeout(WAIT, self.send(method, uri, body)).await;
        let reply = reply.context("the store did not respond in time").and_then(|sent| sent);
        let reply = reply.map_err(RequestError::Failed)?;
        let status = reply.head.status;
        if status.is_success() {
            return Ok(reply);
        }
        let text = text_of(reply).await.map_err(RequestError::Failed)?;
        let error = anyhow::anyhow!("the store replied {status}: {}", refusal(&text));
        let may_pass = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        Err(if may_pass { RequestError::Failed(error) } else { RequestError::Refused(error) })
    }

    async fn send(&self, method: &Method, uri: Uri, body: Bytes) -> anyhow::Result<Reply> {
        let authority = uri.authority().context("the URL has no host")?.clone();
        let port = authority.port_u16().unwrap_or(if self.transport.has_tls() { 443 } else { 80 });
        let stream = self.transport.connect(&format!("{}:{port}", authority.host())).await?;

        let target = uri.path_and_query().map_or("/", |target| target.as_str());
        let request = Request::builder().method(method).uri(target).header(HOST, authority.as_str());
        Ok(http::send(stream, request.body(body)?).await?)
    }
}

/// Reads the body of a reply as text.
async fn text_of(reply: Reply) -> anyhow::Result<String> {
    let body = timeout(WAIT, reply.bytes(TEXT_BYTES_MAX)).await.context("no more data within the timeout")?;
    let body = body.map_err(|error| anyhow::anyhow!("cannot read the response: {error}"))?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// Returns code and message of an error in XML, or the text itself.
fn refusal(text: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once(&format!("</{name}>"))?.0)
    };
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        (None, _) if text.is_empty() => "no reason given".to_owned(),
        (None, _) => text.chars().take(200).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_bucket_and_path() {
        assert_eq!(split_url("s3://b/a/c/"), Some(("b", "a/c")));
        assert_eq!(split_url("s3://b"), Some(("b", "")));
        assert_eq!(split_url("s3:/b"), None);
    }

    #[test]
    fn an_error_of_a_store_is_shown_without_markup() {
        let text = "<?xml?><Error><Code>NoSuchBucket</Code><Message>it is gone</Message></Error>";
        assert_eq!(refusal(text), "NoSuchBucket: it is gone");
        assert_eq!(refusal(""), "no reason given");
    }
}
