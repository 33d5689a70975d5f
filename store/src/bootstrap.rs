//! Determines at startup which member of the datastore's Raft cluster this process is, based on its data directory, its
//! configuration and its peers' responses.
//!
//! An *identity* is a cluster id and a member id. *The list* is the member list in `--initial-cluster`. The *listed
//! identity* is derived from hashes of that list, and each member of a new cluster starts with it. A member gets a
//! different identity when it has lost its data or is restored from a snapshot.
//!
//! A *learner* is a member that receives the log but cannot vote yet.

use crate::disk::{Disk, DiskError, RealDisk};
use crate::first_start::{self, Directories, FirstStartDecision, PeerState, PeerStates};
use crate::machine::Member;
use crate::peer::{ClusterInfo, ReplaceOutcome, introduce, request_join, request_replacement};
use crate::records::DirectoryRecord;
use crate::replica::run::{id_from, with_causes};
use crate::replica::{BootMode, ReplicaError, wal_dir};
use crate::service::{Cluster, Config, StoreError, random};
use crate::wal::{self, Identity, Wal};
use minipod_component_base::backoff::Backoff;
use minipod_scrub::protected::ProtectedFile;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// The identity of this member, and how its replica starts.
pub(crate) struct Bootstrap {
    pub(crate) identity: Identity,
    pub(crate) boot: BootMode,
    /// The members to contact until the replica learns the membership from its log or a snapshot.
    pub(crate) known: Vec<Member>,
    /// The cluster id derived from `--initial-cluster`; 0 without that flag.
    pub(crate) listed_cluster_id: u64,
}

/// The result of [`resolve_identity`].
pub(crate) enum IdentityLookup {
    /// The member's identity is known.
    Resolved(Bootstrap),
    /// The data directory is empty, and only the peers in `--initial-cluster` know whether the cluster is new: see
    /// [`bootstrap_or_rejoin`].
    EmptyDirectory(Bootstrap, DirectoryRecord),
}

/// The name of a marker file in the data directory of a member that has added itself to the cluster as a learner. The
/// file exists until the member can vote.
const PROMOTION_PENDING_FILE: &str = "wants-vote";
/// The name of a file that contains the listed identity. Only a member whose actual identity differs from its listed
/// identity has the file. At the next startup, the file proves that the data directory belongs to this member of the
/// list.
const LISTED_IDENTITY_FILE: &str = "stands-for";

/// Determines this member's identity from the data directory and the configuration.
///
/// # Errors
/// When the directory belongs to another member, the list lacks this member, the disk fails, or joining the cluster
/// fails.
pub(crate) async fn resolve_identity(config: &Config, disk: &dyn Disk) -> Result<IdentityLookup, StoreError> {
    let wal_dir = wal_dir(&config.data_dir);
    let found = if Wal::is_initialized(disk, &wal_dir)? { wal::identity(disk, &wal_dir)? } else { None };
    let bootstrap = match (&config.cluster, found) {
        (Cluster::New { members, token }, found) => {
            let bootstrap = identity_in_new_cluster(&config.name, members, token)?;
            match found {
                None if bootstrap.known.len() > 1 => {
                    let record = first_start::load_or_create(disk, &wal_dir, random())?;
                    // The record holds this directory's random id (`number`), and the ids of the directories that the
                    // cluster was bootstrapped with. If this directory is among them, an earlier process decided to
                    // bootstrap the cluster and exited before it created the log. Otherwise the peers must be queried.
                    if record.directories().get(&bootstrap.identity.member_id) != Some(&record.number) {
                        return Ok(IdentityLookup::EmptyDirectory(bootstrap, record));
                    }
                    bootstrap
                }
                None => bootstrap,
                Some(found) if found == bootstrap.identity => bootstrap,
                Some(found) if listed_identity(&config.data_dir) == Some(bootstrap.identity) => {
                    continue_listed_member(config, bootstrap, found).await?
                }
                Some(found) => {
                    let dir = config.data_dir.clone();
                    return Err(ReplicaError::Identity { dir, found, expected: bootstrap.identity }.into());
                }
            }
        }
        (Cluster::SingleMember { .. }, Some(identity)) => existing_member(identity),
        (Cluster::SingleMember { peer_urls }, None) => new_single_member(&config.name, peer_urls),
        (Cluster::Join { at, own_urls }, found) => join(config, at, own_urls, found, None).await?,
    };
    Ok(IdentityLookup::Resolved(bootstrap))
}

