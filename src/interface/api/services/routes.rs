//! The routes of services.

use crate::routes::routes;
use crate::services;

routes! {
    Get "/v1/services" ReadServices(AnyIn) Server [blocking namespace prefix] -> Vec<ServiceListStub> = services::list => "List the services that have running instances";
    Get "/v1/service/{name}" ReadServices(AnyIn) Server [blocking namespace list health choose] -> Vec<ServiceRegistration> = services::read => "List the instances of a service";
    Delete "/v1/service/{name}/{id}" DeleteServiceRegistration(Any) Server services::delete => "Accepted for compatibility: registrations are removed automatically";
}
