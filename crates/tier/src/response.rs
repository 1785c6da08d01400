//! Tells an S3 server's successful responses from the pages that a gateway sends in their place. Pure.
//!
//! The library takes any markup for a listing without objects, and any response with an `ETag` for a stored upload.

use http::Method;
use reqwest::Url;

/// A request whose success only the body of its response shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    List,
    Put,
}

impl Operation {
    pub(crate) fn of(method: &Method, url: &Url) -> Option<Self> {
        match *method {
            Method::PUT => Some(Self::Put),
            Method::GET if url.query_pairs().any(|(name, _)| name == "list-type") => {
                Some(Self::List)
            }
            _ => None,
        }
    }

    /// Checks the body of a response with a status of 2xx.
    pub(crate) fn check(self, body: &[u8]) -> Result<(), &'static str> {
        let body = String::from_utf8_lossy(body);
        // Servers differ in the rest of these names.
        let has_root = |prefixes: &[&str]| {
            root(&body).is_some_and(|name| prefixes.iter().any(|it| name.starts_with(it)))
        };
        match self {
            Self::List if !has_root(&["ListBucket", "ListObjects"]) => {
                Err("its response to a listing is no S3 listing")
            }
            Self::List
                if body.contains("IsTruncated>true<")
                    && !body.contains("NextContinuationToken>") =>
            {
                Err("its listing is incomplete, and has no continuation token")
            }
            Self::Put if !body.trim().is_empty() && !has_root(&["Put"]) => {
                Err("its response to an upload is no S3 response")
            }
            Self::List | Self::Put => Ok(()),
        }
    }
}

/// The name of a document's first element, without its namespace prefix.
fn root(document: &str) -> Option<&str> {
    let mut tags = document.split('<').skip(1);
    let tag = tags.find(|tag| !tag.starts_with(['?', '!']))?;
    let name = tag.split(['>', '/', ' ', '\t', '\r', '\n']).next()?;
    name.rsplit(':').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_listing_is_a_listing() {
        for listing in [
            "<ListBucketResult/>",
            "<?xml version=\"1.0\"?>\n<s3:ListBucketResult xmlns:s3=\"x\"></s3:ListBucketResult>",
            "<ListObjectsV2Output><IsTruncated>false</IsTruncated></ListObjectsV2Output>",
            "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken></ListBucketResult>",
        ] {
            assert_eq!(Operation::List.check(listing.as_bytes()), Ok(()));
        }
        for page in [
            "",
            "{}",
            "<!DOCTYPE html><html><body>Back soon</body></html>",
            "<Error><Code>InternalError</Code></Error>",
            "<ListAllMyBucketsResult/>",
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        ] {
            assert!(Operation::List.check(page.as_bytes()).is_err(), "{page}");
        }
    }

    #[test]
    fn a_page_does_not_confirm_an_upload() {
        for body in ["", "\n", "<PutObjectResult/>"] {
            assert_eq!(Operation::Put.check(body.as_bytes()), Ok(()));
        }
        for page in ["Back soon", "<html/>", "<Error/>"] {
            assert!(Operation::Put.check(page.as_bytes()).is_err(), "{page}");
        }
    }
}
