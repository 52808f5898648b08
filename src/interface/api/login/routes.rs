//! The routes of auth methods, binding rules and logins.

use crate::login::{self, auth_methods, binding_rules};
use crate::routes::routes;

routes! {
    Get "/v1/acl/auth-methods" Public Server [blocking] -> Vec<AclAuthMethodListStub> = auth_methods::list => "List the ways to log in";
    Put "/v1/acl/auth-method" IssueCredentials Leader (AclAuthMethod) -> AclAuthMethod = auth_methods::write => "Create or update an auth method";
    Get "/v1/acl/auth-method/{name}" AclManage Server [blocking] -> AclAuthMethod = auth_methods::read => "Read an auth method without its secrets";
    Put "/v1/acl/auth-method/{name}" IssueCredentials Leader (AclAuthMethod) -> AclAuthMethod = auth_methods::write => "Create or update an auth method";
    Delete "/v1/acl/auth-method/{name}" IssueCredentials Leader auth_methods::delete => "Delete an auth method with its binding rules";
    Get "/v1/acl/binding-rules" AclManage Server [blocking] -> Vec<AclBindingRule> = binding_rules::list => "List binding rules";
    Put "/v1/acl/binding-rule" IssueCredentials Leader (AclBindingRule) -> AclBindingRule = binding_rules::write => "Create a binding rule";
    Get "/v1/acl/binding-rule/{id}" AclManage Server [blocking] -> AclBindingRule = binding_rules::read => "Read a binding rule";
    Put "/v1/acl/binding-rule/{id}" IssueCredentials Leader (AclBindingRule) -> AclBindingRule = binding_rules::write => "Update a binding rule";
    Delete "/v1/acl/binding-rule/{id}" IssueCredentials Leader binding_rules::delete => "Delete a binding rule";
    Put "/v1/acl/login" Public Leader (AclLoginRequest) -> AclToken = login::with_token => "Exchange a JSON Web Token for a token of the API";
    Put "/v1/acl/oidc/auth-url" Public Server (OidcLoginRequest) -> OidcAuthUrl = login::auth_url => "Begin a login at an OIDC provider";
    Put "/v1/acl/oidc/complete-auth" Public Leader (OidcLoginRequest) -> AclToken = login::complete => "Exchange the provider's code for a token of the API";
}
