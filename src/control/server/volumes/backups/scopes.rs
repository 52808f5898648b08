//! Decides in which repository a volume is saved, and which node may open a repository.
//!
//! A node writes its own label, so only an assignment gives it the secrets of a site.

use std::sync::Arc;

use crate::ServerError;
use pannier_model::backup_policy::{BackupPolicy, BackupSecrets};
use pannier_model::backup_repository::PasswordScope;
use pannier_model::site::{self, Site};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, Text, Volume};
use pannier_state::State;

/// It takes the place of a label that cannot be a part of a path.
const UNNAMED_SITE: &str = "_";

/// The password with which the volume's node saves it. A site's box never gets the shared one, even for a volume without a site.
pub(super) fn of_volume(state: &State, volume: &Volume) -> PasswordScope {
    // Sites have rows only once all servers can derive passwords.
    let has_sites = state.objects::<Site>().next().is_some();
    let node_site = if has_sites { site_of(state, volume.node) } else { None };
    let Some(name) = volume.site.as_deref().or(node_site) else { return PasswordScope::Shared };
    if is_assigned(state, volume.node, name) {
        return PasswordScope::Site(name.into());
    }
    PasswordScope::Volume { site: site::parse_name(name).unwrap_or_else(|_| UNNAMED_SITE.into()), id: volume.id }
}

/// Volumes of one name must not share a repository, so all but the oldest of a scope have their id in its name.
pub(super) fn new_repository(state: &State, volume: &Volume, scope: &PasswordScope) -> Text {
    let plain = scope.repository(&volume.namespace, &volume.name);
    if matches!(scope, PasswordScope::Volume { .. }) {
        return plain;
    }
    let is_rival = |other: &&Arc<Volume>| {
        let is_of_other_site = other.site.as_ref().zip(scope.site()).is_some_and(|(its, own)| its != own);
        other.id != volume.id && (!other.is_deleted() || (scope.site().is_some() && has_made_room(other, volume))) && !is_of_other_site
    };
    let is_taken = state.volumes_named(&volume.namespace, &volume.name).filter(is_rival).any(|other| {
        let row = state.object::<Backups>(&BackupSubject::Volume(other.id));
        match row.and_then(|row| known_repository(row, scope)) {
            Some(repository) => *repository == plain,
            None if other.is_deleted() => false,
            None => (other.create_index, other.id) < (volume.create_index, volume.id) && of_volume(state, other) == *scope,
        }
    });
    if is_taken { format!("{plain}@{}", volume.id.short()).into() } else { plain }
}

/// Whether `other` was deleted in the lifetime of `volume`, as the volume of a new box is. So `volume` does not continue its backups.
fn has_made_room(other: &Volume, volume: &Volume) -> bool {
    other.deleted_at.is_some_and(|at| at >= volume.create_time) && (&other.namespace, &other.name) == (&volume.namespace, &volume.name)
}

/// The row with its next repository, if a deleted volume decides the name of that. The next backup may come after that volume is purged.
pub(super) fn switched_early(state: &State, row: &Backups, volume: &Volume) -> Option<Backups> {
    let has_rival = state.volumes_of_site(volume.site.as_deref()?).any(|other| other.id != volume.id && has_made_room(other, volume));
    if !has_rival || volume.is_deleted() || !matches!(of_volume(state, volume), PasswordScope::Site(_)) {
        return None;
    }
    Some(switched(state, row)).filter(|next| next.repository != row.repository)
}

/// The row with the repository for its next backup.
pub(super) fn switched(state: &State, row: &Backups) -> Backups {
    let mut next = row.clone();
    if let Some(volume) = super::decision::volume_of(state, row) {
        let scope = of_volume(state, volume);
        next.switch_to(known_repository(row, &scope).cloned().unwrap_or_else(|| new_repository(state, volume, &scope)));
    }
    next
}

fn known_repository<'a>(row: &'a Backups, scope: &PasswordScope) -> Option<&'a Text> {
    row.repositories().find(|repository| PasswordScope::of_repository(repository) == *scope)
}

/// Whether the node belongs to no site, or is assigned to that of the repository.
pub(super) fn is_trusted_with(state: &State, node: NodeId, scope: &PasswordScope) -> bool {
    site_of(state, node).is_none() || scope.site().is_some_and(|site| is_assigned(state, node, site))
}

/// Says why the node must not get the password.
pub(super) fn check_reader(state: &State, node: NodeId, scope: &PasswordScope) -> Result<(), ServerError> {
    let name = state.node(node).map_or_else(|| node.short(), |node| node.name.to_string());
    match scope {
        _ if state.is_retired(node) && !due_for_final_backup(state, node).any(|volume| of_volume(state, volume) == *scope) => {
            Err(ServerError::Invalid(vec![format!("{name} is retired, so it has no access to backups")]))
        }
        PasswordScope::Site(site) if !is_trusted_with(state, node, scope) => Err(ServerError::Invalid(vec![format!(
            "{name} is not assigned to the site {site}, so it cannot open these backups. Choose another node, or run `pannier node site \
             -set {site} {}`",
            node.short()
        )])),
        _ => Ok(()),
    }
}

