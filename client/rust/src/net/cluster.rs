//! The client's view of the cluster: nodes, leaders, collections and the servers' clock.
//!
//! A request for one document goes directly to the leader of its shard group. If that is unknown or
//! unreachable, any node forwards the request, while a background task refreshes the view and reconnects.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::{Call, Connection, Mode, codec::Id, dial::Dialer, lock, msg, random};
use crate::{Code, Credentials, Error, Options, RequestId, Result};

const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(500);
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest time that a node has sent, plus the monotonic time since.
#[derive(Clone)]
pub(crate) struct Clock {
    start: Instant,
    at_start: Arc<AtomicU64>,
}

impl Clock {
    fn elapsed(&self) -> u64 {
        (self.start.elapsed().as_millis() as u64) << 16
    }

    pub fn observe(&self, time: u64) {
        self.at_start.fetch_max(time.saturating_sub(self.elapsed()), Relaxed);
    }

    pub fn now(&self) -> u64 {
        self.at_start.load(Relaxed).saturating_add(self.elapsed())
    }
}

/// All callers share one dial, and any of them drives it.
type Dial = Shared<BoxFuture<'static, Result<Arc<Connection>>>>;

pub(crate) struct Node {
    address: String,
    /// Callers avoid the node from a failure until the next successful dial.
    down: AtomicBool,
    connections: Vec<Mutex<Option<Dial>>>,
    turn: AtomicUsize,
}

impl Node {
    fn new(address: &str, options: &Options) -> Arc<Self> {
        let connections = (0..options.connections).map(|_| Mutex::default()).collect();
        Arc::new(Self { address: address.into(), down: false.into(), connections, turn: 0.into() })
    }

    pub async fn connect(&self, dialer: &Arc<Dialer>) -> Result<Arc<Connection>> {
        let dial = {
            let mut slot = lock(&self.connections[self.turn.fetch_add(1, Relaxed) % self.connections.len()]);
            match slot.as_ref().map(|dial| (dial, dial.peek())) {
                Some((_, Some(Ok(connection)))) if !connection.is_closed() => {
                    self.down.store(false, Relaxed);
                    return Ok(connection.clone());
                }
                Some((unfinished, None)) => unfinished.clone(),
                _ => slot.insert(dialer.clone().dial(self.address.clone()).boxed().shared()).clone(),
            }
        };
        dial.inspect(|result| self.down.store(result.is_err(), Relaxed)).await
    }

    pub fn mark_down(&self) {
        self.down.store(true, Relaxed);
    }
}

/// The destination of one attempt.
pub(crate) struct Route {
    pub node: Arc<Node>,
    /// The epoch of the view if the node should be the leader, and 0 if it may forward the request.
    pub epoch: u64,
    group: Option<u32>,
}

#[derive(Default)]
struct View {
    cluster_id: String,
    epoch: u64,
    /// The shard group of each partition.
    owners: Vec<u32>,
    leaders: HashMap<u32, Arc<Node>>,
    members: HashMap<String, Arc<Node>>,
    /// The members, and the nodes of the URL, whose addresses may be the only reachable ones.
    nodes: Vec<Arc<Node>>,
    /// The members in the client's region.
    near: Vec<Arc<Node>>,
    collections: HashMap<String, msg::CollectionInfo>,
    turn: usize,
}

pub(crate) struct Cluster {
    pub dialer: Arc<Dialer>,
    view: Mutex<View>,
    outdated: Arc<Notify>,
}

impl Cluster {
    pub async fn connect(options: Options, credentials: Option<Credentials>) -> Result<Arc<Self>> {
        let nodes = options.hosts.iter().map(|address| Node::new(address, &options)).collect();
        let clock = Clock { start: Instant::now(), at_start: Arc::default() };
        let cluster = Arc::new(Self {
            dialer: Arc::new(Dialer::new(options, credentials, clock)),
            view: Mutex::new(View { nodes, ..View::default() }),
            outdated: Arc::default(),
        });
        cluster.refresh(cluster.dialer.options.connect_timeout).await?;
        tokio::spawn(Self::maintain(Arc::downgrade(&cluster), cluster.outdated.clone()));
        Ok(cluster)
    }

    pub fn clock(&self) -> &Clock {
        &self.dialer.clock
    }

    pub fn request_id(&self) -> RequestId {
        RequestId { time: self.clock().now(), random: random() }
    }

    pub fn collection_number(&self, name: &str) -> Option<u32> {
        lock(&self.view).collections.get(name).map(|info| info.id)
    }

    /// Adds a collection to the view, and returns its number.
    pub fn remember(&self, info: msg::CollectionInfo) -> u32 {
        lock(&self.view).collections.entry(info.name.clone()).insert_entry(info).get().id
    }

