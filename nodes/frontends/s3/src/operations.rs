//! Dispatches requests that have passed authentication and the guard.

use crate::head::Domains;
use s3s::S3;
use s3s::service::{S3Service, S3ServiceBuilder};

pub(crate) fn service(domains: Domains) -> S3Service {
    let mut service = S3ServiceBuilder::new(Operations);
    service.set_host(domains);
    service.set_route(crate::object::Route);
    service.build()
}

struct Operations;

#[async_trait::async_trait]
impl S3 for Operations {}
