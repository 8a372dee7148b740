//! Opens a tree: checks it, or creates it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use zookeeper_client::{Acls, Client, CreateMode, Error};

use super::super::options;
use super::layout::{KEY_DIRECTORIES, TreeLayout};
use super::rows::optional;
use super::server_versions::{self, ServerReply};
use super::session::{MultiError, PORT, Session};
use super::{Generation, Tree, VERSION_LAST, ZooKeeper};
use crate::{BadUrl, OpenError, StoreError, StoreUrl, Survives};

/// How often the connection limit is checked while no session can be opened.
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The root node if the URL names none.
const ROOT: &str = "tenure";
/// The node with ZooKeeper's own settings and quotas.
const RESERVED: &str = "/zookeeper";
/// The beginning of the version node; the name of the tree follows.
const VERSION: &str = "tenure 1 ";

/// Opens the tree of `zookeeper://host:2181,host:2181/path`.
pub(crate) async fn open(url: &StoreUrl) -> Result<ZooKeeper, OpenError> {
    let timeout = options::timeout(url)?;
    let tls = options::tls(url)?;
    if tls.as_ref().is_some_and(|tls| tls.authority.is_none()) {
        let why =
            "is required with `tls`: add `ca=FILE` with the certificate of the trusted authority"
                .into();
        return Err(BadUrl::Part { part: "the option `ca`", why }.into());
    }
    let layout = TreeLayout { root: root(url)? };
    let acls = if url.user.is_some() { Acls::creator_all() } else { Acls::anyone_all() };
    // `srvr` is not available on encrypted connections.
    let to_ask = if tls.is_some() { Vec::new() } else { url.addresses(PORT) };
    // Both at once, because each can begin at a silent server.
    let open = || connect(url, &to_ask, Session::open(url, timeout, tls.clone()));
    let (session, feed_session) = futures::future::try_join(open(), open()).await?;
    let replies = server_versions::query_versions(&to_ask).await;
    if let Some(why) = server_versions::unsupported(&replies) {
        return Err(TreeError::Unfit(why).at(url));
    }
    let name =
        find_or_create_tree(&session, &layout, acls).await.map_err(|refused| refused.at(url))?;
    let members = members(&session).await.map_err(|error| TreeError::Error(error).at(url))?;
    let tree = Tree {
        session,
        feed_session,
        layout,
        name,
        acls,
        survives: if members >= 3 { Survives::Failover } else { Survives::Restart },
        // A single server has no other to synchronise with.
        warnings: if members > 1 {
            server_versions::version_warnings(&replies)
        } else {
            Vec::new()
        },
        generation: Mutex::new(Generation { version: -1, segment: 0 }),
        deleted: Mutex::new(HashMap::new()),
        version_last: VERSION_LAST,
        segment_bytes: AtomicUsize::new(0),
        rotating: AtomicBool::new(false),
    };
    tree.read_generation().await.map_err(|error| TreeError::Error(error).at(url))?;
    Ok(ZooKeeper(Arc::new(tree)))
}

/// Why a tree cannot be used.
enum TreeError {
    Error(StoreError),
    Credentials,
    Unfit(String),
}

impl TreeError {
    fn at(self, url: &StoreUrl) -> OpenError {
        let url = url.to_string();
        match self {
            TreeError::Credentials => {
                let why = "the znodes at this path belong to another user: check the user and \
                    password, or use another path"
                    .into();
                OpenError::Credentials { url, why }
            }
            TreeError::Unfit(why) | TreeError::Error(StoreError::Refused(why)) => {
                OpenError::Unfit { url, why }
            }
            TreeError::Error(error) => OpenError::Unavailable { url, why: error.to_string() },
        }
    }
}

impl From<StoreError> for TreeError {
    fn from(error: StoreError) -> Self {
        TreeError::Error(error)
    }
}

/// Opens a session. The client library retries until its time limit, which may be longer than the caller's, so servers that
/// close each connection at once are looked for meanwhile.
async fn connect(
    url: &StoreUrl,
    servers: &[String],
    opening: impl Future<Output = Result<Session, Error>>,
) -> Result<Session, OpenError> {
    let all_close = async {
        loop {
            tokio::time::sleep(LIMIT_CHECK_INTERVAL).await;
            let replies = server_versions::query_versions(servers).await;
            if !replies.is_empty() && replies.iter().all(|reply| *reply == ServerReply::Closed) {
                return replies;
            }
        }
    };
    match tokio::select! { opened = opening => Ok(opened), replies = all_close => Err(replies) } {
        Ok(Ok(session)) => Ok(session),
        Ok(Err(error)) => {
            Err(cannot_connect(url, error, &server_versions::query_versions(servers).await))
        }
        Err(replies) => Err(cannot_connect(url, Error::Timeout, &replies)),
    }
}

fn cannot_connect(url: &StoreUrl, error: Error, replies: &[ServerReply]) -> OpenError {
    let url = url.to_string();
    if replies.contains(&ServerReply::Closed) {
        let why = "a server closes connections immediately. It does that when one address has \
            `maxClientCnxns` connections (default: 60), and each process with Tenure needs two: \
            raise that setting";
        return OpenError::Unavailable { url, why: why.into() };
    }
    let why = error.to_string();
    match error {
        Error::AuthFailed => OpenError::Credentials { url, why },
        Error::BadArguments(_) => OpenError::Unfit { url, why },
        _ => OpenError::Unavailable { url, why },
    }
}