/// The variable with the site's bucket key, if `reader` may have it. `None` stands for the leader.
pub(super) fn key_variable(state: &State, policy: &BackupPolicy, scope: &PasswordScope, reader: Option<NodeId>) -> Option<Text> {
    let site = scope.site().filter(|site| reader.is_none_or(|node| is_assigned(state, node, site)))?;
    Some(policy.site_variable(site))
}

/// The secrets for a repository. A site's key replaces all shared credentials, and its password is ignored.
pub(super) fn narrowed(shared: BackupSecrets, scope: &PasswordScope, site_key: Option<BackupSecrets>) -> BackupSecrets {
    let password = scope.password(&shared.password);
    BackupSecrets { password, ..site_key.unwrap_or(shared) }
}

/// Whether the node is a site's box, and the variable has secrets of backups. Its tasks need a policy to read such a variable.
pub(crate) fn is_hidden_from(state: &State, node: NodeId, namespace: &str, path: &str) -> bool {
    let has_secrets = |policy: &BackupPolicy| {
        path.strip_prefix(&*policy.variable).is_some_and(|rest| matches!(rest, "" | "/generated") || rest.starts_with("/sites/"))
    };
    let is_in_namespace = |row: &Backups| super::decision::volume_of(state, row).is_some_and(|volume| *volume.namespace == *namespace);
    site_of(state, node).is_some()
        && state.objects::<Backups>().any(|row| row.policy.as_deref().is_some_and(has_secrets) && is_in_namespace(row))
}

fn site_of(state: &State, node: NodeId) -> Option<&str> {
    state.security().sites.nodes.get(&node).map(|site| &**site).or_else(|| state.node(node)?.site())
}

fn is_assigned(state: &State, node: NodeId, site: &str) -> bool {
    if !state.is_retired(node) {
        return state.security().sites.nodes.get(&node).is_some_and(|assigned| **assigned == *site);
    }
    // The retirement has ended the assignment. For its final backups, a box keeps the password that it has used so far.
    let mut rows = due_for_final_backup(state, node).filter_map(|volume| state.object::<Backups>(&BackupSubject::Volume(volume.id)));
    rows.any(|row| PasswordScope::of_repository(&row.repository) == PasswordScope::Site(site.into()))
}

fn due_for_final_backup(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
    state.volumes_of_node(node).filter(|volume| state.is_final_backup_due(volume))
}

#[cfg(test)]
mod tests {
    use super::super::decision::{backup_run, new_row};
    use super::*;
    use pannier_model::backup_policy::BackupTarget;
    use pannier_model::fleet::SITE_KEY;
    use pannier_model::security::SecurityChange;
    use pannier_model::volume_backup::{BackupOutcome, SavedBackup};
    use pannier_model::{VolumeId, fixtures};
    use pannier_state::Command;
    use pannier_state::objects::Write;
    use pannier_util::clock::Timestamp;

    const NOW: Timestamp = Timestamp(1);
    const ASSIGNED: NodeId = NodeId(1);
    const LABELLED: NodeId = NodeId(2);
    const OFFICE: NodeId = NodeId(3);
    const MISLABELLED: NodeId = NodeId(4);