/// The startup data for a member that learns the other members from its own data directory.
fn existing_member(identity: Identity) -> Bootstrap {
    Bootstrap { identity, boot: BootMode::Join, known: Vec::new(), listed_cluster_id: 0 }
}

/// Timeout for a query to a peer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between attempts to join.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a new member waits for the other members before it logs a warning about those that do not respond. In a new
/// cluster, all members start at about the same time, but not exactly.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// Polls the peers in `--initial-cluster` until it is known whether their cluster is new. If the cluster is not new,
/// this member with its empty directory has lost its data, and joins under a new id. See [`first_start`] for the rules.
///
/// # Errors
/// When disk I/O fails, or the cluster rejects the member.
pub(crate) async fn bootstrap_or_rejoin(
    config: &Config,
    disk: &dyn Disk,
    bootstrap: Bootstrap,
    record: &DirectoryRecord,
) -> Result<Bootstrap, StoreError> {
    let listed = bootstrap.identity;
    let ids: Vec<u64> = bootstrap.known.iter().map(|member| member.id).collect();
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(300));
    let started_at = Instant::now();
    let mut logged = String::new();
    let mut before = PeerStates::new();

    loop {
        let (now, missing) = query_peers(config, &bootstrap).await;
        match first_start::decide(listed.member_id, record.number, &ids, (&before, &now)) {
            FirstStartDecision::Bootstrap(directories) => {
                first_start::save(disk, &wal_dir(&config.data_dir), &record.with_initial_directories(&directories))?;
                return Ok(bootstrap);
            }
            FirstStartDecision::Replace => break,
            FirstStartDecision::Wait => {}
        }

        let missing = missing.join("; ");
        if started_at.elapsed() >= WARN_AFTER && !missing.is_empty() && missing != logged {
            tracing::warn!(
                dir = %config.data_dir.display(), %missing,
                "the data directory is empty: this member waits until all others of the list answer, because it cannot tell a new cluster from one \
                 whose data it has lost"
            );
            logged = missing;
        }

        before = now;
        tokio::time::sleep(backoff.next_wait()).await;
    }

    tracing::warn!(
        dir = %config.data_dir.display(),
        "the data directory is empty, and the cluster has lived without it: this member joins under a new id and takes over what the others have"
    );
    save_listed_identity(&config.data_dir, listed)?;

    let (own_urls, others) = split_peer_urls(&bootstrap.known, listed.member_id);
    let joined = join(config, &others, &own_urls, None, Some(listed)).await?;
    Ok(Bootstrap { listed_cluster_id: listed.cluster_id, ..joined })
}

/// Queries all peers in `--initial-cluster`. Returns their states, and an error for each peer without a usable
/// response.
async fn query_peers(config: &Config, bootstrap: &Bootstrap) -> (PeerStates, Vec<String>) {
    let others = bootstrap.known.iter().filter(|member| member.id != bootstrap.identity.member_id);
    let requests: Vec<_> =
        others.map(|member| async move { (member, query_peer(config, bootstrap.identity, member).await) }).collect();
    let mut responses = PeerStates::new();
    let mut missing = Vec::new();

    for (member, response) in futures_util::future::join_all(requests).await {
        match response {
            Ok(response) => drop(responses.insert(member.id, response)),
            Err(reason) => missing.push(format!("{}: {reason}", member.name)),
        }
    }

    (responses, missing)
}

/// Queries a peer at each of its addresses in turn. Returns the first usable response, or the last error.
async fn query_peer(config: &Config, listed: Identity, member: &Member) -> Result<PeerState, String> {
    let mut last_error = "it has no address".to_owned();
    for url in &member.peer_urls {
        last_error = match tokio::time::timeout(RESPONSE_TIMEOUT, introduce(url, config.peer_tls.as_ref(), true)).await
        {
            Ok(Ok(cluster_info)) => match check_response(&cluster_info, listed, member) {
                Ok(response) => return Ok(response),
                Err(problem) => format!("{url} {problem}"),
            },
            Ok(Err(error)) => with_causes(&error),
            Err(_) => format!("{url} does not respond"),
        };
    }

    Err(last_error)
}

