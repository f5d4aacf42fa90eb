//! Names where workload identity takes its credentials from, for error messages. Without the
//! variables that a platform injects, the client library silently uses the host's own identity.

use super::StoreOptions;

/// Words by which the library's error shows that it is about credentials, and not about the bucket.
pub(super) const TOKEN_REQUESTS: [&str; 4] = [
    "token request",
    // The URL of a request to STS contains the pod's token, so the library hides it.
    "S3 error: Error performing POST REDACTED",
    "/v1/credentials",
    "/iam/security-credentials",
];

/// Describes the source of the credentials, or returns `None` if they are static. `is_set` says
/// whether an environment variable exists.
pub(super) fn source(
    options: &StoreOptions,
    is_set: &dyn Fn(&str) -> bool,
) -> Option<&'static str> {
    if !options.workload_identity {
        return None;
    }
    let (scheme, _) = options.url.as_deref()?.split_once("://")?;
    Some(match scheme {
        "s3" if is_set("AWS_ACCESS_KEY_ID") => "the keys in the environment",
        "s3" if is_set("AWS_WEB_IDENTITY_TOKEN_FILE") => "the service account's IAM role",
        "s3" if is_set("AWS_CONTAINER_CREDENTIALS_FULL_URI") => "EKS Pod Identity",
        "s3" => "the host's own role, because the pod was created without an identity",
        "az" if is_set("AZURE_FEDERATED_TOKEN_FILE") => "Microsoft Entra Workload ID",
        "az" => "the host's managed identity, because the pod was created without one of its own",
        "gs" => "Google's application default credentials",
        _ => return None,
    })
}
