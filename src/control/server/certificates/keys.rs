//! Encrypts the keys of certificates and of their issuers with the keys of variables.

use crate::{Server, ServerError};
use pannier_model::certificate::{Certificate, CertificateIssuer, IssuerId};
use pannier_model::variable::{Items, SealedItems, VariableKey};
use pannier_state::objects::Write;
use pannier_state::{Command, Rejection, State};

const ITEM: &str = "key";

/// What a private key belongs to. It cannot be decrypted as the key of something else.
#[derive(Clone, Copy)]
pub(super) enum KeyOwner<'a> {
    Host(&'a str),
    Issuer(&'a IssuerId),
}

impl KeyOwner<'_> {
    /// No variable has this key, because no namespace has such a name.
    fn purpose(self) -> VariableKey {
        let (namespace, path) = match self {
            Self::Host(host) => ("host certificate", host),
            Self::Issuer(IssuerId::Private) => ("private root", ""),
            Self::Issuer(IssuerId::Acme(directory)) => ("acme account", &**directory),
        };
        VariableKey { namespace: namespace.into(), path: path.into() }
    }
}

impl Server {
    pub(super) async fn seal_private_key(&self, owner: KeyOwner<'_>, key: &str) -> Result<SealedItems, ServerError> {
        self.sealed(&owner.purpose(), &Items::from([(ITEM.to_owned(), key.to_owned())])).await
    }

    /// `None` if the key came with the snapshot of another cluster.
    pub(super) fn open_private_key(&self, state: &State, owner: KeyOwner<'_>, sealed: &SealedItems) -> Option<String> {
        self.unseal_items(state, &owner.purpose(), sealed).ok()?.remove(ITEM)
    }

    /// Encrypts the private keys again that were not encrypted with the newest key.
    pub(crate) async fn reencrypt_certificates(&self) -> Result<(), ServerError> {
        loop {
            let command = self.reencrypted_certificates(&self.store().load()).await?;
            let Some(command) = command else { return Ok(()) };
            match self.propose(command).await {
                Ok(_) | Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The next batch of rows with an old key.
    async fn reencrypted_certificates(&self, state: &State) -> Result<Option<Command>, ServerError> {
        let mut writes = Vec::new();
        for row in state.objects::<CertificateIssuer>() {
            let mut next = CertificateIssuer::clone(row);
            if self.reencrypt_key(state, KeyOwner::Issuer(&row.id), &mut next.key).await? {
                writes.push(Write::put(next).if_index(Some(row.modify_index)).into());
            }
        }
        for row in state.objects::<Certificate>() {
            let (mut next, mut is_changed) = (Certificate::clone(row), false);
            for key in [next.issued.as_mut().map(|issued| &mut issued.key), next.order.as_mut().map(|order| &mut order.key)] {
                let Some(key) = key else { continue };
                is_changed |= self.reencrypt_key(state, KeyOwner::Host(&row.host), key).await?;
            }
            if is_changed {
                writes.push(Write::put(next).if_index(Some(row.modify_index)).into());
            }
            if writes.len() >= super::controller::MAX_WRITES {
                break;
            }
        }
        Ok((!writes.is_empty()).then_some(Command::WriteObjects { writes }))
    }

    /// Returns whether `sealed` was changed.
    async fn reencrypt_key(&self, state: &State, owner: KeyOwner<'_>, sealed: &mut SealedItems) -> Result<bool, ServerError> {
        let is_old = state.root_keys().next_back().is_some_and(|newest| newest.id != sealed.key);
        let Some(key) = self.open_private_key(state, owner, sealed).filter(|_| is_old) else { return Ok(false) };
        *sealed = self.seal_private_key(owner, &key).await?;
        Ok(true)
    }
}