/// Validates and parses the response of `peer`. `listed` is this member's own listed identity.
fn check_response(cluster_info: &ClusterInfo, listed: Identity, peer: &Member) -> Result<PeerState, String> {
    if ![cluster_info.cluster_id, cluster_info.listed_cluster_id].contains(&listed.cluster_id) {
        return Err(format!(
            "belongs to cluster {:x}, and the list of members makes cluster {:x}: it must be the same on all of them",
            cluster_info.cluster_id, listed.cluster_id
        ));
    }

    if cluster_info.waiting_directory != 0 {
        let is_expected_member = cluster_info.member_id == peer.id;
        return is_expected_member.then_some(PeerState::Waiting(cluster_info.waiting_directory)).ok_or_else(|| {
            format!("is member {:x}, and by the list it is {:x}: check the addresses", cluster_info.member_id, peer.id)
        });
    }

    // `initial` lists the cluster's initial data directories. It is ignored if the cluster was restored from a snapshot
    // (and so started with other directories), or has removed this member. In both cases this member joins under a new
    // id.
    let initial_is_valid = cluster_info.cluster_id == listed.cluster_id
        && cluster_info.members.iter().any(|member| member.id == listed.member_id);
    Ok(PeerState::Running(if initial_is_valid { cluster_info.initial.clone() } else { Directories::new() }))
}

/// Prepares the startup of a member whose data directory has an identity (`found`) other than its listed identity.
///
/// A member that joined the cluster but stopped before it received the log does not know the membership. The list does
/// not help if the member joined under a new id. So a member that is still a learner fetches the membership from its
/// peers. Otherwise it would wait for a leader forever.
async fn continue_listed_member(
    config: &Config,
    bootstrap: Bootstrap,
    found: Identity,
) -> Result<Bootstrap, StoreError> {
    let listed = bootstrap.identity;
    let bootstrap = Bootstrap { identity: found, ..bootstrap };
    if !is_promotion_pending(&config.data_dir) {
        return Ok(bootstrap);
    }
    let (own_urls, others) = split_peer_urls(&bootstrap.known, listed.member_id);
    let known = join(config, &others, &own_urls, Some(found), None).await?.known;
    Ok(if known.is_empty() { bootstrap } else { Bootstrap { known, ..bootstrap } })
}

/// The peer addresses of the member `own_id`, and those of all others.
fn split_peer_urls(members: &[Member], own_id: u64) -> (Vec<String>, Vec<String>) {
    let (me, others): (Vec<&Member>, Vec<&Member>) = members.iter().partition(|member| member.id == own_id);
    let urls = |members: Vec<&Member>| -> Vec<String> {
        members.into_iter().flat_map(|member| member.peer_urls.clone()).collect()
    };
    (urls(me), urls(others))
}

fn new_single_member(name: &str, peer_urls: &[String]) -> Bootstrap {
    let identity = Identity { cluster_id: random().max(1), member_id: random().max(1) };
    let name = name.to_owned();
    let peer_urls = peer_urls.to_vec();
    let member = Member { id: identity.member_id, name, peer_urls, ..Member::default() };
    Bootstrap { identity, boot: BootMode::Members(vec![member]), known: Vec::new(), listed_cluster_id: 0 }
}

/// The identity of a member whose state comes from a saved snapshot, and how the member starts. `revision` and `hash`
/// are those of the snapshot.
///
/// With a list of members, the restored cluster gets an id that differs from the listed cluster id. So a member that
/// starts with its old data directory, or with an empty one, does not count as a member of the restored cluster. It
/// must not count, because its log would have different entries under the same indexes. All members that are restored
/// from the same state compute the same id.
///
/// # Errors
/// When the list does not contain the member, when the configuration is to join a cluster, or when the disk fails.
pub(crate) fn restored(
    data_dir: &Path,
    name: &str,
    cluster: &Cluster,
    (revision, hash): (i64, u32),
) -> Result<(Identity, BootMode), StoreError> {
    match cluster {
        Cluster::SingleMember { peer_urls } => {
            let bootstrap = new_single_member(name, peer_urls);
            Ok((bootstrap.identity, bootstrap.boot))
        }
        Cluster::New { members, token } => {
            let bootstrap = identity_in_new_cluster(name, members, token)?;
            save_listed_identity(data_dir, bootstrap.identity)?;
            let mut hasher = Sha256::new();
            hasher.update(bootstrap.identity.cluster_id.to_le_bytes());
            hasher.update(revision.to_le_bytes());
            hasher.update(hash.to_le_bytes());
            let identity = Identity { cluster_id: id_from(&hasher.finalize()), ..bootstrap.identity };
            Ok((identity, bootstrap.boot))
        }
        Cluster::Join { at, .. } => {
            let last = "a saved snapshot begins a new cluster".to_owned();
            Err(StoreError::Join { tried: at.join(", "), last })
        }
    }
}

