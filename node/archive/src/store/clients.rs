//! Builds the client for a URL. Without credentials the library would ask the instance metadata
//! service, so only `--workload-identity` builds a client without them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{self, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use standby_control::archive::{BUCKET_NOT_FOUND, INVALID_CONFIGURATION, STORE_UNREACHABLE};
use standby_core::texts::store::NO_CREDENTIALS;

use super::options::{
    AWS_KEY_ID, AWS_SECRET, AWS_TOKEN, AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS, Addressing, Checksum,
    GOOGLE_KEY, Secrets, StoreOptions,
};
use super::tls;
use super::transport::Connector;
use crate::error::{Error, Result};
use crate::limits::{REQUEST_RETRIES_MAX, REQUEST_TIMEOUT_MS};

type Client = Arc<dyn ObjectStore>;

/// Returns the client, the prefix within its bucket, and the directory if the store is one.
pub(super) fn build(
    options: &StoreOptions,
    secrets: &Secrets,
) -> Result<(Client, Path, Option<PathBuf>)> {
    let url = options.url.as_deref().filter(|url| !url.is_empty());
    let url = url.ok_or_else(|| Error::configuration("--url is required"))?;
    let (scheme, rest) = url.split_once("://").unwrap_or(("file", url));
    if options.server_side_encryption.is_some() && scheme != "s3" {
        return Err(Error::configuration(
            "--server-side-encryption needs an s3:// URL",
        ));
    }
    if options.addressing == Addressing::VirtualHosted && scheme != "s3" {
        let message = format!("--addressing virtual-hosted needs s3://, but --url is {url:?}");
        return Err(Error::configuration(message));
    }
    if let Some(root) = &options.volume_dir {
        let prefix = url
            .strip_prefix("file://")
            .filter(|path| path.is_empty() || path.starts_with('/'));
        let prefix = prefix.and_then(|path| Path::parse(path.trim_matches('/')).ok());
        let prefix = prefix.ok_or_else(|| {
            Error::configuration(format!(
                "--url is {url:?}, but with --volume-dir must be file:///PREFIX, without . or .."
            ))
        })?;
        return Ok((directory(root)?, prefix, Some(root.clone())));
    }
    if scheme == "file" {
        return Ok((
            directory(rest.as_ref())?,
            Path::default(),
            Some(rest.into()),
        ));
    }
    let invalid = || {
        Error::configuration(format!(
            "--url is {url:?}, but must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
             az://CONTAINER/PREFIX or a directory"
        ))
    };
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if bucket.is_empty() || !bucket.chars().all(is_valid) {
        return Err(invalid());
    }
    let prefix = Path::parse(prefix.trim_matches('/')).map_err(|_| invalid())?;
    let cloud = Cloud {
        options,
        secrets,
        bucket,
    };
    let client = match scheme {
        "s3" => cloud.s3(),
        "gs" => cloud.google(),
        "az" => cloud.azure(),
        _ => Err(invalid()),
    };
    Ok((client?, prefix, None))
}

/// Opens a directory with a timeout. That takes a separate thread, because a hung mount blocks the call
/// forever.
fn directory(path: &std::path::Path) -> Result<Client> {
    let (sender, opened) = std::sync::mpsc::channel();
    let owned = path.to_owned();
    std::thread::spawn(move || sender.send(open_directory(&owned)).is_ok());
    let limit = Duration::from_millis(REQUEST_TIMEOUT_MS);
    opened.recv_timeout(limit).unwrap_or_else(|_| {
        let message = format!("the directory {} does not respond", path.display());
        Err(Error::new(STORE_UNREACHABLE, message))
    })
}

/// The directory must exist, so that an archive does not fill the disk below a missing mount.
fn open_directory(path: &std::path::Path) -> Result<Client> {
    if !path.is_dir() {
        let message = format!("the directory {} does not exist", path.display());
        return Err(Error::new(BUCKET_NOT_FOUND, message));
    }
    let files = LocalFileSystem::new_with_prefix(path).map_err(|error| rejected(&error))?;
    Ok(Arc::new(
        files.with_fsync(true).with_automatic_cleanup(true),
    ))
}

