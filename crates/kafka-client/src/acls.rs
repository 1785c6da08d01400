//! Lists a cluster's ACLs.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{AclBinding, DescribeAclsRequest};

use crate::{Admin, Error};

impl Admin {
    /// All ACLs, or `None` if Kafka has no authorizer.
    pub async fn acls(&mut self) -> Result<Option<Vec<AclBinding>>, Error> {
        let request = DescribeAclsRequest::default();
        let (link, response) = self.call_any(&request, |_| true).await?;
        if response.error_code == ErrorCode::SECURITY_DISABLED {
            return Ok(None);
        }
        link.address.check(response.error_code, "list its ACLs")?;
        let all = response.resources.into_iter().flat_map(|resource| {
            resource.acls.into_iter().map(move |it| AclBinding {
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                resource_pattern_type: resource.pattern_type,
                principal: it.principal,
                host: it.host,
                operation: it.operation,
                permission_type: it.permission_type,
            })
        });
        Ok(Some(all.collect()))
    }

    /// The number of ACLs, or 0 if Kafka has no authorizer.
    pub async fn acl_count(&mut self) -> Result<usize, Error> {
        Ok(self.acls().await?.map_or(0, |it| it.len()))
    }
}
