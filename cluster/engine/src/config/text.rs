//! The configuration explained: the annotated default file and the usage text.

use super::source::known;

/// Every setting with its explanation, in the order of the file.
pub(super) const DOCS: &[(&str, &str)] = &[
    ("data", "Folder of the node's databases; created when absent."),
    ("partitions", "Number of partitions of a new data folder, 1 to 1023; fixed once the folder exists."),
    ("ingress.addr", "Address to listen on for requests, HTTP/1.1 and h2c."),
    (
        "ingress.connections_max",
        "Most open connections; further ones are answered 429 and closed. One address gets three quarters of them, and of \
         ingress.requests_max, at most.",
    ),
    (
        "ingress.requests_max",
        "Most requests in flight, those that wait for their results included; further ones are answered 429.",
    ),
    ("ingress.body_bytes_max", "Largest request body, at most 32 MiB; larger ones are answered 413."),
    (
        "ingress.credentials",
        "Whether handlers may receive authorization and cookie headers. false removes them before a request is stored.",
    ),
    (
        "ingress.origins",
        "Origins whose web pages may call every public handler and read the answers, with the browser of whoever looks at \
         them, for example [\"https://app.example\"]. \"*\" is every page of the web. Pages that come from the node's own \
         address need no entry.",
    ),
    (
        "ingress.hosts",
        "Host names, without port, by which requests may address the node beside localhost and addresses, for example behind \
         a proxy that keeps the name. While it is empty, others are refused only where ingress.addr is a loopback address. \
         \"*\" is any name.",
    ),
    ("admin.addr", "Address to listen on for operators."),
    (
        "admin.allow_remote",
        "Whether admin.addr may be reachable from other machines. There is no authentication: whoever reaches it \
         operates the node.",
    ),
    (
        "admin.hosts",
        "Host names, without port, by which the admin API may be addressed beside loopback names and addresses.",
    ),
    ("peer.addr", "Address to listen on for other nodes."),
    ("peer.advertise", "The address by which other nodes reach this one, host:port; peer.addr when empty."),
    (
        "peer.tls",
        "Whether connections between nodes are encrypted and their ends proven: off, allow (a step on the way), require.",
    ),
    ("peer.certs", "Folder of the certificates ca.pem, node.pem and node-key.pem; not read with tls = \"off\"."),
    (
        "peer.allow_plain_remote",
        "Whether peer.addr may be reachable from other machines although connections without certificates are taken.",
    ),
    (
        "cluster.join",
        "Peer addresses of nodes whose cluster a new data folder joins; without any it founds a cluster of its own.",
    ),
    ("cluster.zone", "What fails together with other nodes of the same zone; replicas are spread over zones."),
    (
        "cluster.replication_factor",
        "Replicas of a partition in a cluster that this node founds; later `abide cluster config set` changes it.",
    ),
    (
        "cluster.leader_patience",
        "How long a request waits while nobody leads its partition, before it is refused with 503. Waiting for a result does \
         not count.",
    ),
    (
        "snapshot.to",
        "Where the state of partitions is saved: s3://bucket/prefix?region=...&endpoint=..., or a folder; nowhere when \
         empty. The same on all nodes.",
    ),
    (
        "snapshot.access_key_id",
        "Key of a bucket; when empty it is that of the environment (AWS_ACCESS_KEY_ID), a profile or the machine's role.",
    ),
    ("snapshot.secret_access_key", "Its secret. Better not a flag, which others on the machine can read."),
    (
        "limits.outstanding",
        "Most requests that wait until the log takes them, and as many until a handler thread does; further ones are answered \
         429.",
    ),
    ("limits.flows", "Most flows with a running attempt; further ones wait in the log."),
    ("handlers.threads", "Number of threads that run handlers, at most 256; 0 is one for every two processors."),
    ("handlers.idle", "An object without work leaves memory after this time."),
    ("handlers.suspend_after", "A waiting flow leaves memory after this time."),
    ("handlers.objects", "Most objects in memory; beyond, idle ones leave it before their time. Busy ones do not."),
    ("handlers.object_bytes", "Most bytes of state of objects in memory; as handlers.objects."),
    (
        "storage.overlay_bytes",
        "Applied changes of all partitions that are kept in memory before they are written in bulk, at least 1 MiB.",
    ),
    ("storage.checkpoint_interval", "Applied changes are written in bulk at least this often."),
    (
        "storage.reserve_bytes",
        "Free disk space below which new invocations get 507. At most a quarter of the disk; 0 turns it off.",
    ),
    (
        "retention.completed",
        "How long results of invocations with an idempotency key and of sends are kept after completion.",
    ),
    (
        "retention.journal",
        "How long journals of completed invocations are kept, for people to read and for restarts; 0s keeps none. Each \
         kept journal is written to disk, which costs about half the throughput of flows: better set it for the handlers \
         that need it. Failed one-way invocations are kept as dead letters anyway.",
    ),
    (
        "retention.recent",
        "Memory for journals of flows that have ended and whose journals are not kept, of all partitions: the last ones can be \
         looked at, those in which something failed for longer. 0 B remembers none.",
    ),
    ("retention.workflow", "How long results, state and promises of workflows are kept after their run is completed."),
    ("retry.initial_interval", "Pause after the first failed attempt of a handler that says nothing of its own."),
    ("retry.exponentiation_factor", "Each further pause is this many times the one before; at least 1."),
    ("retry.max_interval", "Longest pause."),
    ("retry.max_attempts", "Attempts in all; 0 has no end."),
    (
        "retry.on_max_attempts",
        "What comes after the last attempt: pause, until somebody resumes the invocation, or kill: the last failure is its result.",
    ),
    (
        "deployments.loopback",
        "Whether services of deployments may be on this machine, although the node serves others: whoever registers one has the \
         node ask it.",
    ),
    ("deployments.private", "Whether services of deployments may have private addresses, as in most clusters."),
    (
        "deployments.identity",
        "File of the key that signs requests to deployments, the same on every node; `openssl genpkey -algorithm ed25519` makes one. \
         `abide deployments list` shows its public half, for the services.",
    ),
    (
        "deployments.inactivity_timeout",
        "How long an attempt in a deployment may be silent before it is asked to put itself away, where its service does not say. With \
         0s every wait is put away at once.",
    ),
    ("deployments.abort_timeout", "How long it may take for that before it is cut off."),
    (
        "deployments.journal_retention",
        "How long journals of invocations in deployments are kept after completion, where their service does not say.",
    ),
    (
        "deployments.protocol_max",
        "The newest version of the service protocol to speak, 5 to 7. An older one is for SDKs that have a fault in the newest. Change it \
         when no invocation is under way there.",
    ),
];

