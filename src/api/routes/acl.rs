//! The routes of tokens and policies.

use crate::acl;

routes! {
    Put "/v1/acl/bootstrap" Public Server acl::bootstrap => "Rejected: the operator's token is created with the cluster";
    Get "/v1/acl/policies" PolicyRead Server -> Vec<AclPolicy> = acl::policies => "List the policies that tokens can have";
    Get "/v1/acl/policy/{name}" PolicyRead Server -> AclPolicy = acl::policy => "Read a policy with its rules";
    Put "/v1/acl/policy/{name}" AclManage Server acl::change_policy => "Rejected: policies are built in";
    Delete "/v1/acl/policy/{name}" AclManage Server acl::change_policy => "Rejected: policies are built in";
    Get "/v1/acl/tokens" AclManage Server -> Vec<AclToken> = acl::tokens => "List the tokens for the API";
    Put "/v1/acl/token" IssueCredentials Leader (AclToken) -> AclToken = acl::create_token => "Create a token for the API";
    Get "/v1/acl/token/self" Public Server -> AclToken = acl::own_token => "Read the permissions of the request's token";
    Get "/v1/acl/token/{id}" AclManage Server -> AclToken = acl::token => "Read a token without its secret";
    Put "/v1/acl/token/{id}" IssueCredentials Leader acl::change_token => "Rejected: tokens cannot be changed";
    Delete "/v1/acl/token/{id}" AclManage Leader acl::revoke_token => "Revoke a token for the API";
}
