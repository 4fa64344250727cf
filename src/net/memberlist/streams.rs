//! TCP: one request and one response on each connection.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use ferrolb_protocols::memberlist::{
    DecodeError, Input, Key, Message, decode_stream, encode_stream,
};

use super::{Gossiper, nonce};

/// memberlist's `TCPTimeout`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Beyond this number, the oldest connection is closed. Normal ones last milliseconds.
const MAX_CONNECTIONS: usize = 32;

/// The result of a connection, as a closure that updates the gossip state.
pub(super) type Event = Box<dyn FnOnce(&mut Gossiper) + Send>;

pub(super) async fn accept(listener: TcpListener, key: Option<Key>, events: mpsc::Sender<Event>) {
    let mut connections = VecDeque::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // Too many open files, for example.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        connections.retain(|task: &tokio::task::AbortHandle| !task.is_finished());
        if connections.len() >= MAX_CONNECTIONS
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        let (key, events) = (key.clone(), events.clone());
        let serve = tokio::time::timeout(TIMEOUT, serve(stream, from, key, events));
        connections.push_back(tokio::spawn(serve).abort_handle());
    }
}

async fn serve(
    mut stream: TcpStream,
    from: SocketAddr,
    mut key: Option<Key>,
    events: mpsc::Sender<Event>,
) -> std::io::Result<()> {
    let request = read(&mut stream, key.as_mut()).await?;
    let (reply, answer) = oneshot::channel();
    let its_key = key.clone();
    let event = move |node: &mut Gossiper| match request {
        Ok(request) => {
            node.learn_key(from, its_key.as_ref());
            // The client may have closed the connection.
            let _ = reply.send(node.list.answer(Instant::now(), request));
        }
        Err(error) => node.drop_invalid(from, error),
    };
    // An error means that memberlist has stopped, so no response is sent.
    let _ = events.send(Box::new(event)).await;
    if let Ok(Some(answer)) = answer.await {
        let answer = encode_stream(&answer, key.as_ref(), nonce());
        stream.write_all(&answer).await?;
        stream.shutdown().await?;
    }
    Ok(())
}

/// Sends a request, and reports the response.
pub(super) async fn dial(
    to: SocketAddr,
    request: Message,
    deadline: Instant,
    mut key: Option<Key>,
    events: mpsc::Sender<Event>,
) {
    let exchange = exchange(to, &request, key.as_mut());
    let result = match tokio::time::timeout_at(deadline.into(), exchange).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err("timeout".to_owned()),
    };
    let key = key.filter(|_| result.is_ok());
    let input = match (request, result) {
        (_, Ok(Message::Ack { seq_no })) => Input::StreamAck { seq_no },
        // Without a response, the ping times out.
        (Message::Ping { .. }, _) => return,
        (_, result) => Input::PushPulled {
            with: to,
            result: result.and_then(|answer| match answer {
                Message::PushPull { nodes, .. } => Ok(nodes),
                Message::Error(error) => Err(format!("rejected by the other speaker: {error}")),
                _ => Err("unexpected answer".to_owned()),
            }),
        },
    };
    let event = move |node: &mut Gossiper| {
        if key.is_some() {
            node.learn_key(to, key.as_ref());
        }
        node.list.handle(Instant::now(), input);
    };
    // An error means that memberlist has stopped.
    let _ = events.send(Box::new(event)).await;
}

async fn exchange(
    to: SocketAddr,
    request: &Message,
    mut key: Option<&mut Key>,
) -> anyhow::Result<Message> {
    loop {
        let used = key.as_deref().map(Key::derivation);
        let mut stream = TcpStream::connect(to).await?;
        let message = encode_stream(request, key.as_deref(), nonce());
        stream.write_all(&message).await?;
        let answer = read(&mut stream, key.as_deref_mut()).await??;
        // If the key has changed, the response only says that the other speaker could not decrypt the request.
        if key.as_deref().map(Key::derivation) == used {
            return Ok(answer);
        }
    }
}

/// Reads one message.
async fn read(
    stream: &mut TcpStream,
    mut key: Option<&mut Key>,
) -> std::io::Result<Result<Message, DecodeError>> {
    let mut bytes = Vec::with_capacity(16 << 10);
    loop {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        match decode_stream(&bytes, key.as_deref_mut()) {
            Ok(None) => {}
            Ok(Some(message)) => return Ok(Ok(message)),
            Err(error) => return Ok(Err(error)),
        }
    }
}
