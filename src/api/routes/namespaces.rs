//! The routes of namespaces.

use crate::namespaces;

routes! {
    Get "/v1/namespaces" NamespaceList Server [blocking list] -> Vec<Namespace> = namespaces::list => "List namespaces";
    Put "/v1/namespace" NamespaceWrite Leader (Namespace) namespaces::write => "Create or update a namespace";
    Get "/v1/namespace/{name}" NamespaceRead(Namespace) Server [blocking] -> Namespace = namespaces::read => "Read a namespace";
    Put "/v1/namespace/{name}" NamespaceWrite Leader (Namespace) namespaces::write => "Create or update a namespace";
    Delete "/v1/namespace/{name}" NamespaceWrite Leader namespaces::delete => "Delete an empty namespace";
}
