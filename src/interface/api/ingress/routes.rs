//! The routes about the ingress.

use crate::ingress::{self, addresses, maintenance};
use crate::routes::routes;

routes! {
    Get "/v1/ingress/routes" ReadJob(AnyIn) Leader [namespace job] -> Vec<IngressRoute> = ingress::list => "List the addresses that the ingress serves";
    Put "/v1/ingress/maintenance/{name}" RegisterJob(AnyIn) Leader [namespace] (Optional<HostMaintenanceRequest>) maintenance::begin => "Answer the requests for a host with a notice";
    Delete "/v1/ingress/maintenance/{name}" RegisterJob(AnyIn) Leader [namespace] maintenance::end => "End the maintenance of a host";
    Get "/v1/ingress/addresses" OperatorRead Server [blocking] -> IngressAddresses = addresses::list => "List the floating addresses, and the DNS records that the cluster keeps";
    Put "/v1/ingress/addresses/resume" OperatorWrite Leader -> IngressAddresses = addresses::resume => "Take over the addresses, zones and backups of a state that was restored from another cluster";
    Put "/v1/ingress/address/{name}" OperatorWrite Leader (FloatingAddressRequest) -> IngressAddresses = addresses::add => "Add a floating address";
    Delete "/v1/ingress/address/{name}" OperatorWrite Leader addresses::remove => "Remove a floating address";
    Put "/v1/ingress/zone/{name}" OperatorWrite Leader (DnsZoneRequest) -> IngressAddresses = addresses::put_zone => "Let the cluster keep the records of its hosts in a DNS zone";
    Delete "/v1/ingress/zone/{name}" OperatorWrite Leader addresses::remove_zone => "Stop keeping the records of a DNS zone";
}
