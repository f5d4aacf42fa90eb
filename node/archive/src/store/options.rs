//! The flags that name a store, and the files that they point to.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files::{self, Files};
use crate::format::Keys;

pub(super) const AWS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub(super) const AWS_SECRET: &str = "AWS_SECRET_ACCESS_KEY";
pub(super) const AWS_TOKEN: &str = "AWS_SESSION_TOKEN";
/// The variables with the S3 region, by precedence.
const AWS_REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
pub(super) const GOOGLE_KEY: &str = "service-account.json";
pub(super) const AZURE_ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT";
pub(super) const AZURE_KEY: &str = "AZURE_STORAGE_KEY";
pub(super) const AZURE_SAS: &str = "AZURE_STORAGE_SAS_TOKEN";
/// The variable with the path of [`GOOGLE_KEY`].
const GOOGLE_KEY_PATH: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// The flags of an object store.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Store")]
#[allow(clippy::doc_markdown, reason = "the comments are help texts")]
pub struct StoreOptions {
    /// Where the archives are: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a
    /// directory. Each cluster has a directory below it, named by its ID.
    #[arg(long)]
    pub url: Option<String>,

    /// The mount point of a volume that is the store. --url is then file:///PREFIX, a directory
    /// on that volume which need not exist yet.
    #[arg(long, value_name = "DIR")]
    pub volume_dir: Option<PathBuf>,

    /// The store's address, if it is not the cloud's own.
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,

    /// The S3 bucket's region. Default: AWS_REGION, AWS_DEFAULT_REGION, or else us-east-1.
    #[arg(long)]
    pub region: Option<String>,

    /// Where S3 requests name the bucket. Either way, --endpoint does not contain it.
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub addressing: Addressing,

    /// The checksum header of S3 uploads. Buckets with Object Lock need sha256.
    #[arg(long, value_enum, ignore_case = true, default_value_t)]
    pub checksum: Checksum,

    /// The encryption header of S3 uploads, for policies that demand one.
    #[arg(long, value_name = "ALGORITHM", value_parser = ["AES256", "aws:kms", "aws:kms:dsse"])]
    pub server_side_encryption: Option<String>,

    /// The ID or ARN of the KMS key for that encryption.
    #[arg(long, value_name = "KEY", requires = "server_side_encryption")]
    pub kms_key_id: Option<String>,

    /// Directory with credentials as files. S3: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
    /// optionally AWS_SESSION_TOKEN. GCS: service-account.json. Azure: AZURE_STORAGE_ACCOUNT, and
    /// AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN. Default: the environment variables of those
    /// names, and GOOGLE_APPLICATION_CREDENTIALS.
    #[arg(long, value_name = "DIR", conflicts_with = "workload_identity")]
    pub credentials_dir: Option<PathBuf>,

    /// Get credentials from the platform, such as IRSA or the instance metadata service.
    #[arg(long)]
    pub workload_identity: bool,

    /// Directory of PEM files with CAs to trust for the store, besides the public ones, or with the
    /// store's own certificate.
    #[arg(long, value_name = "DIR")]
    pub ca_dir: Option<PathBuf>,

    /// Directory of encryption keys, one of at least 32 bytes per file. With several, the file
    /// named current holds the name of the key for new objects.
    #[arg(long, value_name = "DIR")]
    pub encryption_dir: Option<PathBuf>,
}

/// Where S3 requests name the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Addressing {
    /// HOST/BUCKET/KEY.
    #[default]
    Path,
    /// BUCKET.HOST/KEY.
    VirtualHosted,
}

/// The checksum header of S3 uploads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Checksum {
    /// None, since some compatible stores reject it.
    #[default]
    None,
    /// SHA-256.
    Sha256,
}

/// What the environment and the files hold. The files may change while an archiver runs.
#[derive(PartialEq, Eq)]
pub(super) struct Secrets {
    pub credentials: Files,
    pub authorities: Files,
    pub keys: Keys,
    /// The S3 region, and the flag or variable that names it.
    pub region: Option<(&'static str, String)>,
}

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

impl StoreOptions {
    pub(super) fn secrets(&self, environment: Environment<'_>) -> Result<Secrets> {
        let read = |flag, dir: &Option<PathBuf>| {
            let files = dir.as_deref().map(|dir| files::read_dir(flag, dir));
            files.transpose()
        };
        let credentials = match read("--credentials-dir", &self.credentials_dir)? {
            Some(files) => files,
            None => self.credentials_in(environment)?,
        };
        let keys = (self.encryption_dir.as_deref())
            .map(|dir| Keys::from_files(files::read_dir_verbatim("--encryption-dir", dir)?));
        Ok(Secrets {
            credentials,
            authorities: read("--ca-dir", &self.ca_dir)?.unwrap_or_default(),
            keys: keys.transpose()?.unwrap_or_default(),
            region: self.region_in(environment),
        })
    }

    fn region_in(&self, environment: Environment<'_>) -> Option<(&'static str, String)> {
        let variable = |name| Some((name, environment(name).filter(|value| !value.is_empty())?));
        let given = self.region.clone().map(|region| ("--region", region));
        given.or_else(|| AWS_REGIONS.into_iter().find_map(variable))
    }

    fn credentials_in(&self, environment: Environment<'_>) -> Result<Files> {
        let names = [
            AWS_KEY_ID,
            AWS_SECRET,
            AWS_TOKEN,
            AZURE_ACCOUNT,
            AZURE_KEY,
            AZURE_SAS,
        ];
        let variable = |name: &str| Some((name.to_owned(), environment(name)?.into_bytes()));
        let mut credentials: Files = names.into_iter().filter_map(variable).collect();
        let is_google = self.url.as_ref().is_some_and(|url| url.starts_with("gs:"));
        if let Some(path) = environment(GOOGLE_KEY_PATH).filter(|_| is_google) {
            let key = files::read(Path::new(&path)).map_err(|error| {
                Error::configuration(format!("{GOOGLE_KEY_PATH}: cannot read {path}: {error}"))
            })?;
            credentials.insert(GOOGLE_KEY.to_owned(), files::value(&key));
        }
        Ok(credentials)
    }
}