fn rejected(error: &object_store::Error) -> Error {
    Error::caused_by(INVALID_CONFIGURATION, "cannot configure the store", error)
}

fn shared(built: object_store::Result<impl ObjectStore>) -> Result<Client> {
    Ok(Arc::new(built.map_err(|error| rejected(&error))?))
}

pub(super) fn retry() -> RetryConfig {
    RetryConfig {
        max_retries: REQUEST_RETRIES_MAX,
        retry_timeout: Duration::from_millis(REQUEST_TIMEOUT_MS),
        ..RetryConfig::default()
    }
}

struct Cloud<'a> {
    options: &'a StoreOptions,
    secrets: &'a Secrets,
    bucket: &'a str,
}

impl Cloud<'_> {
    /// The library panics on a header value with other characters than visible ASCII.
    fn optional(&self, name: &str) -> Result<Option<&str>> {
        let Some(value) = self
            .secrets
            .credentials
            .get(name)
            .filter(|value| !value.is_empty())
        else {
            return Ok(None);
        };
        let is_valid = |text: &&str| name == GOOGLE_KEY || is_visible(text);
        let text = std::str::from_utf8(value).ok().filter(is_valid);
        let invalid =
            || Error::configuration(format!("the credential {name} has invalid characters"));
        text.map(Some).ok_or_else(invalid)
    }

    fn required(&self, name: &str) -> Result<&str> {
        self.optional(name)?.ok_or_else(|| {
            let found: Vec<_> = self.secrets.credentials.keys().collect();
            let found = if found.is_empty() {
                NO_CREDENTIALS.to_owned()
            } else {
                format!("; they have {found:?}.")
            };
            Error::configuration(format!(
                "the credentials lack {name}{found} Give it in the credentials Secret, in \
                 --credentials-dir or in the environment, or use workload identity"
            ))
        })
    }

    fn endpoint(&self) -> Result<Option<&str>> {
        let Some(endpoint) = self.options.endpoint.as_deref() else {
            return Ok(None);
        };
        let url = reqwest::Url::parse(endpoint).ok();
        let is_http = url.is_some_and(|url| matches!(url.scheme(), "http" | "https"));
        if !is_http || !endpoint.contains("://") || endpoint.parse::<http::Uri>().is_err() {
            return Err(Error::configuration(format!(
                "--endpoint is {endpoint:?}, but must be a URL such as https://s3.example.org"
            )));
        }
        Ok(Some(endpoint.trim_end_matches('/')))
    }

    fn http(&self) -> Result<ClientOptions> {
        let is_plain = self
            .endpoint()?
            .is_some_and(|endpoint| endpoint.starts_with("http:"));
        Ok(ClientOptions::new().with_allow_http(is_plain))
    }

    fn connector(&self, endpoint: Option<&str>) -> Result<Connector> {
        let has_ca_dir = self.options.ca_dir.is_some();
        let url = endpoint.and_then(|endpoint| reqwest::Url::parse(endpoint).ok());
        Ok(Connector {
            tls: tls::config(has_ca_dir.then_some(&self.secrets.authorities))?,
            host: url.and_then(|url| url.domain().map(str::to_owned)),
        })
    }

    /// The library adds the bucket only to the host name of AWS itself.
    fn virtual_hosted(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
        let needs =
            |what| Error::configuration(format!("--addressing virtual-hosted needs {what}"));
        let bucket = self.bucket;
        let as_host = reqwest::Url::parse(&format!("https://{bucket}.s3"));
        if as_host.is_err()
            || bucket.split('.').any(str::is_empty)
            || bucket.contains(|c: char| c.is_ascii_uppercase())
        {
            return Err(needs(format!(
                "a lowercase DNS name, but the bucket is {bucket:?}"
            )));
        }
        let builder = builder.with_virtual_hosted_style_request(true);
        let Some(endpoint) = s3_endpoint(&builder) else {
            return Ok(builder);
        };
        let url = reqwest::Url::parse(&endpoint).ok().and_then(|mut url| {
            let host = format!("{bucket}.{}", url.domain()?);
            url.set_host(Some(&host)).ok().map(|()| url)
        });
        let url =
            url.ok_or_else(|| needs(format!("a DNS name, but --endpoint is {endpoint:?}")))?;
        let url = url.as_str().trim_end_matches('/');
        Ok(builder.with_config(AmazonS3ConfigKey::S3Endpoint, url))
    }

    fn s3(&self) -> Result<Client> {
        let mut builder = if self.options.workload_identity {
            AmazonS3Builder::from_env()
        } else {
            let builder = AmazonS3Builder::new()
                .with_access_key_id(self.required(AWS_KEY_ID)?)
                .with_secret_access_key(self.required(AWS_SECRET)?);
            let token = self.optional(AWS_TOKEN)?.into_iter();
            token.fold(builder, AmazonS3Builder::with_token)
        };
        if let Some(endpoint) = self.endpoint()? {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some((name, region)) = &self.secrets.region {
            if !region
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
            {
                let message = format!("{name} is {region:?}, but must be like eu-west-1");
                return Err(Error::configuration(message));
            }
            builder = builder.with_region(region);
        }
        if self.options.checksum == Checksum::Sha256 {
            builder = builder.with_checksum_algorithm(aws::Checksum::SHA256);
        }
        for (key, value) in [
            (
                "aws_server_side_encryption",
                &self.options.server_side_encryption,
            ),
            ("aws_sse_kms_key_id", &self.options.kms_key_id),
        ] {
            if let Some(value) = value {
                builder = builder.with_config(key.parse().map_err(Error::configuration)?, value);
            }
        }
        if self.options.addressing == Addressing::VirtualHosted {
            builder = self.virtual_hosted(builder)?;
        }
        let connector = self.connector(s3_endpoint(&builder).as_deref())?;
        // Not every compatible store has the bulk request, and objects are deleted one by one.
        let builder = builder
            .with_bucket_name(self.bucket)
            .with_http_connector(connector)
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        shared(builder.with_client_options(self.http()?).build())
    }

    fn google(&self) -> Result<Client> {
        let mut builder = if self.options.workload_identity {
            GoogleCloudStorageBuilder::from_env()
        } else {
            GoogleCloudStorageBuilder::new().with_service_account_key(self.required(GOOGLE_KEY)?)
        };
        if let Some(endpoint) = self.endpoint()? {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder
            .with_http_connector(self.connector(self.endpoint()?)?)
            .with_bucket_name(self.bucket)
            // A batch goes to the JSON API, which not every endpoint serves, and hides throttling.
            .with_disable_bulk_delete(true)
            .with_retry(retry());
        shared(builder.with_client_options(self.http()?).build())
    }

    fn azure(&self) -> Result<Client> {
        let mut builder = if self.options.workload_identity {
            MicrosoftAzureBuilder::from_env()
        } else if let Some(token) = self.optional(AZURE_SAS)? {
            MicrosoftAzureBuilder::new().with_config(AzureConfigKey::SasKey, token)
        } else {
            MicrosoftAzureBuilder::new().with_access_key(self.required(AZURE_KEY)?)
        };
        let endpoint = self.endpoint()?;
        let host = endpoint.and_then(|endpoint| endpoint.split_once("://")?.1.split_once(".blob."));
        let account = match (self.optional(AZURE_ACCOUNT)?, host) {
            (None, Some((account, _))) => account,
            _ => self.required(AZURE_ACCOUNT)?,
        };
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint.to_owned());
        }
        let builder = builder
            .with_http_connector(self.connector(endpoint)?)
            .with_account(account)
            .with_container_name(self.bucket)
            .with_retry(retry());
        shared(builder.with_client_options(self.http()?).build())
    }
}

/// With workload identity, the endpoint may come from the environment.
fn s3_endpoint(builder: &AmazonS3Builder) -> Option<String> {
    let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    keys.iter().find_map(|key| builder.get_config_value(key))
}

fn is_visible(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}
