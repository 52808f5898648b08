//! The routes of Compose projects. The rights that a release needs depend on what it changes, so `permissions` checks them.

use super::{read, write};
use crate::routes::routes;

routes! {
    Get "/v1/projects" ReadJob(AnyIn) Server [blocking namespace] -> Vec<ProjectStatus> = read::list => "List Compose projects";
    Get "/v1/project/{name}" ReadJob(Job) Server [blocking namespace] -> ProjectStatus = read::status => "Read a project, with the progress of its services";
    Get "/v1/project/{name}/defaults" ReadJob(Project) Leader [namespace] -> ProjectDefaults = read::defaults => "Read the defaults that a project has, or would get as a new one";
    Get "/v1/project/{name}/releases" ReadJob(Job) Server [blocking namespace] -> Vec<ProjectRelease> = read::releases => "List a project's releases, newest first";
    Put "/v1/project/{name}/releases" ReadJob(Project) Leader [namespace wait dry_run no_rollback switch_volumes new_project commit profile] (Either<ReleaseRequest, Binary>) -> AlsoWith<ReleaseResponse, 202> = write::submit => "Deploy, scale or roll back a project, with the rights for the jobs and variables that change. The body may also be a Compose file. With `wait`, the status is 202 if the release waits for its sites. While a migration runs, the release waits for its turn within `wait`; after that time, or without it, the status is 423";
    Get "/v1/project/{name}/release/{id}" ReadJob(Job) Server [blocking namespace] -> ProjectRelease = read::release => "Read a release by its number, with the texts of its files";
    Put "/v1/project/{name}/release/{id}/cancel" RegisterJob(Job) Leader [namespace] -> ProjectRelease = write::cancel => "Let a release in progress fail";
}