/// The listed identity of the member `name`. The ids are hashes of the list and the token, so that all members of a new
/// cluster compute the same ids.
fn identity_in_new_cluster(
    name: &str,
    members: &BTreeMap<String, Vec<String>>,
    token: &str,
) -> Result<Bootstrap, StoreError> {
    let digest = |parts: &mut dyn Iterator<Item = &str>| {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part.as_bytes());
        }
        id_from(&hasher.finalize())
    };

    let words = || members.iter().flat_map(|(name, urls)| std::iter::once(name).chain(urls)).map(String::as_str);
    let cluster_id = digest(&mut std::iter::once(token).chain(words()));
    let member = |(name, urls): (&String, &Vec<String>)| Member {
        id: digest(&mut [token, name].into_iter().chain(urls.iter().map(String::as_str))),
        name: name.clone(),
        peer_urls: urls.clone(),
        ..Member::default()
    };
    let known: Vec<Member> = members.iter().map(member).collect();
    let me = known.iter().find(|member| member.name == name).ok_or_else(|| StoreError::NotAMember {
        name: name.to_owned(),
        known: members.keys().cloned().collect::<Vec<_>>().join(", "),
    })?;
    let identity = Identity { cluster_id, member_id: me.id };
    Ok(Bootstrap { identity, boot: BootMode::Members(known.clone()), known, listed_cluster_id: cluster_id })
}