/// The default configuration as a TOML file in which every setting is explained. `ops/abide.toml` is a copy.
#[must_use]
pub fn annotated_defaults() -> String {
    let known = known();
    let mut out = String::from(
        "# The settings of an Abide node with their defaults. Later sources win: this file (--config FILE or\n\
         # ABIDE_CONFIG), the environment (ABIDE_SECTION__KEY), flags (--section.key VALUE).\n",
    );
    let mut section = "";
    for (key, doc) in DOCS {
        let (of, name) = key.rsplit_once('.').unwrap_or(("", key));
        out.push('\n');
        if of != section {
            out.push_str(&format!("[{of}]\n"));
            section = of;
        }
        for line in wrapped(doc, 118) {
            out.push_str(&format!("# {line}\n"));
        }
        let value = known.get(*key).expect("a test compares DOCS with the struct");
        out.push_str(&format!("{name} = {value}\n"));
    }
    out
}

/// The text for `--help`.
#[must_use]
pub fn usage() -> String {
    let known = known();
    let mut out = String::from(
        "Runs an Abide node.\n\n\
         Options:\n  \
         --data DIR         folder of the databases\n  \
         --ingress ADDR     address for requests\n  \
         --admin ADDR       address for operators\n  \
         --partitions N     number of partitions of a new data folder\n  \
         --config FILE      read settings from a TOML file\n  \
         --help, -h         print this text\n  \
         --version, -V      print the version\n\n\
         Every setting can be given in the file, as ABIDE_SECTION__KEY in the environment, or as --section.key VALUE:\n",
    );
    for (key, doc) in DOCS {
        let value = known.get(*key).expect("a test compares DOCS with the struct");
        out.push_str(&format!("  {key} = {value}\n"));
        for line in wrapped(doc, 110) {
            out.push_str(&format!("      {line}\n"));
        }
    }
    out
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = vec![String::new()];
    for word in text.split_whitespace() {
        let line = lines.last_mut().expect("one line from the start");
        if line.is_empty() {
            line.push_str(word);
        } else if line.len() + 1 + word.len() <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}
