//! Derives the names that each network resolves from the records, and stores both.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::{Aliases, DIRECTORY, RECORDS, file, name_files};
use crate::error::{Attempt as _, NetworkError};
use crate::lease::write_atomically;
use crate::remote_groups;
use crate::visible_names::{Directory, OwnView};

impl Aliases {
    /// The names of its job, as this network resolves them.
    pub fn names_of_job(&self, job: &str, network: &str) -> Vec<(String, Ipv4Addr)> {
        let Some(record) = self.jobs.get(job) else { return Vec::new() };
        let view = record.own_view(network);
        let mut local = record.names(job);
        for name in &mut local {
            name.address = OwnView::resolve(view, name.address);
        }
        remote_groups::names(job, "", local, self.remote.iter().filter(|group| group.job == job))
    }

    /// Writes the records, and the names that have changed.
    pub fn publish(&mut self) -> Result<(), NetworkError> {
        if self.changed.is_empty() {
            return Ok(());
        }
        self.update_addresses();
        let text = |names: Vec<(String, Ipv4Addr)>| -> Arc<str> {
            names.iter().map(|(name, address)| format!("{address} {name}\n")).collect::<String>().into()
        };
        let mut texts: BTreeMap<String, Arc<str>> = BTreeMap::new();
        for (job, record) in self.jobs.iter().filter(|(job, _)| self.changed.contains(*job)) {
            let mut known = BTreeMap::new();
            for network in record.networks.keys() {
                let shared = known.entry(record.own_view(network)).or_insert_with(|| text(self.names_of_job(job, network)));
                texts.insert(network.clone(), Arc::clone(shared));
            }
        }
        let filters = self.filters();
        let mut directory = Directory { local: Vec::new(), endpoints: BTreeMap::new(), remote: &self.remote, bridge: self.bridge };
        if !filters.is_empty() {
            for (job, record) in &self.jobs {
                directory.local.extend(record.names(job));
                directory.endpoints.extend(record.endpoints(job).map(|endpoint| (endpoint.address, endpoint)));
            }
        }
        for (job, record) in &self.jobs {
            // Only in a job on several nodes do the names depend on the own group.
            let is_spread = self.remote.iter().any(|group| group.job == *job && group.is_of_spread_job);
            let mut known = BTreeMap::new();
            for (network, (segments, _)) in &record.separated {
                let Some((filter, (own, _))) = filters.get(network).zip(record.networks.get(network)) else { continue };
                let Some(asker) = record.endpoint(job, network) else { continue };
                let view = record.own_view(network);
                let entry = known.entry((segments, is_spread.then_some(own), view));
                let shared = entry.or_insert_with(|| Arc::<str>::from(directory.text(&asker, own, view, &filter.peers)));
                texts.insert(network.clone(), Arc::clone(shared));
            }
        }
        texts.retain(|network, text| self.written.get(network) != Some(text));
        let write_all = || -> io::Result<()> {
            fs::create_dir_all(self.state_dir.join(DIRECTORY))?;
            write_atomically(&file(&self.state_dir, RECORDS), &serde_json::to_vec(&self.jobs)?)?;
            name_files::write(&self.state_dir.join(DIRECTORY), &texts)
        };
        write_all().attempt(|| format!("write the files in {}", self.state_dir.join(DIRECTORY).display()))?;
        self.written.extend(texts);
        self.changed.clear();
        Ok(())
    }
}