/// Obtains this member's identity from the cluster. If this member was added before, the cluster recognizes it by its
/// addresses. Otherwise the cluster adds it as a learner. If the member has lost its data, the cluster first removes
/// the member's old identity, as soon as there is a leader and the old process has been unreachable for a while.
///
/// `stored_identity` is the identity in the data directory, if the directory has a log. `listed` is the listed identity
/// of a member that has lost its data. If no member responds, the result depends on these two. With `stored_identity`,
/// the member starts from its own directory. With `listed`, this function retries until the cluster has a leader. With
/// neither, it fails.
///
/// # Errors
/// When no member responds, or when the member is running elsewhere with its data.
async fn join(
    config: &Config,
    peer_urls: &[String],
    own_urls: &[String],
    stored_identity: Option<Identity>,
    listed: Option<Identity>,
) -> Result<Bootstrap, StoreError> {
    // The leader removes a member only after two election timeouts without contact, and it may have to be elected
    // first.
    let election = config.timing.tick * u32::try_from(config.timing.election_ticks).unwrap_or(10);
    let timeout = Duration::from_secs(5).max(election * 6);
    let started_at = Instant::now();
    let mut logged = String::new();

    // When the cluster first refused to remove this member's old identity.
    let mut refused_at = None;
    loop {
        let error = match try_to_join(config, peer_urls, own_urls, stored_identity, listed).await {
            Ok(Some(bootstrap)) => return Ok(bootstrap),
            Ok(None) => continue,
            Err(error) => error,
        };

        if !matches!(error, StoreError::RunsElsewhere { .. }) {
            refused_at = None;
        } else if refused_at.get_or_insert_with(Instant::now).elapsed() < timeout {
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        }

        match (&error, stored_identity) {
            // A member with a log needs no response: it knows the others from its own directory.
            (StoreError::Join { .. }, Some(identity)) => return Ok(existing_member(identity)),
            (StoreError::Join { last, .. }, None) if listed.is_some() => {
                if started_at.elapsed() >= timeout && *last != logged {
                    tracing::warn!(
                        %last,
                        "this member has lost its data and waits for a leader among the others, which need a quorum \
                         with their data; if more members have lost theirs, save what one has (minictl store snapshot) \
                         and restore all (minictl store restore)"
                    );
                    logged.clone_from(last);
                }
            }
            _ => return Err(error),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Tries each address once. Returns `None` if the cluster has just removed the old identity of this member, which has
/// lost its data. The next attempt can then join under a new id.
async fn try_to_join(
    config: &Config,
    peer_urls: &[String],
    own_urls: &[String],
    stored_identity: Option<Identity>,
    listed: Option<Identity>,
) -> Result<Option<Bootstrap>, StoreError> {
    let tls = config.peer_tls.as_ref();
    let mut last = "no address was given".to_owned();
    for url in peer_urls {
        let cluster_info = match introduce(url, tls, false).await {
            Ok(cluster_info) => cluster_info,
            Err(error) => {
                last = with_causes(&error);
                continue;
            }
        };
        if cluster_info.waiting_directory != 0 {
            last = format!("{url} has an empty data directory and waits for others itself");
            continue;
        }

        let is_ours =
            |listed: Identity| [cluster_info.cluster_id, cluster_info.listed_cluster_id].contains(&listed.cluster_id);
        if !listed.is_none_or(is_ours) {
            last = format!("{url} belongs to another cluster, {:x}", cluster_info.cluster_id);
            continue;
        }

        let is_listed = |member: &Member| listed.is_some_and(|listed| listed.member_id == member.id);
        let is_mine = |member: &&Member| is_listed(member) || own_urls.iter().any(|url| member.peer_urls.contains(url));
        let member_id = match (stored_identity, cluster_info.members.iter().find(is_mine)) {
            (Some(stored_identity), _) => stored_identity.member_id,
            // The cluster's entry for this member has client addresses, or is one of the cluster's initial members. So
            // this member has run before, and has lost its data since.
            (None, Some(mine)) if !mine.client_urls.is_empty() || is_listed(mine) => {
                let member_id = mine.id;
                let url = url.clone();
                match request_replacement(&cluster_info, tls, member_id).await {
                    ReplaceOutcome::Removed => return Ok(None),
                    ReplaceOutcome::StillRunning => return Err(StoreError::RunsElsewhere { member_id, url }),
                    ReplaceOutcome::Failed(reason) => last = reason,
                }
                continue;
            }
            (None, Some(mine)) => mine.id,
            (None, None) => {
                // Write the marker file first. If the response is lost or the process exits, the cluster may already
                // have the new learner, and after a restart the member must still request its promotion to voter.
                set_promotion_pending(&config.data_dir)?;
                match request_join(url, tls, &cluster_info, own_urls).await {
                    Ok(id) => id,
                    Err(error) => {
                        last = with_causes(&error);
                        continue;
                    }
                }
            }
        };
        let identity = Identity { cluster_id: cluster_info.cluster_id, member_id };
        return Ok(Some(Bootstrap { known: cluster_info.members, ..existing_member(identity) }));
    }

    Err(StoreError::Join { tried: peer_urls.join(", "), last })
}

/// Whether the member has added itself as a learner and still has to request its promotion to voter.
pub(crate) fn is_promotion_pending(data_dir: &Path) -> bool {
    data_dir.join(PROMOTION_PENDING_FILE).exists()
}

/// Records that the member has become a voter.
pub(crate) fn clear_promotion_pending(data_dir: &Path) {
    if let Err(error) = std::fs::remove_file(data_dir.join(PROMOTION_PENDING_FILE)) {
        // If the file remains, the member requests its promotion again after the next restart, which is harmless.
        tracing::debug!(%error, "forget that this member wants a vote");
    }
}

/// Reads the listed identity from `LISTED_IDENTITY_FILE`; `None` if the file is missing or invalid.
fn listed_identity(data_dir: &Path) -> Option<Identity> {
    parse_listed_identity(&listed_identity_file(data_dir).read().ok()?)
}

fn listed_identity_file(data_dir: &Path) -> ProtectedFile {
    let file = ProtectedFile::new(data_dir.join(LISTED_IDENTITY_FILE));
    file.validated_by(|bytes| parse_listed_identity(bytes).is_some()).editable()
}

fn parse_listed_identity(bytes: &[u8]) -> Option<Identity> {
    let (cluster, member) = str::from_utf8(bytes).ok()?.trim_end().split_once(' ')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    Some(Identity { cluster_id: number(cluster)?, member_id: number(member)? })
}

/// Saves this identity for [`listed_identity`]. Call this before the log is created: without the file,
/// `resolve_identity` rejects a log whose identity differs from the listed identity.
fn save_listed_identity(data_dir: &Path, listed: Identity) -> Result<(), DiskError> {
    let file = listed_identity_file(data_dir);
    let text = format!("{:x} {:x}\n", listed.cluster_id, listed.member_id);

    file.write(text.as_bytes()).map_err(|source| DiskError::new("write", file.path(), source))
}

/// Durably records that the member has to request its promotion to voter.
fn set_promotion_pending(data_dir: &Path) -> Result<(), DiskError> {
    RealDisk.create(&data_dir.join(PROMOTION_PENDING_FILE), 0)?.sync()?;
    RealDisk.sync_dir(data_dir)
}