/// The path in the URL as a node path.
fn root(url: &StoreUrl) -> Result<String, BadUrl> {
    let path = if url.path.is_empty() { ROOT } else { url.path.trim_end_matches('/') };
    let is_bad = |part: &str| part.is_empty() || part == "." || part == "..";
    if path.split('/').any(is_bad) || path.chars().any(char::is_control) {
        return Err(BadUrl::Part {
            part: "the path",
            why: format!("must be a valid ZooKeeper path, not `{path}`"),
        });
    }
    Ok(format!("/{path}"))
}

/// The name of the tree, which is created if it does not exist.
async fn find_or_create_tree(
    session: &Session,
    layout: &TreeLayout,
    acls: Acls<'static>,
) -> Result<String, TreeError> {
    if let Some(name) = tree_name(session, layout).await? {
        return Ok(name);
    }
    if layout.root == RESERVED || layout.root.starts_with("/zookeeper/") {
        let why = format!("`{RESERVED}` is reserved by ZooKeeper: use another path");
        return Err(TreeError::Unfit(why));
    }
    create_root(session, &layout.root, acls).await.map_err(refused_by_acl)?;
    let made = create_tree(session, layout, acls).await;
    // Of several concurrent creations one succeeds. If the outcome is unknown, this read resolves it.
    let name = tree_name(session, layout).await?;
    match (name, made) {
        (Some(name), _) => Ok(name),
        (None, Err(MultiError::Error(error))) => Err(error.into()),
        (None, _) => Err(TreeError::Unfit(format!(
            "`{}` contains other nodes than Tenure's: use a new or empty path in the URL",
            layout.root
        ))),
    }
}

/// Creates the root node with access for this user only. Its parent nodes are open to everyone, so that other trees
/// can be created beside this one.
async fn create_root(session: &Session, root: &str, acls: Acls<'static>) -> Result<(), StoreError> {
    let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let closed = CreateMode::Persistent.with_acls(acls);
    session
        .ask(|client| async move {
            if let Some((parent, _)) =
                root.rsplit_once('/').filter(|(parent, _)| !parent.is_empty())
            {
                client.mkdir(parent, &open).await?;
            }
            match client.create(root, &[], &closed).await {
                Ok(_) | Err(Error::NodeExists) => Ok(()),
                Err(error) => Err(error),
            }
        })
        .await
}

fn refused_by_acl(error: StoreError) -> TreeError {
    match error {
        StoreError::Refused(why) if why == Error::NoAuth.to_string() => TreeError::Credentials,
        error => TreeError::Error(error),
    }
}

async fn tree_name(session: &Session, layout: &TreeLayout) -> Result<Option<String>, TreeError> {
    let path = layout.version();
    let read = session.ask(|client| async move {
        let synced = client.sync(&path);
        let read = client.get_data(&path);
        synced.await?;
        optional(read.await)
    });
    let Some((version, _)) = read.await.map_err(refused_by_acl)? else { return Ok(None) };
    let version = String::from_utf8_lossy(&version);
    let unfit = || {
        let why =
            format!("`{}` contains `{version}`, but this program needs `{VERSION}…`", layout.root);
        TreeError::Unfit(format!("{why}: use the program that created it, or another path"))
    };
    version.strip_prefix(VERSION).map(|name| Some(name.to_owned())).ok_or_else(unfit)
}

/// Creates all nodes in one transaction.
async fn create_tree(
    session: &Session,
    layout: &TreeLayout,
    acls: Acls<'static>,
) -> Result<(), MultiError> {
    let mut random = [0; 8];
    getrandom::fill(&mut random).map_err(|error| StoreError::Unavailable(error.to_string()))?;
    let version = format!("{VERSION}{:016x}", u64::from_be_bytes(random));
    let (client, _permit) = session.client_for_write().await?;
    let made = group(&client, layout, acls, &version);
    let mut made = made.map_err(|error| StoreError::Refused(error.to_string()))?;
    session.commit(made.commit()).await.map(drop)
}

fn group<'a>(
    client: &'a Client,
    layout: &TreeLayout,
    acls: Acls<'static>,
    version: &str,
) -> Result<zookeeper_client::MultiWriter<'a>, Error> {
    let options = CreateMode::Persistent.with_acls(acls);
    let mut group = client.new_multi_writer();
    group.add_create(&layout.version(), version.as_bytes(), &options)?;
    group.add_create(&layout.generation(), b"0", &options)?;
    group.add_create(&layout.feed(), &[], &options)?;
    group.add_create(&layout.segment(0), &[], &options)?;
    group.add_create(&layout.keys(), &[], &options)?;
    for number in 0..KEY_DIRECTORIES {
        group.add_create(&layout.directory(number), &[], &options)?;
    }
    Ok(group)
}

/// The number of voting servers; 0 for a standalone server.
async fn members(session: &Session) -> Result<usize, StoreError> {
    let asked = session.ask(|client| async move {
        match client.get_config().await {
            // Without permission to read it, only the guarantee of a single server is claimed.
            Err(Error::NoNode | Error::NoAuth) => Ok(Vec::new()),
            config => config.map(|(config, _)| config),
        }
    });
    let config = asked.await?;
    let config = String::from_utf8_lossy(&config);
    let votes = |line: &&str| line.starts_with("server.") && !line.contains(":observer");
    Ok(config.lines().filter(votes).count())
}
