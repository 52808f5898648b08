//! The routes of the ingress's certificates.

use crate::certificates;
use crate::routes::routes;

routes! {
    Get "/v1/ingress/root" ListJobs(Any) Server [blocking] -> PrivateRoot = certificates::root => "Read the certificate of the root that signs private names";
    Put "/v1/ingress/retry/{host}" OperatorWrite Leader certificates::retry => "Repeat the failed order of a host's certificate now";
}
