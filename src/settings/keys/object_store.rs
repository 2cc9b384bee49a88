//! Keys of the object store that holds the remote tier. The `rsm.config.*` keys are those of Aiven's
//! tiered storage plugin for Kafka.

use super::entry::{boolean, int, long, password, unset};
use crate::config_key::{ConfigKey, ConfigType};

const FIXED_LAYOUT: &str = "Without effect: segments are stored unchanged, in objects of 8 MiB with checksummed chunks of 4 MiB.";

const fn text(name: &'static str) -> ConfigKey {
    unset(name, ConfigType::String)
}

pub(super) const KEYS: &[ConfigKey] = &[
    text("milena.tier.directory")
        .aliases(&[("rsm.config.storage.root", 1)])
        .doc("A directory that serves as the object store. All brokers of a cluster must see the same directory."),
    text("milena.tier.credentials")
        .one_of(&["static", "environment", "web-identity", "container", "instance"])
        .doc("The source of the bucket's credentials. Required unless they are in the configuration. Only `container` and `instance` contact a metadata service."),
    text("milena.tier.ssl.truststore.location")
        .doc("The CA certificates of an `https` endpoint, as a PEM, PKCS #12 or JKS file. By default, those of the operating system are used."),
    password("milena.tier.ssl.truststore.password")
        .doc("The password of `milena.tier.ssl.truststore.location`."),
    long("milena.tier.request.timeout.ms", "60000")
        .between(30, 3_600_000)
        .aliases(&[("rsm.config.storage.s3.api.call.timeout", 1)])
        .doc("How long a request to the bucket may go without progress, in milliseconds. It covers up to three attempts. A request that makes progress may take ten times as long."),
    int("milena.tier.threads", "2")
        .between(1, 256)
        .doc("The number of threads for requests to the bucket. Twice as many run the tier's file I/O and checksums."),
    long("milena.tier.backup.interval.ms", "60000")
        .at_least(0)
        .doc("How often topics, configurations, ACLs and group offsets are written to the object store for `milena storage restore`, in milliseconds. 0 disables the backup."),
    long("milena.tier.snapshot.interval.ms", "300000")
        .at_least(0)
        .doc("How often the new records of compacted topics are copied to the object store for `milena storage restore`, in milliseconds. 0 disables these snapshots, as does `milena.tier.backup.interval.ms=0`."),
    long("milena.tier.delete.delay.ms", "3600000")
        .at_least(0)
        .doc("How long obsolete objects and the objects of deleted topics stay in the store, in milliseconds. A longer `file.delete.delay.ms` takes precedence for obsolete objects."),
    boolean("milena.tier.read.only", "false")
        .doc("Whether the broker only reads from the object store, and writes no Iceberg tables. Set it to rehearse a recovery beside the original cluster."),
    boolean("milena.tier.claim", "false")
        .doc("Whether the broker claims a store without an owner marker, although the cluster has used a store before. Set it for one start, after checking that the store is the right one."),
    text("milena.tier.proxy.url")
        .doc("An HTTP proxy for `https` connections to the store, as `http://HOST:PORT`. It must allow CONNECT without a login."),
    text("milena.tier.s3.kms.key.id")
        .doc("The id or ARN of the KMS key with which S3 encrypts new objects (SSE-KMS)."),
    text("milena.tier.s3.sts.endpoint.url")
        .doc("The `https` URL of the token service for `milena.tier.credentials=web-identity`. By default, that of the bucket's region is used."),
    text("rsm.config.key.prefix")
        .doc("The path under which this cluster keeps its objects. Clusters that share a bucket need different prefixes."),
    text("rsm.config.storage.backend.class")
        .doc("The store class of Aiven's plugin. It is optional, and must match the store that the other keys configure."),
    text("rsm.config.storage.root").doc("Another name for `milena.tier.directory`."),
    text("rsm.config.storage.s3.bucket.name").doc("The S3 bucket, which must exist."),
    text("rsm.config.storage.s3.region")
        .doc("The region of the S3 bucket. With an endpoint URL, the default is `us-east-1`."),
    text("rsm.config.storage.s3.endpoint.url").doc("The URL of an S3-compatible server."),
    unset("rsm.config.storage.s3.path.style.access.enabled", ConfigType::Boolean)
        .doc("Whether the bucket name goes in the path of a URL instead of the host name. By default it does if an endpoint URL is set or the name contains a dot."),
    unset("rsm.config.storage.s3.api.call.timeout", ConfigType::Long)
        .between(30, 3_600_000)
        .doc("Another name for `milena.tier.request.timeout.ms`."),
    password("rsm.config.storage.aws.access.key.id").doc("The access key id for S3."),
    password("rsm.config.storage.aws.secret.access.key").doc("The secret access key for S3."),
    text("rsm.config.storage.aws.credentials.provider.class")
        .doc("A credentials provider of the AWS SDK for Java that corresponds to a value of `milena.tier.credentials`. The default provider chain is rejected."),
    boolean("rsm.config.storage.aws.certificate.check.enabled", "true")
        .only("true", "Certificates are always verified; add the server's CA to `milena.tier.ssl.truststore.location`.")
        .doc("Whether the certificate of the S3 server is verified."),
    boolean("rsm.config.storage.aws.checksum.check.enabled", "false")
        .doc("Whether uploads to an S3-compatible server have a checksum header, which Object Lock requires. Uploads to Amazon S3 always do, and downloads are always verified."),
    text("rsm.config.storage.gcs.bucket.name").doc("The Google Cloud Storage bucket, which must exist."),
    text("rsm.config.storage.gcs.endpoint.url").doc("The URL of a server that is compatible with Google Cloud Storage."),
    password("rsm.config.storage.gcs.credentials.json").doc("The key of a Google service account, as JSON."),
    text("rsm.config.storage.gcs.credentials.path").doc("The file with the key of a Google service account."),
    boolean("rsm.config.storage.gcs.credentials.default", "false")
        .doc("Whether Google's application default credentials are used: the file in `GOOGLE_APPLICATION_CREDENTIALS`, a gcloud login, or else the instance's service account."),
    text("rsm.config.storage.azure.container.name").doc("The Azure Blob Storage container, which must exist."),
    text("rsm.config.storage.azure.account.name").doc("The Azure storage account."),
    text("rsm.config.storage.azure.endpoint.url").doc("The URL of the Azure storage account, if it is not the default."),
    password("rsm.config.storage.azure.account.key").doc("The access key of the Azure storage account."),
    password("rsm.config.storage.azure.sas.token").doc("A shared access signature for the Azure container."),
    boolean("rsm.config.encryption.enabled", "false")
        .only("false", "Client-side encryption is not supported; enable encryption on the bucket.")
        .doc("In Aiven's plugin, whether segments are encrypted before the upload."),
    boolean("rsm.config.compression.enabled", "false")
        .doc("In Aiven's plugin, whether segments are compressed before the upload.")
        .deviates(FIXED_LAYOUT),
    unset("rsm.config.chunk.size", ConfigType::Int)
        .doc("In Aiven's plugin, the size of the chunks in which segments are read.")
        .deviates(FIXED_LAYOUT),
    unset("rsm.config.storage.s3.multipart.upload.part.size", ConfigType::Int)
        .doc("In Aiven's plugin, the size of the parts of an upload.")
        .deviates(FIXED_LAYOUT),
];