    /// Chooses the document's leader, or else a working node, preferably not `avoid`.
    pub fn route(&self, document: Option<(&str, &Id)>, avoid: Option<&Arc<Node>>) -> Route {
        let mut view = lock(&self.view);
        if let Some((collection, id)) = document {
            let info = view.collections.get(collection).filter(|_| !view.owners.is_empty());
            let group = info.map(|info| view.owners[partition(info, id, view.owners.len())]);
            match group.and_then(|group| view.leaders.get(&group)) {
                Some(node) if !node.down.load(Relaxed) => {
                    return Route { node: node.clone(), epoch: view.epoch, group };
                }
                _ => self.outdated.notify_one(),
            }
        }
        view.turn += 1;
        let node = rotated(&view.near, view.turn)
            .chain(rotated(&view.nodes, view.turn))
            .min_by_key(|node| (node.down.load(Relaxed), avoid.is_some_and(|avoid| Arc::ptr_eq(node, avoid))));
        Route { node: node.expect("the nodes of the URL are always there").clone(), epoch: 0, group: None }
    }

    /// Updates the view after an attempt has failed.
    pub fn learn(&self, route: Option<&Route>, error: &Error) {
        self.clock().observe(error.status.now);
        self.outdated.notify_one();
        let Some(group) = route.and_then(|route| route.group) else { return };
        let mut view = lock(&self.view);
        if let Some(leader) = view.members.get(&error.status.leader).cloned() {
            view.leaders.insert(group, leader);
        } else if matches!(error.code(), Code::NOT_LEADER | Code::STALE_EPOCH | Code::UNAVAILABLE) {
            view.leaders.remove(&group);
        }
    }

    async fn maintain(cluster: Weak<Self>, outdated: Arc<Notify>) {
        loop {
            _ = timeout(MAX_REFRESH_INTERVAL, outdated.notified()).await;
            let Some(cluster) = cluster.upgrade() else { return };
            let nodes = lock(&cluster.view).nodes.clone();
            for node in nodes.into_iter().filter(|node| node.down.load(Relaxed)) {
                let dialer = cluster.dialer.clone();
                tokio::spawn(async move { _ = node.connect(&dialer).await });
            }
            _ = cluster.refresh(REFRESH_TIMEOUT).await; // requests report their own errors
            drop(cluster);
            sleep(MIN_REFRESH_INTERVAL).await;
        }
    }

    async fn refresh(&self, timeout: Duration) -> Result<()> {
        let request = msg::TopologyRequest::default();
        let topology: msg::Topology =
            Call::new(self, timeout).run(msg::TOPOLOGY, &request, Mode::Read).await?.single()?;
        let options = &self.dialer.options;
        let view = &mut *lock(&self.view);
        if topology.epoch < view.epoch && topology.cluster_id == view.cluster_id {
            return Ok(());
        }
        view.cluster_id = topology.cluster_id;
        let mut known: HashMap<_, _> = view.nodes.drain(..).map(|node| (node.address.clone(), node)).collect();
        let mut nodes = HashMap::new();
        for address in topology.nodes.iter().map(|info| &info.client_addr).chain(&options.hosts) {
            nodes
                .entry(address)
                .or_insert_with(|| known.remove(address).unwrap_or_else(|| Node::new(address, options)));
        }
        view.members = topology.nodes.iter().map(|info| (info.id.clone(), nodes[&info.client_addr].clone())).collect();
        let near = topology.nodes.iter().filter(|info| options.region.as_ref() == Some(&info.region));
        view.near = near.map(|info| view.members[&info.id].clone()).collect();
        view.nodes = nodes.into_values().collect();
        let leader = |group: &msg::GroupInfo| Some((group.id, view.members.get(&group.leader)?.clone()));
        view.leaders = topology.groups.iter().filter_map(leader).collect();
        let collections = topology.collections.into_iter().filter(|info| !info.dropping);
        view.collections = collections.map(|info| (info.name.clone(), info)).collect();
        (view.epoch, view.owners) = (topology.epoch, topology.owners);
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.outdated.notify_one(); // ends the background task
    }
}

fn rotated(nodes: &[Arc<Node>], turn: usize) -> impl Iterator<Item = &Arc<Node>> {
    nodes.iter().cycle().skip(turn % nodes.len().max(1)).take(nodes.len())
}

pub(crate) fn partition(collection: &msg::CollectionInfo, id: &Id, partitions: usize) -> usize {
    let key = match (str::from_utf8(&id.0), collection.options.separator.as_str()) {
        (Err(_), _) | (_, "") => &id.0[..],
        (Ok(text), separator) => text.split_once(separator).map_or(text, |(key, _)| key).as_bytes(),
    };
    let name = if collection.hash_name.is_empty() { &collection.name } else { &collection.hash_name };
    (xxhash_rust::xxh64::xxh64(&[name.as_bytes(), &[0], key].concat(), 0) % partitions as u64) as usize
}
