//! The routes of pushed images, and those by which nodes exchange the parts of images.

use crate::images::{push, read, transfers};
use crate::node_requests::images;
use crate::routes::routes;

routes! {
    Get "/v1/images" ImageList(AnyIn) Server [blocking namespace] -> Vec<PushedImage> = read::list => "List the pushed images";
    Put "/v1/images/target" ImagePush(AnyIn) Leader [namespace] (ImagePushRequest) -> ImageCopy = push::target => "Check an image, and select the node that receives it";
    Put "/v1/client/images/missing/{namespace}" ImagePush(PartOfNamespace) Node [node_id] (Vec<String>) -> Vec<String> = images::missing => "Find the parts of an image that a node lacks, by the digests of their uncompressed content";
    Put "/v1/client/images/upload/{namespace}" ImagePush(PartOfNamespace) Node [node_id upload offset digest] (Binary) images::upload => "Send a piece of a part of an image, in gzip. The last piece has the digest";
    Put "/v1/images" ImagePush(AnyIn) Leader [namespace] (ImagePushRequest) push::record => "Give names to an image that a node has received";
    Delete "/v1/image/{*name}" ImagePush(AnyIn) Leader [namespace] push::delete => "Remove a name. An image without names is removed when no job version names it";
    Put "/v1/client/images/hold" ImageCopy Node [node_id] (Vec<String>) -> Vec<ImageCopy> = images::hold => "Tell a node which pushed images it holds, for the leader";
    Put "/v1/client/images/digest" ImageCopy Node [node_id] (ImageDigestRequest) -> ImageDigest = images::digest => "Ask a node's registry for the digest of a tag, for the leader";
    Get "/v1/images/sources/{repository}" ImageCopy(Image) Server [node_id stale] -> Vec<String> = read::sources => "List nodes that may have the parts of an image, for another node";
    Get "/v1/images/neighbours/{repository}" ImageCopy(Image) Server [node_id stale] -> Vec<String> = read::neighbours => "List the nodes of a site with which a node shares the parts of an image";
    Get "/v1/images/namespace/{namespace}" ImageCopy(PartOfNamespace) Server [stale] -> ImageNamespace = read::namespace => "Tell when a namespace was created, for a node that has images of it";
    Get "/v1/client/images/contact/{repository}" ImageCopy(Image) Node [node_id member] -> ImageContact = images::contact => "Let another node of the site read the parts of an image directly";
    Get "/v1/client/images/blob/{repository}" ImageCopy(Image) Node [node_id digest] -> Binary = images::blob => "Read a whole part of an image, for a backup";
    Get "/v1/client/images/piece/{repository}" ImageCopy(Image) Node [node_id transfer] -> Binary = transfers::piece => "Read a piece of a part of an image or of its delta, for another node";
    Get "/v1/images/delta/{repository}" ImageCopy(Image) Server [namespace layers transfer stale] -> Binary = transfers::delta => "Read a piece of the delta between two layers of a registry, for a node";
}
