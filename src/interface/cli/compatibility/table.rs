//! Nomad's verbs and flags that no command of pannier declares, and what happens when they are used.

use super::{Flag, Verb};
use crate::ui::Page;

/// Verbs, separated by commas. An entry includes the verbs below it, and the first one that matches counts.
pub const VERBS: &[(&str, Verb)] = &[
    ("action", Verb::Alias("job action")),
    ("client-config", Verb::Alias("node config")),
    ("debug", Verb::Alias("operator debug")),
    ("-v", Verb::Alias("version")),
    ("operator gossip keyring generate", Verb::GenerateKey),
    ("node identity renew", Verb::Unneeded("nodes renew their certificates automatically")),
    ("system reconcile", Verb::Unneeded("summaries are always up to date")),
    ("-autocomplete-install,-autocomplete-uninstall", Verb::Refused("`pannier completion bash` prints the script for a shell")),
    ("alloc pause", Verb::Refused("`pannier job scale` stops and starts instances")),
    ("deployment unblock", Verb::Refused("a deployment never waits for another region. `pannier deployment resume` ends a pause")),
    ("license,operator utilization", Verb::Refused("all features work without a licence")),
    ("monitor export", Verb::Refused("earlier logs are in `log_file` or `journalctl -u pannier`, and `pannier monitor` prints new ones")),
    ("node identity", Verb::Refused("nodes authenticate with certificates. `pannier node status` shows a node")),
    ("node intro", Verb::Refused("`pannier token join create -role client` prints a token for `pannier agent -token`")),
    (
        "operator client-state,operator raft info,operator raft logs,operator raft state",
        Verb::Refused("`pannier operator debug` collects the state from a running agent"),
    ),
    ("operator gossip", Verb::Refused("servers use TLS instead of gossip. `pannier operator ca rotate` replaces its keys")),
    ("operator snapshot redact", Verb::Refused(SNAPSHOT_KEYS)),
    ("operator snapshot state", Verb::Refused("`pannier operator snapshot inspect` describes a snapshot")),
    ("plugin,volume deregister,volume detach", Verb::Refused("there is no CSI. `pannier volume` manages host volumes")),
    ("recommendation", Verb::Refused("`pannier job recommend` proposes resources from the measured usage")),
    ("sentinel", Verb::Refused("`pannier acl policy` and `pannier quota` limit what jobs may do")),
    ("setup", Verb::Refused("services and secrets are built in, and need no Consul or Vault. See `pannier docs from-nomad`")),
    ("tls", Verb::Refused("the cluster makes its own certificates. Machines join with `pannier token join create`")),
    ("volume snapshot", Verb::Refused("`pannier volume backup` saves a volume, and `pannier volume backups` lists what is saved")),
];

/// Verbs, separated by commas, and their flags, separated by spaces. A flag that ends with `=` has a value.
pub const FLAGS: &[(&str, &str, Flag)] = &[
    ("status", "ui", Flag::Opens(Page::Any)),
    ("job status", "ui", Flag::Opens(Page::Job)),
    ("alloc status", "ui", Flag::Opens(Page::Allocation)),
    ("node status", "ui", Flag::Opens(Page::Node)),
    ("deployment status", "ui", Flag::Opens(Page::Deployment)),
    ("eval list,eval status", "ui", Flag::Opens(Page::Evaluation)),
    ("server members", "ui", Flag::Opens(Page::Servers)),
    ("var get,var list,var put", "ui", Flag::Opens(Page::Variables)),
    // These verbs have only their full output.
    (
        "alloc fs,fs,alloc logs,logs,alloc restart,alloc signal,job scaling-events,operator debug,operator root keyring list,\
         operator root keyring rotate,scaling policy info,var put",
        "verbose",
        Flag::Implied,
    ),
    // These verbs ask no question.
    ("eval delete,node drain", "yes", Flag::Implied),
    // A blocking query reports each change at once, so there is no interval.
    ("deployment status", "wait=", Flag::Implied),
    ("operator root keyring rotate", "now", Flag::Implied),
    ("server force-leave", "prune", Flag::Implied),
    // These verbs talk to no agent, and print no colours.
    (
        "config validate,fmt,init,job init,node pool init,operator snapshot inspect,quota init,var init,version,volume init",
        "address= ca-cert= ca-path= client-cert= client-key= force-color namespace= no-color region= tls-server-name= tls-skip-verify token=",
        Flag::Implied,
    ),
    ("job run,run", "consul-namespace=", Flag::Ignored("services are registered in the job's namespace")),
    ("job plan,plan,job run,run,job validate,validate", "vault-namespace=", Flag::Ignored("secrets are variables of the job's namespace")),
    // Nomad had these before 1.10.
    ("job revert,job run,run", "consul-token= vault-token=", Flag::Ignored("the cluster uses no Consul or Vault")),
    ("job plan,plan,job validate,validate", "vault-token=", Flag::Ignored("the cluster uses no Vault")),
    (
        "job plan,plan,job run,run,job validate,validate",
        "hcl1",
        Flag::Refused("job files are read as HCL2. `pannier job validate` checks one"),
    ),
    ("job init,init", "connect", Flag::Ignored("services reach each other without a proxy. See `pannier docs networking`")),
    ("monitor,operator debug", "log-include-location", Flag::Ignored("log lines have no source location")),
    (
        "operator autopilot set-config",
        "disable-upgrade-migration= enable-custom-upgrades= enable-redundancy-zones= redundancy-zone-tag= upgrade-version-tag=",
        Flag::Ignored("there are no redundancy zones, and `pannier operator upgrade` upgrades servers"),
    ),
    (
        "operator debug",
        "consul-auth= consul-ca-cert= consul-ca-path= consul-client-cert= consul-client-key= consul-http-addr= consul-token= \
         consul-token-file= vault-address= vault-ca-cert= vault-ca-path= vault-client-cert= vault-client-key= vault-token=",
        Flag::Ignored("the cluster uses no Consul or Vault"),
    ),
    (
        "operator debug",
        "log-file-export log-lookback= pprof-duration= pprof-interval=",
        Flag::Ignored("the archive has no earlier logs and no profiles"),
    ),
    ("operator root keyring remove", "force", Flag::Ignored("a key that variables are encrypted with is never removed")),
    ("volume create,volume register", "policy-override", Flag::Ignored("there are no Sentinel policies")),
    ("volume delete", "secret=", Flag::Ignored("there is no CSI")),
    ("acl binding-rule update", "no-merge", Flag::Refused("create a new rule, and delete this one")),
    (
        "operator root keyring rotate",
        "prepublish=",
        Flag::Refused("a new key signs at once. Use -now if the services that verify identities fetch unknown keys"),
    ),
    ("operator snapshot save", "redact", Flag::Refused(SNAPSHOT_KEYS)),
];

const SNAPSHOT_KEYS: &str = "a snapshot always has keys, so keep it secret. `pannier operator debug` makes a file to share";
