//! A pod that runs this machine's PostgreSQL and SQLite, each on a PersistentVolumeClaim, and writes to both.
//!
//! The pod mounts the machine's `/usr`, so it needs no image but busybox. After each commit, a writer appends the
//! transaction to a file outside the volumes. That file records what a volume move, a restore or the promotion of a
//! volume replica must preserve.

use std::collections::HashSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::wait;

/// Starts the server, and pgbench if `RATE` is not 0. WAL segments of 1 MB keep the data at about 40 MB.
const POSTGRES: &str = r#"set -e
if [ ! -d $PGDATA ]; then
  initdb --no-sync --no-locale --data-checksums --wal-segsize=1 --auth=trust --pgdata=$PGDATA >/dev/null
  touch /tmp/new
fi
# The file names a process of another container, whose number may be in use in this one.
rm -f $PGDATA/postmaster.pid
postgres -k /tmp -c listen_addresses= -c shared_buffers=32MB &
server=$!
trap 'kill -INT $server; wait $server; exit' TERM
until pg_isready -q; do kill -0 $server; sleep 0.05; done
if [ -e /tmp/new ]; then
  pgbench --initialize --quiet
  psql -q -c 'CREATE EXTENSION amcheck' -c 'CREATE TABLE transactions (id bigint PRIMARY KEY)' -c CHECKPOINT
  rm /tmp/new
fi
touch /tmp/ready
[ $RATE = 0 ] || pgbench --no-vacuum --time=86400 --rate=$RATE --file=/outside/transaction.sql &
wait $server
"#;

/// The ids are random, because a database that has lost transactions would use serial numbers again.
const TRANSACTION: &str = r"\set id random(1, 4000000000000000000)
\set account random(1, 100000)
\set amount random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :amount WHERE aid = :account;
UPDATE pgbench_branches SET bbalance = bbalance + :amount WHERE bid = 1;
INSERT INTO transactions VALUES (:id);
END;
SELECT ceil(extract(epoch FROM clock_timestamp()) * 1000)::bigint AS time_ms \gset
\shell echo :id :time_ms >> /outside/postgres
";

/// One connection stays open, so that the newest transactions are only in the write-ahead log. Stopping the container
/// kills the writer without a checkpoint.
const SQLITE: &str = r#"set -e
trap exit TERM
sqlite3 /data/db 'PRAGMA journal_mode=WAL; CREATE TABLE IF NOT EXISTS transactions (id INTEGER PRIMARY KEY, body)'
touch /tmp/ready
{
  echo 'PRAGMA synchronous=FULL;'
  while [ $RATE != 0 ]; do
    echo 'INSERT INTO transactions VALUES (random() & 0x3fffffffffffffff, randomblob(200));'
    echo "SELECT last_insert_rowid(), CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) + 2;"
    usleep $((1000000 / RATE))
  done
  sleep 86400
} | sqlite3 -bail -separator ' ' -cmd '.timeout 10000' /data/db >> /outside/sqlite &
wait $!
"#;

/// A database of the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// PostgreSQL under pgbench.
    Postgres,
    /// SQLite in WAL mode.
    Sqlite,
}

impl Engine {
    /// Both databases.
    pub const ALL: [Engine; 2] = [Engine::Postgres, Engine::Sqlite];

    /// The name of the database's container, and the suffix of its PVC's name.
    pub fn name(self) -> &'static str {
        match self {
            Engine::Postgres => "postgres",
            Engine::Sqlite => "sqlite",
        }
    }
}

/// A transaction whose commit the database has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The database.
    pub engine: Engine,
    /// The key of the row that it inserted.
    pub id: u64,
    /// A Unix timestamp taken just after the acknowledgment.
    pub time_ms: u64,
}

/// How to run the databases.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the pod, in the namespace `default`. Its PVCs are `NAME-postgres` and `NAME-sqlite`.
    pub name: String,
    /// The StorageClass of the PVCs.
    pub class: String,
    /// The size of each PVC, as a quantity.
    pub size: String,
    /// The databases to run.
    pub engines: Vec<Engine>,
    /// The rate of each writer. With 0, nothing writes.
    pub transactions_per_second: u32,
}

