//! The routes about the ingress.

use crate::ingress;
use crate::routes::routes;

routes! {
    Get "/v1/ingress/routes" ReadJob(AnyIn) Leader [namespace job] -> Vec<IngressRoute> = ingress::list => "List the addresses that the ingress serves";
}
