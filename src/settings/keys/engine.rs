//! Milena-specific keys, all prefixed with `milena.`. Read by `config::server_config`.
//!
//! Invariant: every data path limit without a Kafka equivalent is configured here.

use super::entry::{MILENA_SPECIFIC, boolean, int, list, long, password, string};
use crate::config_key::ConfigKey;

pub(super) const KEYS: &[ConfigKey] = &[
    int("milena.data.threads", "0")
        .between(0, 1024)
        .doc("The number of event loops that serve connections and own partitions. 0 starts one for every two cores. Increase it if these threads are saturated while cores are idle.")
        .deviates(MILENA_SPECIFIC),
    long("milena.memory.bytes", "0")
        .at_least(0)
        .doc("The memory that this broker may use, in bytes, from which the defaults of its pools and limits are derived. 0 is the limit of the process's cgroup, or else the machine's memory. Set it if the broker shares that memory with other brokers or programs. The minimum is 64 MiB.")
        .deviates(MILENA_SPECIFIC),
    int("milena.disk.threads.per.log.dir", "4")
        .between(1, 256)
        .doc("The number of threads per log directory for blocking I/O: flushes, recovery and deletion. As many read older records for clients, and one more is reserved for followers. Increase it for devices that serve many operations in parallel.")
        .deviates(MILENA_SPECIFIC),
    long("milena.disk.stall.timeout.ms", "20000")
        .at_least(0)
        .doc("How long a probe write to a log or metadata directory may hang, in milliseconds. After that the node gives up its leaderships and reports that it is not ready, until the write completes. 0 disables the probes.")
        .deviates(MILENA_SPECIFIC),
    long("milena.replica.catch.up.rate", "67108864")
        .at_least(0)
        .cluster_wide()
        .doc("The rate, in bytes per second, at which a broker works off the backlog of its out-of-sync replicas while records are being produced. New records are replicated in addition to it. It does not apply to partitions that are below `min.insync.replicas` or have a follower throttle. 0 disables the limit.")
        .deviates(MILENA_SPECIFIC),
    long("milena.unclean.recovery.wait.ms", "60000")
        .at_least(0)
        .cluster_wide()
        .doc("How long the controller waits for replicas that are down before it elects the most complete of the others, in milliseconds. It applies when the last ISR member has returned from a power loss or a disk failure, and to an automatic unclean election that would choose an empty replica. Raise it if your machines take longer to return after a power loss.")
        .deviates(MILENA_SPECIFIC),
    long("milena.deleted.retention.ms", "86400000")
        .at_least(0)
        .cluster_wide()
        .doc("How long a deleted topic can be restored, in milliseconds. With 0, and in a broker in memory, deletion is final. The controller applies the dynamic value, or else its own, when it deletes a topic.")
        .deviates(MILENA_SPECIFIC),
    int("milena.deleted.partitions.max", "10000")
        .at_least(0)
        .cluster_wide()
        .doc("The maximum number of partitions in the deleted topics that can be restored. A deletion beyond it purges the oldest ones. Each KiB of a topic's settings and ACLs counts as a partition.")
        .deviates(MILENA_SPECIFIC),
    long("milena.truncated.retention.ms", "604800000")
        .at_least(0)
        .doc("How long a log directory keeps the records that its replicas have truncated to match a new leader, in milliseconds. 0 deletes them at once.")
        .deviates(MILENA_SPECIFIC),
    long("milena.truncated.retention.bytes", "-1")
        .at_least(-1)
        .doc("The size up to which a log directory keeps truncated records, in bytes. -1 is a tenth of its file system. Records that were not known to be committed are deleted first, and committed ones not within a day.")
        .deviates(MILENA_SPECIFIC),
    long("milena.disk.free.bytes.min", "-1")
        .at_least(-1)
        .doc("The free space of a log directory below which producers are rejected, in bytes. Replication stops at half of it. Metadata, offset commits, transaction markers and deletion continue. -1 is 5 % of the file system, but at most 128 MiB. 0 lets records fill the disk.")
        .deviates(MILENA_SPECIFIC),
    long("milena.unflushed.bytes.max", "1073741824")
        .at_least(1_048_576)
        .doc("The number of written but unflushed bytes per log directory up to which appends go directly to the page cache. Above it, appends are queued on the directory's disk threads. At half of it, the directory's file system is flushed. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    long("milena.journal.bytes", "67108864")
        .at_least(0)
        .doc("The size of a log directory's journal, in which the partitions with `flush.messages` or `flush.ms` share their flushes. It exists from the first time that two of them flush at once until a clean shutdown. It takes at most 2 % of the file system, and at most `milena.unflushed.bytes.max`. With less than 16384 there is no journal, and each partition is flushed separately.")
        .deviates(MILENA_SPECIFIC),
    long("milena.log.cache.bytes", "-1")
        .at_least(-1)
        .doc("The number of most recently appended bytes per log that stay in the page cache, at least 16 MiB. After each flush, older appends are dropped from the cache, so that their memory is reused. That pauses for 30 seconds whenever a consumer or follower has read older records, and does not apply to compacted or tiered topics. -1 leaves the cache to the kernel.")
        .deviates(MILENA_SPECIFIC),
    int("milena.sendfile.bytes.min", "262144")
        .at_least(0)
        .doc("The minimum size, in bytes, of a log range that is sent with sendfile(2), without a copy through the broker's memory. Smaller ranges are read into the response, up to 1 MiB in total, which is then sent in one write.")
        .deviates(MILENA_SPECIFIC),
    long("milena.decompressed.bytes.max", "268435456")
        .at_least(1_048_576)
        .doc("The maximum decompressed size of a produced batch, in bytes; larger batches are rejected. Decompression is streamed, so this limits CPU time rather than memory.")
        .deviates(MILENA_SPECIFIC),
    int("milena.frame.stall.ms", "30000")
        .at_least(1)
        .doc("How long a client may take to send the rest of a request after its first bytes, in milliseconds, plus one second for every KiB received. After that the connection is closed. The same timeout applies to waiting for request memory and to the TLS handshake.")
        .deviates(MILENA_SPECIFIC),
    int("milena.authentication.timeout.ms", "30000")
        .at_least(1)
        .doc("How long a client may take from connecting to completing authentication, in milliseconds, on listeners that require authentication.")
        .deviates(MILENA_SPECIFIC),
    int("milena.write.stall.ms", "60000")
        .at_least(1)
        .doc("How long a peer may leave pending responses unread, in milliseconds. The connection is closed if no byte can be written for this long.")
        .deviates(MILENA_SPECIFIC),
    int("milena.open.files.max", "4096")
        .at_least(64)
        .doc("The maximum number of segment files that are open at once. Beyond it, the least recently used file is closed. Unless it is set, it is a quarter of the process's limit on open files, and never more than half. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    int("milena.requests.per.connection.max", "64")
        .between(1, 65_536)
        .doc("The maximum number of in-flight requests per connection. At the limit, the broker stops reading from the socket until it has sent a response.")
        .deviates(MILENA_SPECIFIC),
    long("milena.request.bytes.per.connection.max", "33554432")
        .at_least(1)
        .doc("The maximum total size, in bytes, of the in-flight requests of one connection. At the limit, the broker stops reading from the socket. A single larger request is still accepted.")
        .deviates(MILENA_SPECIFIC),
    int("milena.groups.max", "100000")
        .at_least(1)
        .cluster_wide()
        .doc("The maximum number of groups that this broker coordinates. Further groups are rejected. Ids that differ only from their first number on can take 8/9 of it, so that a client that generates them cannot keep others out.")
        .deviates(MILENA_SPECIFIC),
    long("milena.group.state.bytes.max", "2147483648")
        .at_least(1)
        .cluster_wide()
        .doc("The memory for the members, assignments and offsets of all groups that this broker coordinates, in bytes. A group may grow only to what stays free afterwards, and the last quarter is only for existing groups of up to a sixteenth and for the rebalances of admitted members. A request that would exceed that fails with POLICY_VIOLATION. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    long("milena.producer.state.bytes.max", "2147483648")
        .at_least(1)
        .cluster_wide()
        .doc("The memory for the state of idempotent and transactional producers, in bytes. Each producer takes 200 bytes in every replica that it has written to. Above three quarters of the limit, producers that have been idle for at least 5 minutes expire early in the topics that have the most. In a topic that holds eight times the free memory, a producer's first write to a partition fails with the retriable NOT_ENOUGH_REPLICAS. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    int("milena.broker.partitions.max", "500000")
        .at_least(1)
        .cluster_wide()
        .doc("The maximum number of partition replicas on one broker. The controller refuses topics and partitions beyond the dynamic value, or else its own, with POLICY_VIOLATION; reassignments and the internal topics are exempt. Topics whose names differ only from their first number on can take 8/9 of it. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    long("milena.settings.bytes.max", "2147483648")
        .at_least(1)
        .cluster_wide()
        .doc("The memory for the cluster's dynamic configuration, ACLs, SCRAM credentials, quotas and delegation tokens, in bytes. An ACL takes about 2.5 KB. The controller refuses additions beyond its own value with POLICY_VIOLATION. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    int("milena.transactional.ids.max", "1000000")
        .at_least(1)
        .cluster_wide()
        .doc("The maximum number of transactional ids that this broker coordinates; further ids are rejected. An id counts once more for every 512 bytes of its name and its open transaction. From half of the limit, finished ids are stored compactly, and count as about 0.4. From five eighths, the oldest finished ids of the applications that have the most expire before `transactional.id.expiration.ms`. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    long("milena.transactional.id.expiration.min.ms", "3600000")
        .at_least(1)
        .doc("How long a finished transactional id is kept at least while `milena.transactional.ids.max` fills up, in milliseconds, so that a job can recover and repeat its commit. An id is also kept for its producer's `transaction.timeout.ms`. A value of at least `transactional.id.expiration.ms` disables early expiration.")
        .deviates(MILENA_SPECIFIC),
    long("milena.share.state.prune.interval.ms", "60000")
        .at_least(1)
        .doc("How often the share coordinator snapshots idle share-partitions and deletes obsolete records from `__share_group_state`, in milliseconds.")
        .deviates(MILENA_SPECIFIC),
    long("milena.scrub.max.bytes.per.second", "8388608")
        .at_least(0)
        .doc("The read rate of the scrubber per log directory, in bytes per second. The scrubber verifies the batches and indexes of all segments to detect corruption while another replica still has the data, and does not fill the page cache. The default verifies 1 TB in a day and a half and uses a few percent of a hard disk's bandwidth. 0 disables scrubbing.")
        .deviates(MILENA_SPECIFIC),
    long("milena.scrub.interval.ms", "604800000")
        .at_least(1)
        .doc("The time between the starts of two scrub passes over all segments, in milliseconds. If a pass takes longer, the next one starts immediately. The default of one week follows file systems that scrub, and leaves the disk idle most of the time; keep it below the retention time.")
        .deviates(MILENA_SPECIFIC),
    int("milena.shutdown.timeout.ms", "30000")
        .at_least(1)
        .doc("How long a shutdown waits for in-flight requests before it closes their connections, in milliseconds. Before that, a leader waits up to this time for its followers to copy the records that were written with `acks=1`.")
        .deviates(MILENA_SPECIFIC),
    string("milena.http.listener", "127.0.0.1:9404")
        .doc("The `host:port` of the HTTP endpoint for metrics (`/metrics`), health checks (`/health/live`, `/health/ready`) and Burrow's lag routes (`/v3/kafka`); empty disables it. The endpoint has no authentication. By default its port is that of the first listener plus 312. If the port cannot be bound, the broker logs that, keeps running and retries. An embedded broker opens the endpoint only if this key is set.")
        .deviates(MILENA_SPECIFIC),
    boolean("milena.http.api.enable", "false")
        .doc("Whether this broker serves the HTTP API, which produces and fetches records.")
        .deviates(MILENA_SPECIFIC),
    string("milena.http.api.listener", "127.0.0.1:8082")
        .doc("The `host:port` of the HTTP API. If a listener uses SASL or requires client certificates, the API requires a login; otherwise every caller acts as `User:ANONYMOUS`. If the port cannot be bound, the broker logs that, keeps running and retries.")
        .deviates(MILENA_SPECIFIC),
    string("milena.http.api.https", "off")
        .one_of(&["off", "on", "proxy"])
        .doc("How callers reach the HTTP API: `off` is plain HTTP, `on` is TLS with the `ssl.*` keys (`listener.name.http.ssl.*` takes precedence), and `proxy` is plain HTTP behind a proxy that terminates TLS. An API that requires a login accepts `off` only on a loopback address.")
        .deviates(MILENA_SPECIFIC),
    long("milena.http.api.memory.bytes", "1073741824")
        .at_least(16 << 20)
        .doc("The memory for the connections, requests and responses of the HTTP API. The limits on a request and on the number of connections follow from it.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console", "on")
        .one_of(&["on", "read-only", "off"])
        .doc("Whether the web console is served, and whether it can change anything.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console.listener", "127.0.0.1:9555")
        .doc("The `host:port` of the web console; empty disables it. By default its port is that of the first listener plus 463. If a listener uses SASL, the console requires a login; otherwise everybody who can reach it acts as `User:ANONYMOUS`. If the port cannot be bound, the broker logs that, keeps running and retries. An embedded broker serves the console only if this key is set.")
        .deviates(MILENA_SPECIFIC),
    list("milena.console.hosts", "")
        .doc("The host names under which the web console may be opened, in addition to `localhost` and IP addresses. Other names are rejected, which prevents DNS rebinding. The list also applies to the schema registry and the HTTP API on a loopback address without logins and HTTPS.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console.https", "off")
        .one_of(&["off", "on", "proxy"])
        .doc("How browsers reach the web console: `off` is plain HTTP, `on` is TLS with the `ssl.*` keys (`listener.name.console.ssl.*` takes precedence), and `proxy` is plain HTTP behind a proxy that terminates TLS. A console that requires a login accepts `off` only on a loopback address.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console.url", "")
        .doc("The URL at which browsers open the web console through a reverse proxy, such as `https://ops.example.com/kafka`. The console accepts its host name and puts its path before every link. An `https` URL implies `milena.console.https=proxy`.")
        .deviates(MILENA_SPECIFIC),
    list("milena.console.trusted.proxies", "")
        .doc("The IP addresses or networks, such as `127.0.0.1,10.0.0.0/8`, of the proxies whose `X-Forwarded-For` header the web console trusts. The browser's address then applies to ACLs, the audit log and the limit on failed logins.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console.oidc.client.id", "")
        .doc("The client id with which the web console offers single sign-on through OpenID Connect; empty disables it. The provider is the `sasl.oauthbearer.expected.issuer` of the first listener with OAUTHBEARER, which also validates the tokens.")
        .deviates(MILENA_SPECIFIC),
    password("milena.console.oidc.client.secret")
        .doc("The client secret for `milena.console.oidc.client.id`. A public client has none.")
        .deviates(MILENA_SPECIFIC),
    string("milena.console.oidc.scope", "openid profile email")
        .doc("The scopes that the web console requests for single sign-on, separated by spaces. `openid` is always included. Some providers issue refresh tokens only with `offline_access`.")
        .deviates(MILENA_SPECIFIC),
    list("milena.console.oidc.parameters", "")
        .doc("Further `name=value` parameters of the web console's authorization request, comma-separated, such as `prompt=consent` or `audience=kafka`.")
        .deviates(MILENA_SPECIFIC),
    boolean("milena.registry.enable", "false")
        .doc("Whether this broker serves the schema registry. Set it on all brokers of a cluster, because the leader of `_schemas` needs it.")
        .deviates(MILENA_SPECIFIC),
    string("milena.registry.listener", "127.0.0.1:8081")
        .doc("The `host:port` of the schema registry. If a listener uses SASL or requires client certificates, the registry requires a login; otherwise every caller acts as `User:ANONYMOUS`. If the port cannot be bound, the broker logs that, keeps running and retries.")
        .deviates(MILENA_SPECIFIC),
    string("milena.registry.https", "off")
        .one_of(&["off", "on", "proxy"])
        .doc("How clients reach the schema registry: `off` is plain HTTP, `on` is TLS with the `ssl.*` keys (`listener.name.registry.ssl.*` takes precedence), and `proxy` is plain HTTP behind a proxy that terminates TLS. A registry that requires a login accepts `off` only on a loopback address.")
        .deviates(MILENA_SPECIFIC),
    long("milena.registry.bytes.max", "0")
        .at_least(0)
        .cluster_wide()
        .doc("The memory for the schema registry's schemas and settings, in bytes; 0 is a sixteenth of `milena.memory.bytes`. Above it, the registry accepts only deletions.")
        .deviates(MILENA_SPECIFIC),
    int("milena.registry.id.min", "1")
        .at_least(1)
        .cluster_wide()
        .doc("The lowest id that the schema registry gives to a new schema. `milena storage restore` raises it.")
        .deviates(MILENA_SPECIFIC),
    int("milena.registry.id.skip", "0")
        .at_least(0)
        .cluster_wide()
        .doc("The total number of schema ids that the registry skips because `_schemas` may have lost records. The cluster raises it after an unclean election of that topic, a quorum recovery, and a start with `milena.deletion.hold`. Only the cluster-wide default has an effect.")
        .deviates(MILENA_SPECIFIC),
    boolean("milena.deletion.hold", "false")
        .cluster_wide()
        .doc("Pauses retention, compaction, the expiry of group offsets and deletions in the object store, in the whole cluster. `milena cluster hold` sets and lifts it. Every start of a node with `true` sets it again, before that node deletes anything.")
        .deviates(MILENA_SPECIFIC),
    int("milena.lag.interval.ms", "10000")
        .at_least(10)
        .doc("How often consumer group lag is sampled for the metrics and the web console, in milliseconds. Whether a group is reported as stopped or stalled is decided from the last ten commits that were observed.")
        .deviates(MILENA_SPECIFIC),
    int("milena.metrics.client.series.max", "50000")
        .at_least(0)
        .doc("The maximum number of series that the broker keeps of the metrics that clients push (KIP-714). `milena_client_series_dropped_total` counts the omitted ones.")
        .deviates(MILENA_SPECIFIC),
    int("milena.metrics.partitions.max", "20000")
        .at_least(0)
        .doc("The maximum number of partitions, of topics, and of committed group offsets that get metric series of their own. `milena_metrics_left_out` counts the omitted ones. Lower it to reduce the cardinality of a scrape. The default is lower if `milena.memory.bytes` is small.")
        .deviates(MILENA_SPECIFIC),
    int("milena.slow.request.ms", "10000")
        .at_least(0)
        .doc("Requests that take longer than this many milliseconds are logged, at most a few per second. Requests that wait by design, such as Fetch, are not logged. 0 disables the slow request log.")
        .deviates(MILENA_SPECIFIC),
];
