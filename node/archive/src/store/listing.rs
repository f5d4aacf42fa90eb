//! Checks a page of a cloud's listing before the library parses it. The library fails on one key
//! that is not a valid path, and takes any other XML document for an empty bucket.

use object_store::path::Path;
use quick_xml::Reader;
use quick_xml::events::Event;

/// How the root element's name begins. Stores that are compatible with S3 differ in its end.
const ROOTS: [&str; 3] = ["ListBucket", "ListObjects", "EnumerationResults"];

/// Why a page cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error("the listing is not valid XML: {0}")]
    Xml(#[from] quick_xml::Error),
    #[error("the response is not a listing; check --endpoint and --addressing: {0:.200}")]
    Other(String),
    #[error("the listing is truncated without a continuation token; ListObjectsV2 is required")]
    Truncated,
}

/// Whether a request can name `key` exactly. Any other key is not the archive's.
pub(super) fn is_addressable(key: &str) -> bool {
    !key.is_empty() && Path::parse(key).is_ok_and(|path| path.as_ref() == key)
}

/// Returns the page without the entries whose keys are not addressable.
pub(super) fn without_strays(page: &[u8]) -> Result<String, Invalid> {
    let page = String::from_utf8_lossy(page);
    let mut reader = Reader::from_str(&page);
    let offset = |reader: &Reader<&[u8]>| page.len() - reader.get_ref().len();
    let mut kept = String::with_capacity(page.len());
    let mut copied = 0;
    let mut is_listing = false;
    let mut is_truncated = false;
    let mut has_token = false;
    loop {
        let start = offset(&reader);
        let element = match reader.read_event()? {
            Event::Start(element) => element,
            Event::Empty(element) if !is_listing => element,
            Event::Eof => break,
            _ => continue,
        };
        let mut content = || reader.read_text(element.name());
        let mut is_stray = false;
        match element.local_name().as_ref() {
            name if ROOTS.iter().any(|root| name.starts_with(root)) => is_listing = true,
            _ if !is_listing => break,
            "IsTruncated" => is_truncated = content()?.trim_ascii() == "true",
            "NextContinuationToken" => has_token = !content()?.is_empty(),
            "Contents" | "Blob" => is_stray = has_stray_key(&content()?, "")?,
            "CommonPrefixes" | "BlobPrefix" => is_stray = has_stray_key(&content()?, "/")?,
            _ => {}
        }
        if is_stray {
            kept.push_str(&page[copied..start]);
            copied = offset(&reader);
        }
    }
    if !is_listing {
        return Err(Invalid::Other(page.into_owned()));
    }
    if is_truncated && !has_token {
        return Err(Invalid::Truncated);
    }
    Ok(kept + &page[copied..])
}

/// Whether the key in an entry is not addressable without its `suffix`.
fn has_stray_key(entry: &str, suffix: &str) -> Result<bool, Invalid> {
    let mut reader = Reader::from_str(entry);
    loop {
        let field = match reader.read_event()? {
            Event::Start(field) => field,
            Event::Eof => return Ok(false),
            _ => continue,
        };
        let text = reader.read_text(field.name())?;
        if matches!(field.local_name().as_ref(), "Key" | "Prefix" | "Name") {
            let key = quick_xml::escape::unescape(&text).unwrap_or_default();
            return Ok(!is_addressable(key.strip_suffix(suffix).unwrap_or(&key)));
        }
    }
}