impl Options {
    /// Both databases with small PVCs and a light load.
    pub fn new(name: &str, class: &str) -> Options {
        Options {
            name: name.to_owned(),
            class: class.to_owned(),
            size: "256Mi".to_owned(),
            engines: Engine::ALL.into(),
            transactions_per_second: 20,
        }
    }
}

/// The pod, and the record of its transactions.
pub struct Databases {
    options: Options,
    outside: TempDir,
}

impl Databases {
    /// Creates the PVCs and the pod, and waits until the databases respond and the writers are running.
    ///
    /// # Panics
    /// When PostgreSQL is not installed, or the pod does not start.
    pub async fn start(cluster: &Cluster, options: Options) -> Databases {
        // Below /run, a host path does not belong in backups.
        let outside = tempfile::tempdir_in("/run").expect("a directory");
        fs::set_permissions(outside.path(), Permissions::from_mode(0o777)).expect("the pod's user may write");
        for (name, content) in [("postgres.sh", POSTGRES), ("sqlite.sh", SQLITE), ("transaction.sql", TRANSACTION)] {
            fs::write(outside.path().join(name), content).expect("the script is written");
        }

        let databases = Databases { options, outside };
        cluster.create_all(&databases.claims_manifest()).await;
        cluster.create_all(&databases.pod_manifest()).await;
        databases.until_running(cluster).await;
        databases
    }

    /// The name of the pod.
    pub fn name(&self) -> &str {
        &self.options.name
    }

    /// The name of a database's PVC.
    pub fn claim(&self, engine: Engine) -> String {
        format!("{}-{}", self.options.name, engine.name())
    }