    fn fleet() -> State {
        let mut state = State::default();
        for (id, label) in [(ASSIGNED, "north"), (LABELLED, "north"), (OFFICE, ""), (MISLABELLED, "../volumes")] {
            let mut node = fixtures::node(id.0);
            node.meta.insert(SITE_KEY.into(), label.into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: NOW });
        }
        state.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(ASSIGNED, Some("north".into())) });
        state.must(Write::put(Site::new("north".into(), NOW)).into());
        state
    }

    fn volume(node: NodeId) -> Volume {
        Volume::new(VolumeId(7), "default".into(), "db".into(), node, NOW)
    }

    fn policy() -> BackupPolicy {
        BackupPolicy::new(BackupTarget::of("s3://bucket"))
    }

    #[test]
    fn only_an_assigned_box_gets_the_secrets_of_its_site() {
        let mut state = fleet();
        let north = PasswordScope::Site("north".into());
        let own = |site: &str| PasswordScope::Volume { site: site.into(), id: VolumeId(7) };
        let scopes = [ASSIGNED, LABELLED, OFFICE, MISLABELLED].map(|node| of_volume(&state, &volume(node)));
        assert_eq!(scopes, [north.clone(), own("north"), PasswordScope::Shared, own("_")]);
        assert_eq!([ASSIGNED, LABELLED, OFFICE].map(|node| check_reader(&state, node, &north).is_ok()), [true, false, true]);
        assert!(check_reader(&state, ASSIGNED, &PasswordScope::Site("south".into())).is_err());
        assert_eq!(key_variable(&state, &policy(), &north, Some(ASSIGNED)).as_deref(), Some("backup/sites/north"));
        assert_eq!(key_variable(&state, &policy(), &own("north"), Some(LABELLED)), None);

        let mut site = Site::clone(state.site("north").unwrap());
        site.retire(LABELLED, NOW);
        state.must(Write::put(site).into());
        assert!(check_reader(&state, LABELLED, &own("north")).is_err());
    }

    #[test]
    fn the_box_of_a_closed_site_has_its_password_only_for_the_final_backup() {
        let mut state = fleet();
        let north = PasswordScope::Site("north".into());
        let status = pannier_model::volume::VolumeStatus::Ready { path: "/v".into(), size: 0 };
        let sales = Volume { site: Some("north".into()), status, ..volume(ASSIGNED) };
        let mut row = new_row(&state, &sales, NOW);
        row.schedule(Arc::new(policy()), NOW);
        state.must(Write::put(sales.clone()).into());
        state.must(Write::put(row.clone()).into());
        let retire = |state: &mut State, node| {
            let mut site = Site::clone(state.site("north").unwrap());
            site.retire(node, NOW);
            state.must(Write::put(site).into());
        };
        retire(&mut state, ASSIGNED);
        assert!(check_reader(&state, ASSIGNED, &north).is_err(), "the site is still open");

        retire(&mut state, LABELLED);
        assert_eq!(of_volume(&state, &sales), north);
        assert!(check_reader(&state, ASSIGNED, &north).is_ok());
        assert!(check_reader(&state, ASSIGNED, &PasswordScope::Shared).is_err());
        assert!(check_reader(&state, LABELLED, &north).is_err());

        row.run = backup_run(&row, Some(ASSIGNED), false, false, NOW);
        let saved = SavedBackup { id: "0a".into(), time: NOW, files: 1, bytes: 1, added_bytes: 1 };
        row.record(BackupOutcome { snapshot: Some(saved), ..BackupOutcome::default() }, NOW);
        state.must(Write::put(row).into());
        assert!(check_reader(&state, ASSIGNED, &north).is_err());
    }

    #[test]
    fn the_variables_of_backups_are_hidden_from_a_box() {
        let mut state = fleet();
        let mut row = new_row(&state, &volume(OFFICE), NOW);
        row.schedule(Arc::new(policy()), NOW);
        state.must(Write::put(volume(OFFICE)).into());
        state.must(Write::put(row).into());
        let paths = ["backup", "backup/generated", "backup/sites/north", "backups"];
        assert_eq!(paths.map(|path| is_hidden_from(&state, ASSIGNED, "default", path)), [true, true, true, false]);
        assert!(!is_hidden_from(&state, OFFICE, "default", "backup"));
    }

    #[test]
    fn a_volume_keeps_out_of_the_repository_of_one_that_made_room_for_it() {
        let mut state = fleet();
        let moved = Volume { site: Some("north".into()), ..volume(ASSIGNED) };
        let displaced = Volume { id: VolumeId(8), deleted_at: Some(NOW), ..moved.clone() };
        let row = new_row(&state, &volume(OFFICE), NOW);
        let its_row = new_row(&state, &displaced, NOW);
        state.must(Write::put(displaced).into());
        state.must(Write::put(its_row).into());
        state.must(Write::put(moved.clone()).into());
        let next = switched_early(&state, &row, &moved).unwrap();
        assert!(next.repository.starts_with("sites/north/default/db@"));
        state.must(Write::<Volume>::delete(VolumeId(8)).into());
        assert_eq!(switched(&state, &next), next);
    }

    #[test]
    fn a_key_of_a_site_replaces_all_shared_credentials() {
        let north = PasswordScope::Site("north".into());
        let shared = BackupSecrets { password: "secret".into(), session_token: "shared".into(), ..BackupSecrets::default() };
        let key = BackupSecrets { access_key_id: "own".into(), ..BackupSecrets::default() };
        assert_eq!(narrowed(shared, &north, Some(key.clone())), BackupSecrets { password: north.password("secret"), ..key });
    }

    #[test]
    fn an_empty_backup_does_not_become_the_newest_after_a_switch() {
        let mut state = fleet();
        let mut row = new_row(&state, &volume(OFFICE), NOW);
        state.must(Write::put(volume(ASSIGNED)).into());
        let backup = |id: &str, bytes| SavedBackup { id: id.into(), time: NOW, files: 1, bytes, added_bytes: 0 };
        row.schedule(Arc::new(policy()), NOW);
        row.set_snapshots(vec![backup("0a", 1)]);
        for (bytes, force, newest) in
            [(0, false, "volumes/default/db"), (0, true, "sites/north/default/db"), (1, false, "sites/north/default/db")]
        {
            let mut next = switched(&state, &row);
            next.run = backup_run(&next, Some(ASSIGNED), false, force, NOW);
            let saved = backup("0b", bytes);
            next.record(BackupOutcome { snapshot: Some(saved.clone()), snapshots: Some(vec![saved]), ..BackupOutcome::default() }, NOW);
            assert_eq!(&**next.repository_of(""), newest);
            assert_eq!(next.failure.is_some(), newest.starts_with("volumes"));
            assert_eq!(&**next.repository_of("0a"), "volumes/default/db");
            assert_eq!(switched(&state, &next), next);
        }
    }
}
