//! The administration socket: the same API on a Unix socket in the data directory. Only the owner
//! of the directory can open it, so its requests need no token. Its connections take no slots, so
//! that clients cannot lock the operator out.

use crate::http::app::App;
use crate::http::exchange::Entrance;
use crate::http::router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{self, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

/// Name of the socket in the data directory.
const SOCKET: &str = "admin.sock";
/// Maximum length of a socket's path on all systems, in bytes. A longer one is reached through a
/// symbolic link.
const PATH_BYTES_MAX: usize = 100;
/// Maximum number of open connections to `admin.sock`. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 16;
/// Pause after a connection could not be accepted.
const RETRY: Duration = Duration::from_millis(20);

/// Calls a function with a path of the socket that is short enough to bind or to connect to.
///
/// # Errors
/// Those of the function, or the system cannot create a link.
pub fn with_socket<T>(directory: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let path = directory.join(SOCKET);
    if path.as_os_str().len() <= PATH_BYTES_MAX {
        return act(&path);
    }
    let links = tempfile::tempdir()?;
    let link = links.path().join("data");
    symlink(path::absolute(directory)?, &link)?;
    act(&link.join(SOCKET))
}

/// Answers requests on the socket until the node stops.
pub(crate) async fn serve(app: Arc<App>, directory: PathBuf, mut stopped: watch::Receiver<bool>) {
    let listener = match bind(&directory) {
        Ok(listener) => listener,
        Err(error) => {
            return tracing::warn!("cannot listen on {SOCKET}: {error}. Change the members over HTTP");
        }
    };
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let next = async { (permits.clone().acquire_owned().await, listener.accept().await) };
        tokio::select! {
            (permit, accepted) = next => match accepted {
                Ok((stream, _)) => {
                    let served = serve_connection(app.clone(), stream);
                    tokio::spawn(async move { (served.await, permit) });
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection to {SOCKET}: {error}");
                    sleep(RETRY).await;
                }
            },
            _ = stopped.changed() => break,
        }
    }
    if let Err(error) = fs::remove_file(directory.join(SOCKET)) {
        tracing::warn!("cannot remove {SOCKET}: {error}");
    }
}

fn bind(directory: &Path) -> io::Result<UnixListener> {
    with_socket(directory, |path| {
        // The directory is locked, so a process that was killed has left the socket.
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        Ok(listener)
    })
}

async fn serve_connection(app: Arc<App>, stream: UnixStream) {
    let service = service_fn(|request: Request<Incoming>| {
        let answer = Box::pin(router::answer(&app, request, Entrance::AdminSocket));
        async { Ok::<_, Infallible>(answer.await) }
    });
    if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!("a connection to {SOCKET} has failed: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    #[tokio::test]
    async fn a_socket_works_in_a_directory_with_a_long_path_and_after_a_crash() {
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path().join("d".repeat(PATH_BYTES_MAX));
        fs::create_dir(&directory).expect("a directory");
        let first = bind(&directory).expect("it is created");
        drop(first);
        let _second = bind(&directory).expect("it replaces the old one");
        with_socket(&directory, |path| UnixStream::connect(path)).expect("it accepts connections");
        let mode = fs::metadata(directory.join(SOCKET)).expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