    /// The manifest of the PVCs.
    pub fn claims_manifest(&self) -> String {
        let Options { class, size, engines, .. } = &self.options;
        let claim = |&engine: &Engine| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {}}}, spec: {{storageClassName: \
                 {class}, accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {size}}}}}}}}}\n",
                self.claim(engine)
            )
        };
        engines.iter().map(claim).collect::<Vec<_>>().join("---\n")
    }

    /// The manifest of the pod.
    ///
    /// # Panics
    /// When PostgreSQL is not installed.
    pub fn pod_manifest(&self) -> String {
        let Options { name, engines, transactions_per_second, .. } = &self.options;
        let outside = self.outside.path().display();
        let programs = postgres_programs();
        let mut containers = String::new();
        let mut volumes = String::new();

        for &engine in engines {
            let claim = self.claim(engine);
            let engine = engine.name();
            volumes += &format!("  - {{name: {engine}, persistentVolumeClaim: {{claimName: {claim}}}}}\n");
            containers += &format!(
                "  - name: {engine}
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [/bin/sh, /outside/{engine}.sh]
    env:
    - {{name: PATH, value: '/bin:{programs}:/usr/bin'}}
    - {{name: PGDATA, value: /data/postgres}}
    - {{name: PGHOST, value: /tmp}}
    - {{name: PGDATABASE, value: postgres}}
    - {{name: RATE, value: '{transactions_per_second}'}}
    volumeMounts:
    - {{name: {engine}, mountPath: /data}}
    - {{name: outside, mountPath: /outside}}
    - {{name: usr, mountPath: /usr, readOnly: true}}
    - {{name: usr, mountPath: /lib, subPath: lib, readOnly: true}}
    - {{name: usr, mountPath: /lib64, subPath: lib64, readOnly: true}}
"
            );
        }

        format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  securityContext: {{runAsUser: 65534, runAsGroup: 65534}}
  containers:
{containers}  volumes:
{volumes}  - {{name: outside, hostPath: {{path: '{outside}'}}}}
  - {{name: usr, hostPath: {{path: /usr}}}}
"
        )
    }

    /// Waits until each database responds and, under load, has acknowledged a transaction since this call.
    ///
    /// # Panics
    /// When that does not happen in time.
    pub async fn until_running(&self, cluster: &Cluster) {
        let since_ms = now_ms();
        for &engine in &self.options.engines {
            wait::until(&format!("{} of pod {} to run", engine.name(), self.name()), || async {
                let is_new = |one: &Transaction| one.engine == engine && one.time_ms > since_ms;
                let is_written = self.options.transactions_per_second == 0 || self.acknowledged().iter().any(is_new);
                if is_written && self.run(cluster, engine, &["test", "-e", "/tmp/ready"]).await.is_ok() {
                    return Ok(());
                }
                Err(format!("its log: {:?}", cluster.logs(self.name(), engine.name()).await))
            })
            .await;
        }
    }

    /// All transactions that the databases have acknowledged so far, on whichever node.
    ///
    /// # Panics
    /// When the record has a malformed line.
    pub fn acknowledged(&self) -> Vec<Transaction> {
        let mut all = Vec::new();
        for &engine in &self.options.engines {
            let record = fs::read_to_string(self.outside.path().join(engine.name())).unwrap_or_default();
            // The last line may be incomplete.
            for line in record.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
                let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
                let [id, time_ms] = numbers[..] else { panic!("{} has recorded {line:?}", engine.name()) };
                all.push(Transaction { engine, id, time_ms });
            }
        }

        all
    }

    /// Returns the `transactions` that are missing from the databases.
    ///
    /// # Errors
    /// When a database does not respond.
    pub async fn missing(&self, cluster: &Cluster, transactions: &[Transaction]) -> Result<Vec<Transaction>, String> {
        let mut missing = Vec::new();
        for &engine in &self.options.engines {
            let rows = self.query(cluster, engine, "SELECT id FROM transactions").await?;
            let present: HashSet<u64> = rows.lines().filter_map(|line| line.parse().ok()).collect();
            missing.extend(transactions.iter().filter(|one| one.engine == engine && !present.contains(&one.id)));
        }
        Ok(missing)
    }

    /// Runs amcheck and `integrity_check`, and checks that no pgbench transaction was partially applied.
    ///
    /// # Errors
    /// When a database does not respond, or reports corruption.
    pub async fn check_integrity(&self, cluster: &Cluster) -> Result<(), String> {
        for &engine in &self.options.engines {
            let sql = match engine {
                Engine::Postgres => {
                    self.run(cluster, engine, &["pg_amcheck", "--heapallindexed", "postgres"]).await?;
                    "SELECT CASE WHEN sum(abalance) = (SELECT sum(bbalance) FROM pgbench_branches) THEN 'ok' \
                     ELSE 'the balances differ' END FROM pgbench_accounts"
                }
                Engine::Sqlite => "PRAGMA integrity_check",
            };
            let response = self.query(cluster, engine, sql).await?;
            if response.trim() != "ok" {
                return Err(format!("check {} of pod {}: {response}", engine.name(), self.name()));
            }
        }

        Ok(())
    }

    /// Runs pgbench's own TPC-B-like script at full speed, and returns the transactions per second.
    ///
    /// # Errors
    /// When pgbench fails.
    pub async fn pgbench(&self, cluster: &Cluster, clients: u32, seconds: u32) -> Result<f64, String> {
        let command = ["pgbench", "--no-vacuum", &format!("--client={clients}"), &format!("--time={seconds}")];
        let report = self.run(cluster, Engine::Postgres, &command).await?;
        let rate = report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.ok_or_else(|| format!("find the rate in pgbench's report: {report}"))
    }

    async fn query(&self, cluster: &Cluster, engine: Engine, statement: &str) -> Result<String, String> {
        let command = match engine {
            Engine::Postgres => ["psql", "--no-align", "--tuples-only", "--command", statement],
            Engine::Sqlite => ["sqlite3", "-cmd", ".timeout 10000", "/data/db", statement],
        };
        self.run(cluster, engine, &command).await
    }

    async fn run(&self, cluster: &Cluster, engine: Engine, command: &[&str]) -> Result<String, String> {
        cluster.exec(self.name(), engine.name(), command).await
    }
}

/// The current Unix time, comparable to [`Transaction::time_ms`].
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

/// Debian installs the server binaries in a per-version directory.
fn postgres_programs() -> String {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let found = versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max();
    found.expect("PostgreSQL is missing: run `cargo xtask setup`").display().to_string()
}
