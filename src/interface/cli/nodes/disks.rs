//! The part of `node status` that shows what the disks hold.

use std::time::Duration;

use crate::style::{Style, printable};
use crate::table::{Table, section};
use pannier_client::Client;
use pannier_util::byte_size::human_size;
use pannier_wire::types::stats::NodeDisk;

/// The node visits all its files for the first answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The rest of the node's status is useful without them, so a failure is only a line.
pub async fn sections(client: &Client, node_id: &str, style: Style) -> String {
    match tokio::time::timeout(TIMEOUT, client.node_disks(node_id)).await {
        Ok(Ok(disks)) => disks.iter().map(|disk| render(disk, style)).collect(),
        // A node of an earlier release does not have the route.
        Ok(Err(error)) if error.is_not_found() => String::new(),
        Ok(Err(error)) => section(style, "Disk", &printable(&format!("The node has not said what its disk holds: {error}"))),
        Err(_) => section(style, "Disk", "The node has not answered yet. It may still be measuring its files: run this command again."),
    }
}

fn render(disk: &NodeDisk, style: Style) -> String {
    let mut table = Table::new(["Content", "Size", "Deleted for Space"]);
    for content in &disk.contents {
        table.row([(&content.kind).into(), human_size(content.bytes).into(), content.deleted_for_room.into()]);
    }
    section(style, &printable(&format!("Disk at {}", disk.mountpoint)), &format!("{}\n{}", disk.free_space(), table.render(style)))
}
